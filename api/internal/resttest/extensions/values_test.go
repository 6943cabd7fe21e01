package extensions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func wantInOrder(r *apitest.Rest, path, ql, want string) {
	r.T.Helper()
	if got := apitest.Names(r.OK("GET", path+"?ql="+url.QueryEscape(ql), "")); got != want {
		r.T.Errorf("%s: %s matches %q, want %q", path, ql, got, want)
	}
}

func TestSumsAreDecimal(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	r.OK("POST", "/bookings", `[{"g":1,"n":19.99},{"g":1,"n":5.01},{"g":1,"n":-25},{"g":2,"n":0.1},{"g":2,"n":0.2}]`)
	r.OK("POST", "/totals", `[{"n":9007199254740993},{"n":0.5},{"n":1e308},{"n":-1e308}]`)
	for _, tc := range [][3]string{
		{"/bookings", "select sum(n), avg(n)", `[{"sum":0.3,"avg":0.06}]`},
		{"/bookings", "select g, sum(n), avg(n) group by g", `[{"g":1,"sum":0,"avg":0},{"g":2,"sum":0.3,"avg":0.15}]`},
		{"/totals", "select sum(n)", `[{"sum":9007199254740993.5}]`},
	} {
		if got := rawRows(r, tc[0], tc[1]); got != tc[2] {
			t.Errorf("%s: got %s, want %s", tc[1], got, tc[2])
		}
	}
}

func TestIntegersBeyond64BitsAreNotConfused(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	expand := strings.NewReplacer("A", "9223372036854775809", "B", "9223372036854775810").Replace
	r.OK("POST", "/items", expand(`[{"n":B},{"n":-B},{"n":A},{"n":-A},{"n":A}]`))
	for _, tc := range [][2]string{
		{"select n, count(*) group by n", `[{"n":-B,"count":1},{"n":-A,"count":1},{"n":A,"count":2},{"n":B,"count":1}]`},
		{"select min(n), max(n)", `[{"min":-B,"max":B}]`},
		{"select count(*), min(n), max(n)", `[{"count":5,"min":-B,"max":B}]`},
	} {
		if got, want := rawRows(r, "/items", tc[0]), expand(tc[1]); got != want {
			t.Errorf("%s: got %s, want %s", tc[0], got, want)
		}
	}
	for _, settings := range []string{`{"defaults":{"n":A}}`, `{"defaults":{"o":[{"n":-A}]}}`, `{"stamp":{"n":A}}`} {
		wantResponse(t, r.Request("PUT", "/cards/_settings", expand(settings)), 400, "must be between -2^63")
	}
	r.OK("PUT", "/cards/_settings", expand(`{"defaults":{"s":"A","n":-9223372036854775808}}`))
	r.OK("POST", "/cards", `{}`)

	r.OK("POST", "/pairs", expand(`[{"n":A},{"n":B}]`))
	wantResponse(t, r.Request("PUT", "/pairs/_settings", `{"unique":[["n"]]}`), 409, "must be between -2^63")
}

func TestIntegersAreExactOrRejected(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	const illegal = "illegal_argument"
	r.OK("POST", "/items", `[{"name":"a","n":9223372036854775807},{"name":"b","n":2,"x":[-9223372036854775808,100000000000000000000,"9223372036854775809"]}]`)
	r.OK("PUT", "/cards/_settings", `{"unique":[["n"]]}`)
	r.OK("PUT", "/texts/_settings", `{"words":"none"}`)
	wantInOrder(r, "/items", "x = 100000000000000000000", "b")
	for _, n := range []string{"9223372036854775808", "9223372036854775809", "-9223372036854775809", "-9223372036854776000", "100000000000000000001"} {
		if got := r.OK("POST", "/plains", `{"n":`+n+`}`); !strings.Contains(got.Body, n) { // as in Usergrid
			t.Errorf("got %s, want the digits %s", got.Body, n)
		}
		r.OK("POST", "/texts", `{"n":`+n+`}`)
		r.Fails("POST", "/cards", `{"n":`+n+`}`, 400, illegal)
		r.Fails("PUT", "/items/a?strict=true", `{"o":[{"n":`+n+`}]}`, 400, illegal)
		r.Fails("GET", "/items?ql=n="+n, "", 400, illegal)
		r.Fails("DELETE", "/items?ql=n="+n, "", 400, illegal)
		r.Fails("PUT", "/items/_settings", `{"rules":{"read":"n = `+n+`"}}`, 400, illegal)
		wantRejected(r, `{"method":"GET","path":"/items/a","if":"n = `+n+`"}`, 400, illegal, 0)
	}
	wantRejected(r, increment("/items/a", `{"n":2}`), 400, illegal, 0)
	if got := rawRows(r, "/items", "select sum(n)"); got != `[{"sum":9223372036854775809}]` {
		t.Error(got)
	}

	// An error would reveal the value to a caller that may not read it.
	r.OK("DELETE", "/roles/guest/permissions?permission=get,post,put,delete:/**", "")
	r.OK("POST", "/roles/guest/permissions", `{"permission":"put:/items/*"}`)
	mustRun(r.As(""), increment("/items/a", `{"n":2}`))

	expand := strings.NewReplacer("A", "9007199254740992", "B", "9007199254740993").Replace
	for i, tc := range []struct{ schema, valid, invalid string }{
		{`"const":B`, "B", "A"}, {`"enum":[A]`, "A.0", "B"}, {`"maximum":A`, "A", "B"}, {`"minimum":B`, "B", "A"},
		{`"multipleOf":2`, "A", "B"}, {`"uniqueItems":true`, "[A,B]", "[B,B]"},
	} {
		path := fmt.Sprintf("/c%dnotes", i)
		r.OK("PUT", path+"/_settings", expand(`{"schema":{"properties":{"n":{`+tc.schema+`}}}}`))
		r.OK("POST", path, expand(`{"n":`+tc.valid+`}`))
		if resp := r.Request("POST", path, expand(`{"n":`+tc.invalid+`}`)); resp.Status != 400 {
			t.Errorf("%s accepts %s", tc.schema, tc.invalid)
		}
	}
}

