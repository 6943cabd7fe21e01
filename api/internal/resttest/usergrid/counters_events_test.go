package usergrid_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// counter reads one counter and returns its values as space-separated "timestamp=value" pairs.
func (r *counterClient) counter(query string) string {
	r.Helper()
	a := r.OK("GET", "/counters?"+query, "")
	list := countersOf(r, a)
	if len(list) != 1 {
		r.Fatalf("%s: %s", query, a.Body)
	}
	return list[0].values
}

type counterResponse struct{ name, user, group, category, values string }

func countersOf(r *counterClient, a apitest.Response) (list []counterResponse) {
	r.Helper()
	var body struct {
		Counters []struct {
			Name, User, Group, Category string
			Values                      []struct{ Timestamp, Value int64 }
		}
	}
	if err := json.Unmarshal([]byte(a.Body), &body); err != nil {
		r.Fatal(err)
	}
	for _, c := range body.Counters {
		if c.Values == nil {
			r.Errorf("%s has no values: %s", c.Name, a.Body)
		}
		var values []string
		for _, v := range c.Values {
			values = append(values, fmt.Sprintf("%d=%d", v.Timestamp, v.Value))
		}
		list = append(list, counterResponse{c.Name, c.User, c.Group, c.Category, strings.Join(values, " ")})
	}
	return list
}

func (r *counterClient) wantCounter(query, want string) {
	r.Helper()
	if got := r.counter(query); got != want {
		r.Errorf("%s: %q, want %q", query, got, want)
	}
}

func TestCreateEvent(t *testing.T) { runCounterTest(t, testCreateEvent) }

func testCreateEvent(t *testing.T, r *counterClient) {
	r.Token = r.Admin
	a := r.OK("POST", "/events", `{"timestamp":0,"category":"advertising","counters":{"ad_clicks":5,"errors.db.timeout":"1"},"note":{"x":[1]},
		"type":"events","uuid":"b11217fc-9d3a-11e7-b24e-699740088e05","created":1,"modified":2,"metadata":{"a":1}}`)
	e := a.Entity()
	if e["type"] != "event" || e["uuid"] == "b11217fc-9d3a-11e7-b24e-699740088e05" || apitest.Number(e["created"]) < 1e12 || e["created"] != e["modified"] || e["timestamp"] != e["created"] {
		t.Errorf("system properties of %v", e)
	}
	if message, ok := e["message"]; !ok || message != nil {
		t.Errorf("message %v, %v", message, ok)
	}
	delete(e, "timestamp")
	r.WantProps(e, `{"category":"advertising","counters":{"ad_clicks":5,"errors.db.timeout":1},"message":null,"note":{"x":[1]}}`)
	if apitest.Metadata(e) != fmt.Sprintf("map[path:/events/%s]", e["uuid"]) || a.Fields["path"] != "/events" || a.Fields["uri"] != r.URL+r.App+"/events" {
		t.Errorf("envelope %s", a.Body)
	}
	for name, want := range map[string]string{"ad_clicks": "1=5", "errors.db.timeout": "1=1", "errors.db": "1=1", "errors": "1=1", "AD_Clicks": "1=5", "ad_clicks:::advertising": "1=5", "ad_clicks:::other": "", "nothing": ""} {
		r.wantCounter("counter="+name, want)
	}
	// Counters can be decremented, and their names are case-insensitive. Events can also be sent
	// with POST /event or PUT /events.
	r.OK("POST", "/event", `{"timestamp":1500000000000,"counters":{"AD_CLICKS":-2,"ad_clicks":1},"message":"hi"}`)
	r.wantCounter("counter=ad_clicks", "1=4")
	if got := r.OK("PUT", "/events", `{"timestamp":1500000000000,"counters":{"ad_clicks":1},"message":7}`); got.Entity()["message"] != "7" {
		t.Errorf("put: %s", got.Body)
	}
	r.wantCounter("counter=ad_clicks", "1=5")
	// An increment of the counter named "system" is ignored, but an increment of "system.load" is
	// applied.
	r.OK("POST", "/events", `{"timestamp":1,"counters":{"system":5,"system.load":3}}`)
	r.wantCounter("counter=system", "")
	r.wantCounter("counter=system.load", "1=3")
	r.wantCounter("counter=application.collection.events", "1=4")
	// Events without counters are accepted.
	for _, body := range []string{`{"timestamp":1}`, `{"timestamp":"12","counters":{}}`, `{"timestamp":-5,"counters":null,"category":"","user":null}`, `{"timestamp":9223372036854775807,"counters":{"far":1}}`} {
		r.OK("POST", "/events", body)
	}
	r.wantCounter("counter=far", "1=1")
}

