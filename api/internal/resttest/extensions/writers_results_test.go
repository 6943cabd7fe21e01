package extensions_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// describeResult returns the status, the changed entities and the errors of a bulk write. It takes
// the names from an earlier response.
func describeResult(a, earlier apitest.Result) string {
	text := fmt.Sprint(a.Status, a.Each("entities", "uuid"), a.Each("errors", "uuid"), a.Each("errors", "error"))
	for i, id := range earlier.Each("entities", "uuid") {
		text = strings.ReplaceAll(text, id, earlier.Str("entities", i, "name"))
	}
	return text
}

func TestWriteByQueryNamesEveryEntity(t *testing.T) {
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.AsAdmin("POST", "/parents", `{"name":"p"}`)
	for i, query := range []string{"?ql=order+by+name", "?ql=n=0+order+by+name"} {
		items := fmt.Sprintf("/t%ditems", i)
		all := s.AsAdmin("POST", items, `[{"name":"a","n":0},{"name":"b","n":0},{"name":"c","n":0,"locked":true},{"name":"d","n":0},{"name":"hidden","n":0}]`)
		s.AsAdmin("PUT", items+"/_settings", `{"schema":{"not":{"required":["locked","x"]}},
			"rules":{"read":"name != 'hidden'","update":"name != 'b'","delete":"name != 'b'"}}`)
		s.AsAdmin("PUT", items+"notes/_settings", `{"references":{"item":{"collection":"`+items[1:]+`","onDelete":"restrict"}}}`)
		s.AsAdmin("POST", items+"notes", apitest.Object{"item": all.Str("entities", 2, "uuid")})
		for _, name := range all.Each("entities", "name") {
			s.AsAdmin("POST", "/parents/p/has"+items+"/"+name, nil)
		}
		for _, tt := range []struct{ method, path, body, want string }{
			{"PUT", items, `{"y":1}`, "200 [a c d] [b] [unauthorized]"},
			{"PUT", items, `{"x":1}`, "400 [a] [b c d] [unauthorized illegal_argument aborted]"},
			{"PUT", "/parents/p/has" + items, `{"x":2}`, "400 [d] [a b c] [aborted aborted illegal_argument]"},
			{"DELETE", "/parents/p/has" + items, "", "200 [a b c d] [] []"},
			{"DELETE", items, "", "200 [a d] [b c] [unauthorized entity_referenced]"},
		} {
			call := resttest.ShopRequest(s.LeeToken, tt.method, tt.path+query, tt.body)
			call.Header = map[string]string{"Idempotency-Key": fmt.Sprintf("%x", tt.method+tt.path+tt.body)}
			if got := describeResult(s.Request(call), all); got != tt.want {
				t.Errorf("%s %s: got %s, want %s", tt.method, call.Path, got, tt.want)
			}
			withoutCodes := tt.want[:strings.LastIndex(tt.want, "[")]
			if got := describeResult(s.Request(call), all); !strings.HasPrefix(got, withoutCodes) {
				t.Errorf("retry of %s %s: got %s, want %s", tt.method, call.Path, got, withoutCodes)
			}
		}
	}
	if a := s.AsAdmin("DELETE", "/parents/p/has?ql=n=0&limit=1", nil); a.Get("more") != true {
		t.Errorf("the response does not report the remaining work: %s", a.Text)
	}
}

func TestClearDeletesAChainOrFails(t *testing.T) {
	s := resttest.ShopIn(apitest.NewWorld(t))
	for _, collection := range []string{"/comments", "/reports"} {
		s.AsAdmin("PUT", collection+"/_settings", `{"references":{"parent":{"collection":"comments","onDelete":"restrict"}}}`)
	}
	all := s.AsAdmin("POST", "/comments", `[{"name":"a"},{"name":"b"},{"name":"c"},{"name":"d"},{"name":"e"},{"name":"f"}]`)
	for child, parent := range map[string]int{"comments/b": 0, "comments/e": 1, "comments/c": 4, "comments/f": 2, "comments/d": 5, "reports/r": 1} {
		s.AsAdmin("PUT", "/"+child, apitest.Object{"parent": all.Str("entities", parent, "uuid")})
	}
	clearUntil := func(status string) (a apitest.Result) {
		job := s.AsAdmin("POST", "/comments/_clear", nil).Str("jobId")
		waittest.Until(t, "the job is "+status, func() bool {
			a = s.AsAdmin("GET", "/comments/_clear/"+job, nil)
			return a.Str("status") == status
		}, &a.Text)
		return a
	}
	if got := describeResult(clearUntil("FAILED"), all); got != "200 [] [a b] [entity_referenced entity_referenced]" {
		t.Errorf("got %s, want the reported comment and its parent", got)
	}
	s.AsAdmin("POST", "/reports/_clear", nil)
	clearUntil("COMPLETE")
	if a := s.AsAdmin("GET", "/comments", nil); a.Get("entities", 0) != nil {
		t.Errorf("comments remain: %s", a.Text)
	}
}

