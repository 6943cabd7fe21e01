package usergrid_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// dataField returns the raw JSON of the "data" field in a response body.
func dataField(t *testing.T, body string) string {
	t.Helper()
	var fields struct{ Data json.RawMessage }
	if err := json.Unmarshal([]byte(body), &fields); err != nil {
		t.Fatal(err)
	}
	return string(fields.Data)
}

// admin returns a client that is authenticated as the organization's owner.
func (r *rest) admin() *rest { return r.as(r.Admin) }

// TestCollectionSettings reads and changes the settings of a collection.
func TestCollectionSettings(t *testing.T) {
	r := newRest(t).admin()
	if a := r.OK("GET", "/battles/_settings", ""); strings.Contains(a.Body, `"data"`) || len(a.Entities()) != 0 {
		t.Errorf("never set: %s", a.Body)
	}
	a := r.OK("POST", "/battles/_settings", `{"fields":["year","one.key"],"queueIndex":"nonsense","indexConsistency":"latest"}`)
	got := dataField(t, a.Body)
	for _, want := range []string{`"lastReindexed":0`, `"fields":["year","one.key"]`, `"queueIndex":"config"`, `"indexConsistency":"latest"`, `"lastUpdateBy":"dana@`} {
		if !strings.Contains(got, want) {
			t.Errorf("no %s in %s", want, got)
		}
	}
	r.OK("POST", "/battles", `[{"name":"a","year":1066,"who":"x","one":{"key":{"deep":1},"other":2}},{"name":"b","year":1815}]`)
	for ql, want := range map[string]string{
		"year > 0": "b a", "who = 'x'": "", "one.key.deep = 1": "a", "one.other = 2": "", "name = 'a'": "a", "not who = 'x'": "b a",
		"order by year": "a b", "order by who": "b a", "created > 0": "b a",
	} {
		if got := apitest.Names(r.Query("/battles", ql)); got != want {
			t.Errorf("%s: %s, want %s", ql, got, want)
		}
	}
	if got := dataField(t, r.OK("GET", "/battles/indexes", "").Body); got != `["created","modified","name","one.key.deep","type","uuid","year"]` {
		t.Errorf("indexes: %s", got)
	}
	r.OK("PUT", "/battles/_settings?replace_all=false", `{"queueIndex":"async"}`)
	if got := dataField(t, r.OK("GET", "/battles/_settings", "").Body); !strings.Contains(got, `"fields":["year","one.key"]`) || !strings.Contains(got, `"queueIndex":"async"`) {
		t.Errorf("unexpected settings after a partial update: %s", got)
	}
	r.OK("POST", "/battles/_settings", `{"fields":"none"}`)
	if got := apitest.Names(r.Query("/battles", "year > 0")); got != "" {
		t.Errorf("found without an index: %s", got)
	}
	if got := apitest.Names(r.OK("GET", "/battles", "")); got != "b a" {
		t.Errorf("listed without an index: %s", got)
	}
	r.OK("DELETE", "/battles/_settings", "")
	if a := r.OK("GET", "/battles/_settings", ""); strings.Contains(a.Body, `"data"`) {
		t.Errorf("deleted: %s", a.Body)
	}
	if got := apitest.Names(r.Query("/battles", "who = 'x'")); got != "a" {
		t.Errorf("query after restoring full indexing returned %s, want a", got)
	}
	r.OK("PUT", "/wars/_settings", `{"words":"none","search":["title"]}`)
	r.OK("DELETE", "/wars/_settings", "")
	if a := r.OK("GET", "/wars/_settings", ""); !strings.Contains(a.Body, `"search":["title"],"words":"none"`) {
		t.Errorf("got %s, want the settings that DELETE keeps", a.Body)
	}
	for body, code := range map[string]string{
		"": "null_argument", `{"authoritativeRegion":"mars"}`: "null_argument", `{"fields":"some"}`: "illegal_argument", `{"fields":7}`: "illegal_argument",
		`{"indexes":[["a"]]}`: "illegal_argument", `{"indexes":[["a","b up"]]}`: "illegal_argument", `{"indexes":[["a","b","c","d","e"]]}`: "illegal_argument",
		`{"indexes":"a"}`: "illegal_argument", `{"indexes":[["a","a desc"]]}`: "illegal_argument",
		`{"indexes":[` + strings.Repeat(`["a","b"],`, 16) + `["a","b"]]}`: "illegal_argument",
	} {
		r.Fails("POST", "/battles/_settings", body, 400, code)
	}
	for _, body := range []string{"null", "[]", "5"} { // An invalid body must not clear the existing settings.
		r.Fails("POST", "/battles/_settings", body, 400, "json_mapping")
	}
	r.as("").Fails("POST", "/battles/_settings", `{"fields":"none"}`, 401, "unauthorized")
}