func TestInvalidEventsAreRejected(t *testing.T) { runCounterTest(t, testInvalidEventsAreRejected) }

func testInvalidEventsAreRejected(t *testing.T, r *counterClient) {
	r.Token = r.Admin
	deep := strings.Repeat("a.", 16) + "a"
	many := make([]string, 65)
	for i := range many {
		many[i] = fmt.Sprintf(`"n%d":1`, i)
	}
	for _, tc := range []struct{ body, code string }{
		{`{"counters":{"a":1}}`, "required_property_not_found"},
		{`{}`, "required_property_not_found"},
		{``, "required_property_not_found"},
		{`{"timestamp":null}`, "required_property_not_found"},
		{`{"timestamp":""}`, "required_property_not_found"},
		{`{"timestamp":"soon"}`, "property_type_conversion"},
		{`{"timestamp":{}}`, "property_type_conversion"},
		{`{"timestamp":true}`, "property_type_conversion"},
		{`{"timestamp":1e300}`, "property_type_conversion"},
		{`{"timestamp":[1]}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":[]}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":"a"}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":7}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"a":1.5}}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"a":null}}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"a":""}}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"a":"x"}}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"a":{}}}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"a":true}}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"a":9223372036854775808}}`, "property_type_conversion"},
		{`{"timestamp":1,"counters":{"":1}}`, "illegal_argument"},
		{`{"timestamp":1,"counters":{"a..b":1}}`, "illegal_argument"},
		{`{"timestamp":1,"counters":{".":1}}`, "illegal_argument"},
		{`{"timestamp":1,"counters":{"a:b":1}}`, "illegal_argument"},
		{`{"timestamp":1,"counters":{"` + deep + `":1}}`, "illegal_argument"},
		{`{"timestamp":1,"counters":{"` + strings.Repeat("x", 257) + `":1}}`, "illegal_argument"},
		{`{"timestamp":1,"counters":{` + strings.Join(many, ",") + `}}`, "illegal_argument"},
		{`{"timestamp":1,"category":"` + strings.Repeat("x", 257) + `"}`, "illegal_argument"},
		{`{"timestamp":1,"category":{}}`, "property_type_conversion"},
		{`{"timestamp":1,"message":[]}`, "property_type_conversion"},
		{`{"timestamp":1,"user":"ann"}`, "property_type_conversion"},
		{`{"timestamp":1,"group":7}`, "property_type_conversion"},
		{`{"timestamp":`, "json_parse"},
		{`"event"`, "json_mapping"},
		{`["event"]`, "illegal_argument"},
	} {
		r.Fails("POST", "/events", tc.body, 400, tc.code)
	}
	r.Fails("PUT", "/events", `[{"timestamp":1}]`, 400, "json_mapping")
	a := r.OK("GET", "/counters", "")
	for _, name := range a.Fields["data"].([]any) {
		if !strings.HasPrefix(fmt.Sprint(name), "application.") {
			t.Errorf("rejected event changed counter %v", name)
		}
	}
	// Post an event that is exactly at the size limits.
	r.OK("POST", "/events", fmt.Sprintf(`{"timestamp":1,"category":"%s","counters":{"%s":1,%s}}`, strings.Repeat("c", 256), deep[2:], strings.Join(many[:63], ",")))
}

func TestPostEventArray(t *testing.T) {
	if testing.Short() {
		t.Skip("posts arrays of events that exceed one log entry, on one node and on three")
	}
	runCounterTest(t, testPostEventArray)
}