func newShopWithTeams(t *testing.T) *resttest.Shop {
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/config?allowDestructive=true", Token: s.AdminToken, Body: `{"version":1,"access":"owner","teams":{},"auth":{"signIn":{"pins":true}}}`})
	return s
}

func TestTeamLosesItsRolesAtTheTaskLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("schedules as many notifications as an application can have tasks")
	}
	s := newShopWithTeams(t)
	team := s.AsAdmin("POST", "/_teams", `{"name":"t"}`).Str("entities", 0, "uuid")
	role := s.AsAdmin("POST", "/groups/"+team+"/roles", `{"name":"editor"}`).Str("entities", 0, "uuid")
	s.AsAdmin("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	notify := func(n, padding int) apitest.Result {
		one := `,{"payloads":{"fake":"x"},"deliver":4000000000000,"padding":"` + strings.Repeat("-", padding) + `"}`
		return s.Request(resttest.ShopRequest(s.AdminToken, "POST", "/notifications", "["+strings.Repeat(one, n)[1:]+"]"))
	}
	for range 10 {
		notify(988, 0)
	}
	if a := notify(300, 4000); a.Status != 429 || len(a.Each("entities", "uuid")) != 100 || a.Get("errors", 0, "index") != 100.0 {
		t.Errorf("an array that needs several commands must name the stored notifications: %.500s", a.Text)
	}
	for range 20 {
		notify(1, 0)
	}
	s.AsAdmin("DELETE", "/_teams/"+team, nil)
	waittest.Until(t, "the role is deleted", func() bool {
		return s.Request(resttest.ShopRequest(s.AdminToken, "GET", "/roles/"+role, nil)).Status == 404
	})
}

