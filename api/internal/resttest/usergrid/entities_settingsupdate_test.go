package usergrid_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// ownerApplication returns user and administrator clients for an application whose access mode is
// "owner".
func ownerApplication(t *testing.T) (user, admin *rest) {
	admin = newRest(t).admin()
	if a, err := admin.Do("POST", "/management/orgs/acme/apps", admin.Admin, `{"name":"todo","access":"owner"}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	admin.App = "/acme/todo"
	admin.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	return admin.as(admin.Login(admin.App, "ana", "sunny-day-1")), admin
}

// setting returns the named collection setting from a response, encoded as JSON with sorted keys.
func setting(a apitest.Response, name string) string {
	settings, _ := a.Fields["data"].(map[string]any)
	text, _ := json.Marshal(settings[name])
	return string(text)
}

func TestSettingsUpdateKeepsUnnamedSettings(t *testing.T) {
	r := newSharedRest(t).admin()
	updates := map[string]string{
		"fields": `["a","b"]`, "indexes": `[["a","b desc"]]`, "queueIndex": `"async"`, "indexConsistency": `"latest"`,
		"rules": `{"update":"false"}`, "stamp": `{"a":1}`, "schema": `{"type":"object"}`,
	}
	if apitest.WithoutExtensions() {
		delete(updates, "schema")
	}
	var wg sync.WaitGroup
	for name, value := range updates {
		wg.Go(func() {
			if a, err := r.Do("PUT", r.App+"/notes/_settings", r.Token, fmt.Sprintf(`{%q:%s}`, name, value)); err != nil || a.Status != 200 {
				t.Errorf("%s: %v %s", name, err, a.Body)
			}
		})
	}
	wg.Wait()
	isSet := func(a apitest.Response, name string) bool {
		return setting(a, name) != "null" && setting(a, name) != `"all"`
	}
	for name := range updates {
		if a := r.OK("GET", "/notes/_settings", ""); !isSet(a, name) {
			t.Errorf("%s was lost: %s", name, a.Body)
		}
		if a := r.OK("PUT", "/notes/_settings", fmt.Sprintf(`{%q:null}`, name)); isSet(a, name) || a.Fields["warnings"] == nil {
			t.Errorf("null must remove %s, and the response must have warnings: %s", name, a.Body)
		}
	}
	r.OK("PUT", "/notes/_settings", `{"indexes":[["a","b"]]}`)
	r.Fails("PUT", "/notes/_settings?replace_all=1", `{}`, 400, "illegal_argument")
	if a := r.OK("PUT", "/notes/_settings?replace_all=true", `{}`); isSet(a, "indexes") {
		t.Errorf("replace_all=true kept the indexes: %s", a.Body)
	}
}

func TestSettingsCanBeSentBack(t *testing.T) {
	user, admin := ownerApplication(t)
	for _, collection := range []string{"/fresh", "/notes"} {
		user.OK("POST", collection, `{"a":1,"b":2}`)
	}
	admin.OK("PUT", "/notes/_settings", `{"fields":["a","owner"],"indexes":[["a","owner desc"]],"rules":{"read":"owner = ${user} and b > 1"}}`)
	// Remove property b from the read rule. The property stays indexed.
	admin.OK("PUT", "/notes/_settings", `{"rules":{"read":"owner = ${user}"}}`)
	admin.Await("/notes/_reindex", "COMPLETE")
	for _, collection := range []string{"/fresh", "/notes"} {
		before, job := admin.OK("GET", collection+"/_settings", ""), admin.Request("GET", collection+"/_reindex", "").Fields["jobId"]
		for _, body := range []string{dataField(t, before.Body), before.Body} {
			after := admin.OK("PUT", collection+"/_settings", body)
			for _, name := range []string{"fields", "indexes", "rules", "stamp"} {
				if got, want := setting(after, name), setting(before, name); got != want {
					t.Errorf("%s of %s: got %s, want %s", name, collection, got, want)
				}
			}
			if a := admin.Request("GET", collection+"/_reindex", ""); a.Fields["jobId"] != job {
				t.Errorf("a reindex of %s was started: %s", collection, a.Body)
			}
		}
	}
	user.OK("POST", "/fresh", `{"a":2}`)
}

func TestRulesFailClosedInOwnerApplication(t *testing.T) {
	user, admin := ownerApplication(t)
	user.OK("POST", "/notes", `{"name":"a"}`)
	check := func(a apitest.Response, read, create, update, del string) {
		t.Helper()
		if got, want := setting(a, "rules"), fmt.Sprintf(`{"create":%q,"delete":%q,"read":%q,"update":%q}`, create, del, read, update); got != want {
			t.Errorf("got the rules %s, want %s", got, want)
		}
	}
	const own = "owner = ${user}"
	check(admin.OK("GET", "/notes/_settings", ""), own, "true", own, own)

	a := admin.OK("PUT", "/notes/_settings", `{"rules":{"read":"true"}}`)
	check(a, "true", "false", "false", "false")
	if strings.Count(a.Body, " is missing and ") != 3 {
		t.Errorf("want a warning for each missing rule: %s", a.Body)
	}
	user.OK("GET", "/notes/a", "")
	user.Fails("PUT", "/notes/a", `{"n":1}`, 401, "unauthorized")
	user.Fails("DELETE", "/notes/a", "", 401, "unauthorized")
	user.Fails("POST", "/notes", `{"n":1}`, 401, "unauthorized")

	check(admin.OK("PUT", "/notes/_settings", `{"rules":{"read":"true","update":"`+own+`","delete":null}}`), "true", own, own, "false")
	user.OK("POST", "/notes", `{"n":1}`)
	for _, body := range []string{`{"rules":null}`, `{"rules":{}}`} {
		check(admin.OK("PUT", "/notes/_settings?replace_all=true", body), "false", "false", "false", "false")
	}
	user.Fails("GET", "/notes/a", "", 404, "entity_not_found")

	// A built-in collection is protected by permissions until it has a rule.
	check(admin.OK("PUT", "/users/_settings", `{"rules":{"read":"true"}}`), "true", "false", "false", "false")
	user.Fails("PUT", "/users/me", `{"name":"a"}`, 401, "unauthorized")
	admin.OK("PUT", "/users/_settings", `{"rules":null}`)
	user.OK("PUT", "/users/me", `{"name":"a"}`)
}

func TestUsersCannotChooseTimesInOwnerApplication(t *testing.T) {
	user, admin := ownerApplication(t)
	earliest := apitest.Number(user.OK("POST", "/notes", `{"name":"a"}`).Entity()["created"]) - 24*3600*1000
	const from2017, times = "58606d0a-4c1a-11e7-9d1b-0242ac11000", `{"created":5,"modified":99999999999999}`
	for i, path := range []string{"/notes/", "/notes/a/likes/notes/", "/devices/"} {
		e := user.OK("PUT", fmt.Sprint(path, from2017, i), times).Entity()
		if apitest.Number(e["created"]) < earliest || e["modified"] != e["created"] {
			t.Errorf("%s: the user chose the times: %v", path, e)
		}
	}
	if e := admin.OK("PUT", "/notes/"+from2017+"9", times).Entity(); apitest.Number(e["created"]) != 5 {
		t.Errorf("an administrator must be able to choose the times: %v", e)
	}
}

func TestReplacingAStampWarnsAboutDroppedProperties(t *testing.T) {
	r := apitest.NewSharedRest(t)
	admin := r.As(r.Admin)
	admin.OK("PUT", "/notes/_settings", `{"stamp":{"owner":"${user}","approved":false}}`)
	warnings := fmt.Sprint(admin.OK("PUT", "/notes/_settings", `{"stamp":{"approved":false}}`).Fields["warnings"])
	if !strings.Contains(warnings, `"owner" is no longer stamped`) || strings.Contains(warnings, "approved") {
		t.Errorf("warnings = %s", warnings)
	}
}