func testPostEventArray(t *testing.T, r *counterClient) {
	r.Token = r.Admin
	a := r.OK("POST", "/events", `[{"timestamp":1,"message":"one","counters":{"a":1}},{"counters":{"a":10}},{"timestamp":1,"counters":{"a":"x"}},{"timestamp":2,"message":"two","counters":{"a":100}}]`)
	if e := a.Entities(); len(e) != 2 || e[0]["message"] != "one" || e[1]["message"] != "two" {
		t.Errorf("created %s", a.Body)
	}
	if got := fmt.Sprint(a.Fields["errors"]); !strings.Contains(got, "index:1") || !strings.Contains(got, "index:2") || !strings.Contains(got, "required_property_not_found") {
		t.Errorf("errors %s", got)
	}
	r.wantCounter("counter=a", "1=101")
	r.OK("POST", "/events", `[]`)
	r.Fails("POST", "/events", `["a"]`, 400, "illegal_argument")
	r.Fails("POST", "/events", "["+strings.Repeat(`{"timestamp":1},`, 1000)+`{"timestamp":1}]`, 400, "illegal_argument")

	// An array with more increments than one command allows is split into several commands, and
	// each event is counted once.
	var names []string
	for i := range 60 {
		names = append(names, fmt.Sprintf(`"x.y.z.w.n%d":1`, i))
	}
	event := fmt.Sprintf(`{"timestamp":1,"user":"%s","category":"c","counters":{%s}}`, "b11217fc-9d3a-11e7-b24e-699740088e05", strings.Join(names, ","))
	body := "[" + strings.Repeat(event+",", 19) + `{"timestamp":0,"message":"last"}]`
	for range 2 {
		req, err := http.NewRequest("POST", r.URL+r.App+"/events", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+r.Admin)
		req.Header.Set("Idempotency-Key", "batch")
		got, err := r.Send(req)
		if err != nil || got.Status != 200 || len(got.Entities()) != 20 || got.Entities()[19]["message"] != "last" {
			t.Fatalf("%v %d entities: %.300s", err, len(got.Entities()), got.Body)
		}
	}
	r.wantCounter("counter=x", "1=1140")
	r.wantCounter("counter=x.y.z.w.n59", "1=19")

	// An array that is too large for one log entry is also split.
	names = names[:0]
	for i := range 1000 {
		names = append(names, fmt.Sprintf(`"p%d":%d`, i, i))
	}
	event = `{"timestamp":1,"counters":{"wide":1},"data":{` + strings.Join(names, ",") + `}}`
	if got := r.OK("POST", "/events", "["+strings.Repeat(event+",", 19)+event+"]"); len(got.Entities()) != 20 {
		t.Errorf("%d wide events", len(got.Entities()))
	}
	r.wantCounter("counter=wide", "1=20")
}

// TestEventQueue verifies that the events collection can be read as a queue.
func TestEventQueue(t *testing.T) { runCounterTest(t, testEventQueue) }

