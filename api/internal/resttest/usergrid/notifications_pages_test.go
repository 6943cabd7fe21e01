package usergrid_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// walk pages through a list with the given limit and checks that a page has a cursor if and only if
// the page is full. Some clients keep requesting pages until they receive an empty page, and would
// start over if a full page had no cursor.
func (r *notificationClient) walk(path string, limit int, entities func(apitest.Response) []string) (all []string) {
	r.Helper()
	with := "?"
	if strings.Contains(path, "?") {
		with = "&"
	}
	for cursor := ""; ; {
		a, err := r.Do("GET", fmt.Sprintf("%s%slimit=%d&cursor=%s", path, with, limit, cursor), r.Token, "")
		if err != nil || a.Status != 200 {
			r.Fatalf("%s: %v %d %s", path, err, a.Status, a.Body)
		}
		page := entities(a)
		if full := len(page) == limit; full != (a.Cursor() != "") {
			r.Fatalf("%s with limit %d: page of %d entities has cursor %q", path, limit, len(page), a.Cursor())
		}
		all = append(all, page...)
		if len(all) > 1000 {
			r.Fatalf("%s with limit %d: pagination did not terminate: %v", path, limit, all)
		}
		if cursor = a.Cursor(); cursor == "" {
			return all
		}
	}
}

func ids(a apitest.Response) []string {
	if _, ok := a.Fields["entities"].([]any); !ok {
		return []string{"entities is not a list"}
	}
	all := []string{}
	for _, e := range a.Entities() {
		all = append(all, fmt.Sprint(e["uuid"]))
	}
	return all
}

// TestFullPages pages through every kind of list with a range of limits, including limits for which
// the last page is full.
func TestFullPages(t *testing.T) {
	r := newPush(t)
	r.OK("POST", "/things", `[{"name":"a","n":1},{"name":"b","n":2},{"name":"c","n":1},{"name":"d","n":2},{"name":"e","n":1},{"name":"f","n":2}]`)
	for _, user := range []string{"ana", "bo", "cy"} {
		r.OK("POST", "/groups/team/red/users/"+user, "")
		r.OK("POST", "/roles/admin/users/"+user, "")
		r.OK("POST", "/users/"+user+"/activities", `{"verb":"post","content":"of `+user+`"}`)
		for _, thing := range []string{"a", "b", "c", "d"} {
			r.OK("POST", "/users/"+user+"/likes/things/"+thing, "")
		}
		r.OK("POST", "/users/"+user+"/likes/things/"+map[string]string{"ana": "d", "bo": "e", "cy": "f"}[user], "")
	}
	r.OK("POST", "/events", `[{"timestamp":0},{"timestamp":0}]`)
	done := r.createInState("FINISHED")
	for _, device := range []string{"ana0", "bo0"} {
		r.receipt(done, apitest.UUIDOf(t, r.OK("GET", "/devices/"+device, "")), "")
	}
	waiting := apitest.UUIDOf(t, r.OK("POST", "/users/*/notifications", `{"payloads":{"fake":"x"},"deliver":4000000000}`))
	one := apitest.UUIDOf(t, r.OK("POST", "/devices/ana0/notifications", `{"payloads":{"fake":"x"},"deliver":4000000000}`))
	for _, list := range []struct {
		path string
		want int
	}{
		{"/things", 6}, {"/things/*", 6}, {"/things?ql=" + url.QueryEscape("n = 1"), 3}, {"/things?ql=" + url.QueryEscape("order by n, name desc"), 6}, {"/things?reversed=false", 6},
		{"/things?ql=" + url.QueryEscape("n = 1 and not name = 'a' order by name"), 2}, {"/things?filter=" + url.QueryEscape("n=2"), 3}, {"/things?ql=" + url.QueryEscape("select name where n = 2"), 3},
		{"/users", 3}, {"/users?ql=" + url.QueryEscape("username = '*'"), 3}, {"/devices", 7}, {"/roles", 3}, {"/groups", 1}, {"/notifiers", 1}, {"/events?ql=", 2}, {"/activities", 3},
		{"/users/ana/likes", 4}, {"/users/ana/likes/things?ql=" + url.QueryEscape("n = 1"), 2}, {"/users/ana/connections", 4}, {"/things/a/connecting/likes", 3},
		{"/users/*/likes", 6}, {"/users/*/likes?ql=" + url.QueryEscape("n = 2"), 3}, {"/groups/team/red/users/*/likes", 6}, {"/users/*/activities", 3},
		{"/groups/team/red/users", 3}, {"/roles/admin/users", 3}, {"/users/ana/groups", 1}, {"/users/ana/roles", 1}, {"/users/ana/devices", 2},
		{"/users/ana/activities", 1}, {"/users/ana/feed", 1}, {"/groups/team/red/feed", 0},
		{"/notifications", 3}, {"/receipts", 2}, {"/notifications/" + done + "/receipts", 2}, {"/receipts/*/notifications", 1}, {"/devices/ana0/receipts", 1}, {"/users/ana/notifications", 1},
		{"/notifications/" + waiting + "/queue", 6}, {"/notifications/" + waiting + "/queue?ql=" + url.QueryEscape("n = 1"), 3}, {"/notifications/" + one + "/queue", 1},
	} {
		for limit := 1; limit <= list.want+1; limit++ {
			all := r.walk(r.App+list.path, limit, ids)
			seen := map[string]bool{}
			for _, id := range all {
				seen[id] = true
			}
			if len(all) != list.want || len(seen) != list.want {
				t.Errorf("%s with limit %d: got %d distinct entities in %d results, want %d", list.path, limit, len(seen), len(all), list.want)
			}
		}
	}
	// A cursor is valid only for the query that produced it, even if the list spans several users.
	cursor := r.OK("GET", "/users/*/likes?limit=1", "").Cursor()
	r.Fails("GET", "/users/*/likes?limit=1&ql=n=1&cursor="+cursor, "", 400, "illegal_argument")
	r.Fails("GET", "/users/*/loves?limit=1&cursor="+cursor, "", 400, "illegal_argument")
}

// TestFullPagesOfManagement is like TestFullPages, for the lists of the management API.
func TestFullPagesOfManagement(t *testing.T) {
	r := newNotificationClient(t)
	a, err := r.Do("POST", "/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword))
	if err != nil || a.Status != 200 {
		t.Fatal(err, a.Body)
	}
	r.Token = fmt.Sprint(a.Fields["access_token"])
	for i := range 3 {
		body := fmt.Sprintf(`{"organization":"o%[1]d","username":"o%[1]d","email":"o%[1]d@example.test","password":"o-secret"}`, i)
		if a, err := r.Do("POST", "/management/orgs", "", body); err != nil || a.Status != 200 {
			t.Fatal(err, a.Body)
		}
	}
	organizations := func(a apitest.Response) (all []string) {
		list, _ := a.Fields["organizations"].([]any)
		for _, o := range list {
			all = append(all, fmt.Sprint(o.(map[string]any)["name"]))
		}
		return all
	}
	for path, entities := range map[string]func(apitest.Response) []string{"/management/orgs": organizations, "/management/orgs/acme/feed": ids} {
		want := r.walk(path, 1000, entities)
		for limit := 1; limit <= len(want); limit++ {
			if got := r.walk(path, limit, entities); strings.Join(got, " ") != strings.Join(want, " ") || len(got) == 0 {
				t.Errorf("%s with limit %d: got %v, want %v", path, limit, got, want)
			}
		}
	}
}
