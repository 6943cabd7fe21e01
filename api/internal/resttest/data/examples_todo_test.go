package resttest_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// todo is a test fixture for the application behind docs/examples/todo.html, in which users see
// their own items and shared items.
type todo struct {
	*testing.T
	*apitest.Server
}

func newTodo(t *testing.T, s *apitest.Server) *todo {
	w := &todo{t, s}
	org := strings.TrimSuffix(s.App, "/sandbox")
	w.want(200, w.page("POST", "/management/orgs"+org+"/apps", w.Admin, `{"name":"todo","access":"owner"}`))
	w.want(200, w.page("PUT", org+"/todo/todos/_settings", w.Admin, `{"rules":{"read":"owner = ${user} or shared = true","update":"owner = ${user}","delete":"owner = ${user}"}}`))
	return w
}

// page sends a cross-origin request as a browser does, starting with a CORS preflight.
func (w *todo) page(method, path, token, body string) apitest.Response {
	w.Helper()
	const origin = "http://pages.example"
	send, err := http.NewRequest("OPTIONS", w.URL+path, nil)
	if err != nil {
		w.Fatal(err)
	}
	send.Header.Set("Origin", origin)
	send.Header.Set("Access-Control-Request-Method", method)
	send.Header.Set("Access-Control-Request-Headers", "authorization,content-type")
	allowed, err := w.Send(send)
	if err != nil {
		w.Fatal(err)
	}
	headers := strings.ToLower(allowed.Header.Get("Access-Control-Allow-Headers"))
	if allowed.Status >= 300 || !strings.Contains(allowed.Header.Get("Access-Control-Allow-Methods"), method) || !strings.Contains(headers, "authorization") || !strings.Contains(headers, "content-type") {
		w.Fatalf("a page may not %s %s: %d %v", method, path, allowed.Status, allowed.Header)
	}
	req, err := http.NewRequest(method, w.URL+path, strings.NewReader(body))
	if err != nil {
		w.Fatal(err)
	}
	req.Header.Set("Origin", origin)
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	a, err := w.Send(req)
	if err != nil {
		w.Fatal(err)
	}
	if from := a.Header.Get("Access-Control-Allow-Origin"); from != origin && from != "*" {
		w.Errorf("%s %s: CORS would hide the response from the page: %q", method, path, from)
	}
	return a
}

func (w *todo) want(status int, a apitest.Response) apitest.Response {
	w.Helper()
	if a.Status != status {
		w.Fatalf("%d, want %d: %s", a.Status, status, a.Body)
	}
	return a
}

// register creates a user and returns the user's access token.
func (w *todo) register(name string) string {
	w.Helper()
	w.want(200, w.page("POST", "/acme/todo/users", "", `{"username":"`+name+`","password":"sunny-day-1"}`))
	a := w.want(200, w.page("POST", "/acme/todo/token", "", `{"grant_type":"password","username":"`+name+`","password":"sunny-day-1"}`))
	return fmt.Sprint(a.Fields["access_token"])
}

// visibleItems returns the text of each item that a user can see, in order.
func (w *todo) visibleItems(token string) string {
	w.Helper()
	var titles []string
	for _, e := range w.want(200, w.page("GET", "/acme/todo/todos?limit=100", token, "")).Entities() {
		titles = append(titles, fmt.Sprint(e["text"]))
	}
	return strings.Join(titles, " ")
}

// TestTodoPage sends the same requests as docs/examples/todo.html.
func TestTodoPage(t *testing.T) {
	t.Parallel()
	w := newTodo(t, apitest.Start(t))
	ana, bo := w.register("ana"), w.register("bo")
	add := func(token, text string, shared bool) string {
		t.Helper()
		return fmt.Sprint(w.want(200, w.page("POST", "/acme/todo/todos", token, fmt.Sprintf(`{"text":%q,"shared":%t}`, text, shared))).Entity()["uuid"])
	}
	milk, party := add(ana, "milk", false), add(ana, "party", true)
	add(bo, "bread", false)
	if a, b := w.visibleItems(ana), w.visibleItems(bo); a != "party milk" || b != "bread party" {
		t.Errorf("ana sees %q, bo %q", a, b)
	}
	w.want(404, w.page("PUT", "/acme/todo/todos/"+milk, bo, `{"done":true}`))
	w.want(401, w.page("PUT", "/acme/todo/todos/"+party, bo, `{"done":true}`))
	w.want(401, w.page("DELETE", "/acme/todo/todos/"+party, bo, ""))
	w.want(200, w.page("PUT", "/acme/todo/todos/"+party, ana, `{"done":true}`))
	w.want(200, w.page("DELETE", "/acme/todo/todos/"+milk, ana, ""))
	if got := w.visibleItems(ana); got != "party" {
		t.Errorf("ana sees %q", got)
	}
	w.want(401, w.page("GET", "/acme/todo/todos", "", ""))
}

// TestOwnerAccessIsSecureByDefault verifies that in a new application with access mode "owner", a
// user cannot read, modify or connect another user's entities, or modify shared data.
func TestOwnerAccessIsSecureByDefault(t *testing.T) {
	t.Parallel()
	s := apitest.Start(t)
	w := &todo{t, s}
	w.want(200, w.page("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"todo","access":"owner"}`))
	ana, bo := w.register("ana"), w.register("bo")
	made := func(path, token, body string) {
		t.Helper()
		w.want(200, w.page("POST", "/acme/todo"+path, token, body))
	}
	hers := "/notes/" + apitest.UUIDOf(t, w.page("POST", "/acme/todo/notes", ana, `{"name":"hers","text":"classified"}`))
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
			if a := w.page(r.method, "/acme/todo"+r.path, who.token, r.body); a.Status != 401 && a.Status != 404 || strings.Contains(a.Body, "classified") {
				t.Errorf("%s: %s %s: %d %s", who.name, r.method, r.path, a.Status, a.Body)
			}
		}
	}
	for _, list := range []string{"/notes", "/notes?ql=text%3D'classified'", "/notes;ql=*/likes"} {
		if a := w.page("GET", "/acme/todo"+list, bo, ""); strings.Contains(a.Body, "hers") || strings.Contains(a.Body, "classified\"") {
			t.Errorf("%s shows %s", list, a.Body)
		}
	}
	if hers := w.want(200, w.page("GET", "/acme/todo/notes/hers", ana, "")).Entity(); hers["text"] != "classified" {
		t.Errorf("unexpected note returned to its owner: %v", hers)
	}
}