func testEventQueue(t *testing.T, r *counterClient) {
	r.Token = r.Admin
	if a := r.OK("GET", "/events", ""); fmt.Sprint(a.Fields["messages"]) != "[]" || a.Fields["last"] != nil || len(a.Entities()) != 0 {
		t.Errorf("unexpected response for an empty event queue: %s", a.Body)
	}
	for i := range 5 {
		r.OK("POST", "/events", fmt.Sprintf(`{"timestamp":%d,"category":"c","n":%d,"message":"m%d"}`, 1000-i, i, i))
	}
	r.OK("POST", "/events", `{"timestamp":5,"n":5}`)
	message := func(a apitest.Response) map[string]any {
		list := a.Fields["messages"].([]any)
		if len(list) == 0 {
			return map[string]any{}
		}
		return list[0].(map[string]any)
	}
	for range 3 {
		if a := r.OK("GET", "/events", ""); message(a)["message"] != "m0" || len(a.Entities()) != 1 || a.Fields["last"] != a.Entity()["uuid"] || apitest.Number(a.Fields["count"]) != 1 {
			t.Errorf("without last: %s", a.Body)
		}
	}
	last := ""
	var seen []string
	for range 7 {
		a := r.OK("GET", "/events?last="+last, "")
		if m := message(a); len(m) > 0 {
			seen = append(seen, fmt.Sprint(a.Entity()["n"]))
			if m["uuid"] != a.Entity()["uuid"] || m["type"] != "event" || m["timestamp"] != a.Entity()["timestamp"] || m["message"] != a.Entity()["message"] || m["n"] != nil {
				t.Errorf("message %v of %v", m, a.Entity())
			}
		} else if a.Fields["last"] != last {
			t.Errorf("at the end of the queue: got %s, want last = %s", a.Body, last)
		}
		last = fmt.Sprint(a.Fields["last"])
	}
	if got := strings.Join(seen, " "); got != "0 1 2 3 4 5" {
		t.Errorf("read events %s, want 0 to 5 in order", got)
	}
	all := r.OK("GET", "/event?limit=1000", "")
	var ids, ns []string
	for _, e := range all.Entities() {
		ids, ns = append(ids, fmt.Sprint(e["uuid"])), append(ns, fmt.Sprint(e["n"]))
	}
	if strings.Join(ns, " ") != "0 1 2 3 4 5" || len(all.Fields["messages"].([]any)) != 6 || all.Fields["last"] != ids[5] {
		t.Errorf("all: %s", all.Body)
	}
	if a := r.OK("GET", "/events?limit=2&last="+strings.ToUpper(ids[3]), ""); fmt.Sprint(a.Entity()["n"]) != "4" || len(a.Entities()) != 2 || a.Fields["last"] != ids[5] {
		t.Errorf("got %s, want the two events after the fourth", a.Body)
	}
	r.Fails("GET", "/events?last=x", "", 400, "illegal_argument")
	// The unknown UUID has no timestamp from which reading could resume.
	r.Fails("GET", "/events?last=b11217fc-9d3a-41e7-b24e-699740088e05", "", 404, "entity_not_found")
	if a := r.OK("GET", "/events?last=00000000-0000-7000-8000-000000000001", ""); fmt.Sprint(a.Entity()["n"]) != "0" {
		t.Errorf("position before all events: got %s, want the first event", a.Body)
	}
	if a := r.OK("GET", "/events?last=7fffffff-ffff-7fff-bfff-ffffffffffff", ""); len(a.Entities()) != 0 {
		t.Errorf("position after all events: got %s, want no events", a.Body)
	}
	// With a query, events are listed like any other collection: newest first, ten per page, with
	// cursors.
	if a := r.OK("GET", "/events?ql=", ""); len(a.Entities()) != 6 || fmt.Sprint(a.Entity()["n"]) != "5" || a.Fields["messages"] != nil {
		t.Errorf("listing: %s", a.Body)
	}
	if a := r.OK("GET", "/events?ql="+url.QueryEscape("select * where n > 2 and timestamp < 998"), ""); len(a.Entities()) != 3 {
		t.Errorf("query: %s", a.Body)
	}
	page := r.OK("GET", "/events?limit=4&ql="+url.QueryEscape("order by n"), "")
	if rest := r.OK("GET", "/events?limit=4&ql="+url.QueryEscape("order by n")+"&cursor="+page.Cursor(), ""); len(rest.Entities()) != 2 {
		t.Errorf("second page: %s", rest.Body)
	}
	if a := r.OK("GET", "/events/"+ids[2], ""); fmt.Sprint(a.Entity()["n"]) != "2" || len(a.Entities()) != 1 {
		t.Errorf("GET by UUID: got %s, want event 2", a.Body)
	}
	r.Fails("GET", "/events/b11217fc-9d3a-11e7-b24e-699740088e05", "", 404, "entity_not_found")
	r.Fails("GET", "/events/m0", "", 404, "entity_not_found")
	if !slices.IsSorted(ids) {
		t.Errorf("ids %v", ids)
	}
}

func TestEventsAreImmutable(t *testing.T) { runCounterTest(t, testEventsAreImmutable) }

