package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// registerTodoUser creates a user and returns the user's access token.
func registerTodoUser(w *resttest.Todo, name string) string {
	w.Helper()
	w.Want(200, w.Page("POST", "/acme/todo/users", "", `{"username":"`+name+`","password":"sunny-day-1"}`))
	a := w.Want(200, w.Page("POST", "/acme/todo/token", "", `{"grant_type":"password","username":"`+name+`","password":"sunny-day-1"}`))
	return fmt.Sprint(a.Fields["access_token"])
}

// visibleItems returns the text of each item that a user can see, in order.
func visibleItems(w *resttest.Todo, token string) string {
	w.Helper()
	var titles []string
	for _, e := range w.Want(200, w.Page("GET", "/acme/todo/todos?limit=100", token, "")).Entities() {
		titles = append(titles, fmt.Sprint(e["text"]))
	}
	return strings.Join(titles, " ")
}

// TestTodoPage sends the same requests as examples/todo.html.
func TestTodoPage(t *testing.T) {
	t.Parallel()
	w := resttest.NewTodo(t, apitest.Start(t))
	ana, bo := registerTodoUser(w, "ana"), registerTodoUser(w, "bo")
	add := func(token, text string, shared bool) string {
		t.Helper()
		return fmt.Sprint(w.Want(200, w.Page("POST", "/acme/todo/todos", token, fmt.Sprintf(`{"text":%q,"shared":%t}`, text, shared))).Entity()["uuid"])
	}
	milk, party := add(ana, "milk", false), add(ana, "party", true)
	add(bo, "bread", false)
	if a, b := visibleItems(w, ana), visibleItems(w, bo); a != "party milk" || b != "bread party" {
		t.Errorf("ana sees %q, bo %q", a, b)
	}
	w.Want(404, w.Page("PUT", "/acme/todo/todos/"+milk, bo, `{"done":true}`))
	w.Want(401, w.Page("PUT", "/acme/todo/todos/"+party, bo, `{"done":true}`))
	w.Want(401, w.Page("DELETE", "/acme/todo/todos/"+party, bo, ""))
	w.Want(200, w.Page("PUT", "/acme/todo/todos/"+party, ana, `{"done":true}`))
	w.Want(200, w.Page("DELETE", "/acme/todo/todos/"+milk, ana, ""))
	if got := visibleItems(w, ana); got != "party" {
		t.Errorf("ana sees %q", got)
	}
	w.Want(401, w.Page("GET", "/acme/todo/todos", "", ""))
}

// TestOwnerAccessIsSecureByDefault verifies that in a new application with access mode "owner", a
// user cannot read, modify or connect another user's entities, or modify shared data.
func TestOwnerAccessIsSecureByDefault(t *testing.T) {
	t.Parallel()
	s := apitest.Start(t)
	w := &resttest.Todo{T: t, Server: s}
	w.Want(200, w.Page("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"todo","access":"owner"}`))
	ana, bo := registerTodoUser(w, "ana"), registerTodoUser(w, "bo")
	made := func(path, token, body string) {
		t.Helper()
		w.Want(200, w.Page("POST", "/acme/todo"+path, token, body))
	}
	hers := "/notes/" + apitest.UUIDOf(t, w.Page("POST", "/acme/todo/notes", ana, `{"name":"hers","text":"classified"}`))
	made("/notes", bo, `{"name":"his"}`)
	made("/users/me/devices", ana, `{"name":"phone"}`)
	made("/groups", w.Admin, `{"path":"staff"}`)
	for _, who := range []struct{ name, token string }{{"bo", bo}, {"a guest", ""}} {
		for _, r := range []struct{ method, path, body string }{
			{"GET", "/notes/hers", ""}, {"DELETE", "/notes/hers", ""}, {"GET", hers, ""}, {"PUT", hers, `{"text":"x"}`}, {"DELETE", hers, ""}, {"PUT", hers, `{"owner":"x"}`},
			{"POST", hers + "/likes/notes/his", ""}, {"POST", "/notes/his/likes" + hers, ""}, {"POST", "/users/me/likes" + hers, ""}, {"GET", hers + "/likes", ""},
			{"GET", "/users", ""}, {"GET", "/users/ana", ""}, {"PUT", "/users/ana", `{"name":"x"}`}, {"DELETE", "/users/ana", ""}, {"GET", "/users/ana/devices", ""}, {"GET", "/devices", ""}, {"GET", "/devices/phone", ""},
			{"POST", "/users/me/permissions", `{"permission":"get:/**"}`}, {"POST", "/users/me/roles/admin", ""}, {"POST", "/users/me/groups/staff", ""}, {"POST", "/users/me/following/users/ana", ""},
			{"GET", "/roles", ""}, {"POST", "/roles", `{"name":"x"}`}, {"POST", "/roles/guest/permissions", `{"permission":"get:/**"}`}, {"DELETE", "/roles/default", ""},
			{"POST", "/groups", `{"path":"x"}`}, {"POST", "/groups/staff/users/bo", ""}, {"PUT", "/groups/staff", `{"title":"x"}`},
			{"POST", "/notifiers", `{"name":"x","provider":"noop"}`}, {"GET", "/notifiers", ""}, {"POST", "/notifications", `{"payloads":{"x":"y"}}`},
			{"PUT", "", `{"color":"red"}`}, {"GET", "", ""}, {"PUT", "/notes/_settings", `{"rules":null}`}, {"GET", "/credentials", ""}, {"POST", "/resetroles", ""},
		} {
			if a := w.Page(r.method, "/acme/todo"+r.path, who.token, r.body); a.Status != 401 && a.Status != 404 || strings.Contains(a.Body, "classified") {
				t.Errorf("%s: %s %s: %d %s", who.name, r.method, r.path, a.Status, a.Body)
			}
		}
	}
	for _, list := range []string{"/notes", "/notes?ql=text%3D'classified'", "/notes;ql=*/likes"} {
		if a := w.Page("GET", "/acme/todo"+list, bo, ""); strings.Contains(a.Body, "hers") || strings.Contains(a.Body, "classified\"") {
			t.Errorf("%s shows %s", list, a.Body)
		}
	}
	if hers := w.Want(200, w.Page("GET", "/acme/todo/notes/hers", ana, "")).Entity(); hers["text"] != "classified" {
		t.Errorf("unexpected note returned to its owner: %v", hers)
	}
}