// TestCompositeIndex verifies that an index declared on a non-empty collection is built while
// queries continue to run, and that queries then use the index.
func TestCompositeIndex(t *testing.T) {
	r := newSharedRest(t).admin()
	var list []string
	for i := range 300 {
		list = append(list, fmt.Sprintf(`{"name":"t%03d","status":"%s","n":%d}`, i, []string{"open", "done"}[i%2], i%7))
	}
	r.OK("POST", "/tickets", "["+strings.Join(list, ",")+"]")
	ql := "status = 'open' order by n desc"
	before := apitest.Names(r.Query("/tickets", ql))
	r.OK("POST", "/tickets/_settings", `{"indexes":[["status","n desc"]]}`)
	if got := apitest.Names(r.Query("/tickets", ql)); got != before {
		t.Errorf("query during the index build returned %s, want %s", got, before)
	}
	settings := ""
	waittest.Until(t, "the index is built", func() bool {
		settings = dataField(t, r.OK("GET", "/tickets/_settings", "").Body)
		return strings.Contains(settings, `"indexes":[{"properties":["status","n desc"],"state":"ready","entries":300}]`)
	}, &settings)
	if got := apitest.Names(r.Query("/tickets", ql)); got != before {
		t.Errorf("indexed query returned %s, want %s", got, before)
	}
	a := r.OK("GET", "/tickets?explain=true&limit=10&ql="+url.QueryEscape(ql), "")
	if plan, _ := json.Marshal(a.Fields["plan"]); !strings.Contains(string(plan), "status, n desc") {
		t.Errorf("plan does not use the composite index: %s", plan)
	}
	if got := r.OK("GET", "/tickets/_settings", "").Body; !strings.Contains(got, `"fields":"all"`) {
		t.Errorf("fields: %s", got)
	}
	job := r.Request("POST", "/tickets/_reindex", "")
	if job.Status != 200 || job.Fields["status"] != "STARTED" || job.Fields["action"] != "rebuild indexes" || job.Fields["jobId"] == nil || job.Fields["collection"] != "tickets" {
		t.Errorf("re-index: %d %s", job.Status, job.Body)
	}
	r.Await("/tickets/_reindex", "COMPLETE")
	r.Fails("POST", "/tickets/_reindex", `{"updated":"x"}`, 400, "illegal_argument")
	r.Fails("POST", "/nosuch/_reindex", "", 404, "service_resource_not_found")
	if a := r.Request("GET", "/nosuch/_reindex", ""); a.Fields["status"] != "UNKNOWN" {
		t.Errorf("reindex status of a nonexistent collection: got %s, want UNKNOWN", a.Body)
	}
}

// TestClear deletes all entities of a collection.
func TestClear(t *testing.T) {
	r := newSharedRest(t).admin()
	var list []string
	for i := range 700 {
		list = append(list, fmt.Sprintf(`{"name":"n%d"}`, i))
	}
	r.OK("POST", "/nodes", "["+strings.Join(list, ",")+"]")
	job := r.Request("POST", "/nodes/_clear", "")
	if job.Status != 200 || job.Fields["status"] != "STARTED" {
		t.Fatalf("%d %s", job.Status, job.Body)
	}
	r.OK("POST", "/nodes", `{"name":"late"}`)
	if a := r.Await(fmt.Sprintf("/nodes/_clear/%s", job.Fields["jobId"]), "COMPLETE"); apitest.Number(a.Fields["numberCheckedForDeletion"]) != 700 {
		t.Errorf("unexpected count: %s", a.Body)
	}
	if got := apitest.Names(r.OK("GET", "/nodes", "")); got != "late" {
		t.Errorf("left: %s", got)
	}
	if a := r.OK("GET", "", ""); !strings.Contains(a.Body, `"nodes":{"title":"Nodes","count":1`) {
		t.Errorf("unexpected count: %s", a.Body)
	}
	job = r.Request("POST", "/nodes/_clear", `{"updatedBefore":1000}`)
	r.Await(fmt.Sprintf("/nodes/_clear/%s", job.Fields["jobId"]), "COMPLETE")
	if got := apitest.Names(r.OK("GET", "/nodes", "")); got != "late" {
		t.Errorf("unexpected remaining newer entities: %s", got)
	}
	r.Fails("DELETE", "/nodes/_clear", "", 405, "unsupported_service_operation")
	r.Fails("GET", "/nodes/_clear/x", "", 404, "service_resource_not_found")
	r.as("").Fails("POST", "/nodes/_clear", "", 401, "unauthorized")
}

// TestClearGroups verifies that a group's own roles are deleted with the group, regardless of how
// the group is deleted.
func TestClearGroups(t *testing.T) {
	r := newSharedRest(t).admin()
	var list []string
	for i := range 300 {
		list = append(list, fmt.Sprintf(`{"path":"g%d"}`, i))
	}
	r.OK("POST", "/groups", "["+strings.Join(list, ",")+"]")
	r.OK("POST", "/users", `{"username":"ana"}`)
	for _, group := range []string{"g0", "g299"} {
		role := r.OK("POST", "/groups/"+group+"/roles", `{"name":"lead"}`).Entity()
		r.OK("POST", fmt.Sprintf("/roles/%s/users/ana", role["uuid"]), "")
	}
	r.OK("POST", "/roles/guest/users/ana", "")
	job := r.Request("POST", "/groups/_clear", "")
	late := r.OK("POST", "/groups", `{"path":"late"}`).Entity()
	r.OK("POST", "/groups/late/roles", `{"name":"lead"}`)
	if a := r.Await(fmt.Sprintf("/groups/_clear/%s", job.Fields["jobId"]), "COMPLETE"); apitest.Number(a.Fields["numberCheckedForDeletion"]) != 300 {
		t.Errorf("unexpected count: %s", a.Body)
	}
	if a := r.OK("GET", "/users/ana/rolenames", ""); len(a.Fields["data"].(map[string]any)) != 1 {
		t.Errorf("roles that are left: %s", a.Body)
	}
	// Four roles remain: the three default roles and the role that belongs to the group named
	// "late".
	if a := r.OK("GET", "", ""); !strings.Contains(a.Body, `"roles":{"title":"Roles","count":4`) {
		t.Errorf("unexpected count: %s", a.Body)
	}
	r.OK("GET", fmt.Sprintf("/roles/%s:lead", late["uuid"]), "")
}