func testEventsAreImmutable(t *testing.T, r *counterClient) {
	r.Token = r.Admin
	id := fmt.Sprint(r.OK("POST", "/events", `{"timestamp":1,"message":"m","counters":{"a":1}}`).Entity()["uuid"])
	for _, path := range []string{"/events", "/events/" + id, "/events?ql=", "/events?limit=10", "/events/all", "/event/none"} {
		r.Fails("DELETE", path, "", 405, "unsupported_service_operation")
	}
	r.Fails("PUT", "/events?ql=", `{"a":1}`, 405, "unsupported_service_operation")
	r.Fails("PUT", "/events/all", `{"a":1}`, 405, "unsupported_service_operation")

	// A PUT to an existing event increments the counters in the request body, but does not modify
	// the stored event.
	before := r.OK("GET", "/events/"+id, "").Entity()
	a := r.OK("PUT", "/events/"+id, `{"timestamp":1500000000000,"message":"other","category":"c","counters":{"a":5,"b":1},"uuid":"x","created":5}`)
	r.WantProps(a.Entity(), `{"counters":{"a":1},"message":"m","timestamp":1}`)
	if got := r.OK("GET", "/events/"+id, "").Entity(); fmt.Sprint(got) != fmt.Sprint(before) {
		t.Errorf("%v became %v", before, got)
	}
	r.wantCounter("counter=a", "1=6")
	r.wantCounter("counter=a:::c&resolution=day", "1499990400000=5")
	r.OK("PUT", "/events/"+id, `{"counters":{"a":1}}`)
	r.OK("PUT", "/events/"+id, `{}`)
	r.wantCounter("counter=a", "1=7")
	r.Fails("PUT", "/events/"+id, `{"counters":{"a":"x"}}`, 400, "property_type_conversion")
	r.Fails("PUT", "/events/"+id, `[]`, 400, "json_mapping")
	r.Fails("PUT", "/events/"+id, ``, 400, "json_parse")

	// A PUT with an unknown UUID creates the event.
	const other = "0a0a0a0a-9d3a-11e7-b24e-699740088e05"
	r.Fails("PUT", "/events/"+other, `{"counters":{"a":1}}`, 400, "required_property_not_found")
	r.Fails("PUT", "/events/name", `{"timestamp":1}`, 404, "service_resource_not_found")
	if a := r.OK("PUT", "/events/"+other, `{"timestamp":5,"counters":{"a":1}}`); a.Entity()["uuid"] != other || apitest.Props(a.Entity()) != `{"counters":{"a":1},"message":null,"timestamp":5}` {
		t.Errorf("created %s", a.Body)
	}
	r.wantCounter("counter=a", "1=8")
	item := fmt.Sprint(r.OK("POST", "/items", `{"name":"i"}`).Entity()["uuid"])
	r.Fails("PUT", "/events/"+item, `{"timestamp":1,"counters":{"a":1}}`, 400, "unexpected_entity_type")
	r.wantCounter("counter=a", "1=8")

	// A POST to an existing event returns it without changing any counters. Events also cannot be
	// written through a connection, which would bypass counting.
	r.OK("POST", "/events/"+id, `{"counters":{"a":1}}`)
	r.Fails("POST", "/events/"+item, ``, 400, "unexpected_entity_type")
	r.OK("POST", "/items/i/saw/events/"+id, "")
	r.Fails("POST", "/items/i/saw/events", `{"timestamp":1,"counters":{"a":1}}`, 405, "unsupported_service_operation")
	r.Fails("PUT", "/items/i/saw/events/"+id, `{"message":"other"}`, 405, "unsupported_service_operation")
	r.Fails("POST", "/items/i/saw/counters", `{"a":1}`, 501, "not_implemented")
	if got := r.OK("GET", "/events/"+id, "").Entity(); got["message"] != "m" {
		t.Errorf("changed to %v", got)
	}
	r.wantCounter("counter=a", "1=8")
}

// TestEventsRequirePermissions verifies that events are protected like any other collection, and
// that unauthorized callers cannot learn which events exist.
func TestEventsRequirePermissions(t *testing.T) {
	guest, admin := newPrivateCounterApp(t)
	id := fmt.Sprint(admin.OK("POST", "/events", `{"timestamp":1,"counters":{"a":1}}`).Entity()["uuid"])
	for _, path := range []string{"/events", "/events/" + id, "/events/x", "/counters", "/counters?counter=a", "/counters/a"} {
		for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
			body := ""
			if method == "POST" || method == "PUT" {
				body = `{"timestamp":1}`
			}
			guest.Fails(method, path, body, 401, "unauthorized")
		}
	}
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"post:/events"}`)
	guest.OK("POST", "/events", `{"timestamp":1,"counters":{"a":1}}`)
	guest.Fails("GET", "/events", "", 401, "unauthorized")
	guest.Fails("PUT", "/events/"+id, `{"counters":{"a":1}}`, 401, "unauthorized")
	guest.Fails("GET", "/counters?counter=a", "", 401, "unauthorized")
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get:/counters"}`)
	guest.wantCounter("counter=a", "1=2")
}