func TestGroupsReadValuesAlike(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	r.OK("POST", "/shops", `{"name":"s"}`)
	for i, at := range []string{"2026-03-05 10:00:00", "2026-03-05T10:00", "2026-03-06T00:30:00+0200", "2026-03-05 00:00:00.5+01"} {
		r.OK("POST", "/sales", fmt.Sprintf(`{"name":"n%d","created":%d,"at":%q,"kind":"%c"}`, i, 1000-i, at, "xxxX"[i]))
		r.OK("POST", fmt.Sprint("/shops/s/likes/sales/n", i), "")
	}
	for _, path := range []string{"/sales", "/shops/s/likes"} {
		got := rawRows(r, path, "select kind, day(at, 'Europe/Oslo'), count(*) group by kind, day")
		if got != `[{"kind":"X","day":1772665200000,"count":4}]` {
			t.Errorf("%s: %s", path, got)
		}
	}
}

func TestGeoJSONPointsAreLocations(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	const ql = "geometry within 1000 of 60.39,5.32"
	path := "/stops?strict=true&ql=" + url.QueryEscape(ql)
	r.OK("POST", "/stops", `{"name":"route","geometry":{"type":"LineString","coordinates":[[5.32,60.39],[5,60]]}}`)
	r.Fails("GET", path, "", 400, "illegal_argument")
	live := resttest.Follow(r, "stops", ql)
	live.CatchUp()
	r.OK("POST", "/stops", `[{"name":"a","geometry":{"type":"Point","coordinates":[5.32,60.39]}},
		{"name":"b","geometry":{"lat":60.391,"lng":5.32}},
		{"name":"c","geometry":[{"coordinates":[5.32,60.392,12],"bbox":[],"type":"Point"}]},
		{"name":"d","geometry":{"type":"Point","coordinates":[60.39,5.32]}},
		{"name":"e","geometry":[{"type":"Point","coordinates":[5.32]},{"type":"Point","coordinates":[]},{"type":"Point"}]}]`)
	wantInOrder(r, "/stops", ql, "a b c")
	waittest.Until(t, "the geo index is used", func() bool { return strings.Contains(r.OK("GET", path+"&explain=true", "").Body, "geometry geo") })
	r.OK("PUT", "/stops/d", `{"geometry":{"type":"Point","coordinates":[5.32,60.393]}}`)
	r.OK("PUT", "/stops/a", `{"geometry":{"type":"Other","coordinates":[5.32,60.39]}}`)
	wantInOrder(r, "/stops", ql, "b c d")
	live.CatchUp()
	if len(live.Rows) != 3 {
		t.Errorf("the live query has %v", live.Rows)
	}
	r.CheckConsistency()
	r.OK("PUT", "/stops/_settings", `{"fields":"none"}`)
	if got := apitest.Names(r.OK("GET", path, "")); got != "b c d" {
		t.Errorf("a scan finds %q", got)
	}
}

func TestRemovedRuleLeavesNoIndex(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	for _, path := range []string{"/notes", "/groups"} {
		r.OK("PUT", path+"/_settings", `{"fields":["n"],"rules":{"read":"n = 1 and not kind = 'b' and not title = 'b'"}}`)
		r.OK("POST", path, `{"name":"a","path":"a","kind":"a","title":"a"}`)
		wantInOrder(r, path, "kind = 'a'", "a")
		r.OK("PUT", path+"/_settings", `{"fields":["n"],"rules":null}`)
		wantInOrder(r, path, "kind = 'a'", "")
	}
	wantInOrder(r, "/groups", "title = 'a'", "a") // The type declares this property.

	r.OK("PUT", "/posts/_settings", `{"rules":{"read":"uuid in (select post from notes where kind = 'a')"}}`)
	waittest.Until(t, "the rule is active", func() bool { return len(r.Query("/notes", "kind = 'a'").Entities()) == 1 })
	r.OK("PUT", "/posts/_settings", `{"rules":null}`)
	wantInOrder(r, "/notes", "kind = 'a'", "")
}

func TestConditionsIgnoreNoValues(t *testing.T) {
	r := apitest.NewRest(t)
	r = r.As(r.Admin)
	r.OK("POST", "/notes", `[{"name":"a","approved":[[1]],"code":"x"},{"name":"b","approved":[]},{"name":"c","approved":{"by":[[1]]}}]`)
	wantInOrder(r, "/notes", "approved is null", "b")
	wantRejected(r, `{"method":"GET","path":"/notes/a","if":"approved is null"}`, 412, "precondition_failed", 0)
	r.Fails("DELETE", "/notes?ql="+url.QueryEscape("code not in (select code from notes)"), "", 400, "illegal_argument")
}
