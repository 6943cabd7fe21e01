package resttest

import (
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// Todo is a test fixture for the application behind examples/todo.html, in which users see
// their own items and shared items.
type Todo struct {
	*testing.T
	*apitest.Server
}

// NewTodo creates the application "todo" in the organization of s.
func NewTodo(t *testing.T, s *apitest.Server) *Todo {
	w := &Todo{t, s}
	org := strings.TrimSuffix(s.App, "/sandbox")
	w.Want(200, w.Page("POST", "/management/orgs"+org+"/apps", w.Admin, `{"name":"todo","access":"owner"}`))
	w.Want(200, w.Page("PUT", org+"/todo/todos/_settings", w.Admin, `{"rules":{"read":"owner = ${user} or shared = true","update":"owner = ${user}","delete":"owner = ${user}"}}`))
	return w
}

// Page sends a cross-origin request as a browser does, starting with a CORS preflight.
func (w *Todo) Page(method, path, token, body string) apitest.Response {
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
	allowsMethod := strings.Contains(allowed.Header.Get("Access-Control-Allow-Methods"), method)
	allowsHeaders := strings.Contains(headers, "authorization") && strings.Contains(headers, "content-type")
	if allowed.Status >= 300 || !allowsMethod || !allowsHeaders {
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

// Want returns a. It fails the test unless a has the given status.
func (w *Todo) Want(status int, a apitest.Response) apitest.Response {
	w.Helper()
	if a.Status != status {
		w.Fatalf("%d, want %d: %s", a.Status, status, a.Body)
	}
	return a
}