func TestNotificationsBeyondTheWorkLimitAreStoredOnce(t *testing.T) {
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.AsAdmin("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	ids := make([]int, 1000)
	for i := range ids {
		ids[i] = i
	}
	one := apitest.Object{"payloads": apitest.Object{"fake": "x"}, "deliver": 4e12, "ids": ids}
	call := resttest.ShopRequest(s.AdminToken, "POST", "/notifications", slices.Repeat([]any{one}, 150))
	call.Header = map[string]string{"Idempotency-Key": "large-array"}
	first, second := s.OK(call).Each("entities", "uuid"), s.OK(call).Each("entities", "uuid")
	if len(first) != 150 || !slices.Equal(first, second) {
		t.Errorf("want the same 150 notifications twice, got %v and %v", first, second)
	}
}

func TestStrictWriteHonorsOrRejectsEachProperty(t *testing.T) {
	s := newShopWithTeams(t)
	s.AsAdmin("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	rejects := func(call apitest.Call, member string) {
		t.Helper()
		if a := s.Request(call); a.Status != 400 || !strings.Contains(a.Str("error_description"), strings.Split(member, `"`)[1]) {
			t.Errorf("%s %s with %s: %s", call.Method, call.Path, member, a.Text)
		}
	}
	strict := func(method, path, members string) apitest.Call {
		return resttest.ShopRequest(s.AdminToken, method, path+"?strict=true", "{"+members+"}")
	}
	const system = `"type":"t" "type":false "uuid":"10000000-0000-4000-8000-000000000001" "created":-5 "modified":5 "metadata":{"a":1} "file-metadata":{"a":1} `
	for _, tt := range []struct{ collection, valid, never, onlyNew string }{
		{"/items", `"name":"a","connection":1`, "", `"connection":2 "membership":1 "membership":false`},
		{"/users", `"username":"u"`, `"oldpassword":"a" "newpassword":"b" "credentials":{} "password":[1] "proven":"yes"`, `"password":"another" "password":"" "pin":null "pin":""`},
		{"/groups", `"path":"g"`, "", ""},
		{"/_teams", `"name":"t"`, "", ""},
		{"/roles", `"name":"R"`, `"group":"g" "rolename":"other"`, `"name":"other" "title":null`},
		{"/devices", `"name":"d"`, "", ""},
		{"/assets", `"path":"/a","owner":"10000000-0000-4000-8000-000000000001"`, "", ""},
		{"/activities", `"verb":"post","actor":{"displayName":"A"},"content":"a"`, "", `"content":"b" "verb":null`},
		{"/events", `"timestamp":0,"message":"a"`, "", `"message":"b"`},
		{"/notifiers", `"name":"n","provider":"noop"`, "", ""},
		{"/notifications", `"payloads":{"fake":"x"},"deliver":4000000000000`, `"state":"FINISHED" "priority":"urgent"`, `"debug":true,"restart":true`},
	} {
		for member := range strings.FieldsSeq(system + tt.never) {
			rejects(strict("POST", tt.collection, tt.valid+","+member), member)
		}
		path := tt.collection + "/" + s.OK(strict("POST", tt.collection, tt.valid)).Str("entities", 0, "uuid")
		for member := range strings.FieldsSeq(system + tt.never + " " + tt.onlyNew) {
			rejects(strict("PUT", path, member), member)
		}
		fetched := s.AsAdmin("GET", path, nil).Get("entities", 0)
		for range 2 { // The second write has an outdated copy.
			s.AsAdmin("PUT", path+"?strict=true", fetched)
		}
	}
	for _, call := range []apitest.Call{
		formWithFile(strict("PUT", "/items/a", `"type":"t"`), "image/png"),
		strict("POST", "/_batch", `"operations":[{"method":"PUT","path":"/items/a","body":{"type":"t"}}]`),
		strict("PUT", "/items;ql=name='a'", `"type":"t"`), strict("PUT", "/items/new", `"type":"t"`), strict("POST", "/items/a/has/items", `"type":"t"`),
		strict("POST", "/items/a", `"type":"t"`), strict("DELETE", "/items/a", `"type":"t"`), strict("POST", "/items/a/has/devices/d", `"type":"t"`),
	} {
		rejects(call, `"type"`)
	}
	for command, valid := range map[string]string{
		"password": `"newpassword":"another long password"`, "setpin": `"pin":"1234"`, "deactivate": `"password":""`,
		"permissions": `"permission":"get:/a"`, "rolenames": `"name":"R"`,
	} {
		rejects(strict("POST", "/users/u/"+command, valid+`,"city":"Lugo"`), `"city"`)
		s.OK(strict("POST", "/users/u/"+command, valid))
	}
	copied := s.AsAdmin("GET", "/users/u", nil).Get("entities", 0).(map[string]any)
	s.AsAdmin("POST", "/archives?strict=true", copied)
	copied["username"] = "w"
	rejects(resttest.ShopRequest(s.AdminToken, "POST", "/users?strict=true", copied), `"activated"`)
	copied["type"], copied["modified"] = "t", 1
	rejects(resttest.ShopRequest(s.AdminToken, "PUT", "/users/u?strict=true", copied), `"type"`)
	rejects(strict("PUT", "/items/new", `"name":"other"`), `"name"`)
	rejects(strict("PUT", "/items/a", `"created":5`), `"created"`)
	rejects(strict("POST", "/users", `"username":"v","activated":false`), `"activated"`)
	if a := s.OK(strict("PUT", "/items/a", `"timestamp":-1`)); a.Get("entities", 0, "timestamp") != -1.0 {
		t.Errorf("the timestamp was replaced: %s", a.Text)
	}

	me := s.OK(resttest.ShopRequest(s.LeeToken, "GET", "/users/me", nil)).Get("entities", 0)
	s.OK(resttest.ShopRequest(s.LeeToken, "PUT", "/users/me?strict=true", me))
	rejects(resttest.ShopRequest(s.LeeToken, "PUT", "/users/me?strict=true", `{"confirmed":true}`), `"confirmed"`)
	// The correct guess of a value that the caller cannot read is rejected like any other.
	s.AsAdmin("DELETE", "/roles/default", nil)
	s.AsAdmin("PUT", "/items/_settings", `{"rules":{"read":"true","update":"true"}}`)
	s.AsAdmin("POST", "/users/lee/permissions", `{"permission":"put:/items/*"}`)
	item := s.AsAdmin("GET", "/items/a", nil).Str("entities", 0, "uuid")
	rejects(resttest.ShopRequest(s.LeeToken, "PUT", "/items/"+item+"?strict=true", `{"connection":1}`), `"connection"`)
}
