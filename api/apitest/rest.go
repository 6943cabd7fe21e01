package apitest

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// Rest is a test client for the REST API of one application, by default the server's sandbox.
type Rest struct {
	*testing.T
	*Server
	Token string
}

// NewRest marks the test as parallel, starts a new server and returns a client for its sandbox.
func NewRest(t *testing.T) *Rest {
	t.Parallel()
	return &Rest{T: t, Server: Start(t)}
}

// NewPrivateApp starts a server and creates an application with the default permissions for guests
// and users. It returns a guest client and an administrator client for that application.
func NewPrivateApp(t *testing.T) (guest, admin *Rest) {
	r := NewRest(t)
	if a, err := r.Do("POST", "/management/orgs/acme/apps", r.Admin, `{"name":"shop"}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	r.App = "/acme/shop"
	return r, r.As(r.Admin)
}

// As returns a copy of r that authenticates with token.
func (r *Rest) As(token string) *Rest { return &Rest{T: r.T, Server: r.Server, Token: token} }

// Request sends a request to a path relative to the application, and returns the response
// regardless of its status.
func (r *Rest) Request(method, path, body string) Response {
	r.Helper()
	a, err := r.Do(method, r.App+path, r.Token, body)
	if err != nil {
		r.Fatal(err)
	}
	return a
}

// OK sends a request and fails the test unless the request succeeds.
func (r *Rest) OK(method, path, body string) Response {
	r.Helper()
	a := r.Request(method, path, body)
	if a.Status != 200 || a.Code() != "" {
		r.Fatalf("%s %s %s: %d %s", method, path, body, a.Status, a.Body)
	}
	if a.Fields["action"] != strings.ToLower(method) {
		r.Errorf("%s %s: unexpected action %v", method, path, a.Fields["action"])
	}
	return a
}

// Fails sends a request and checks that it is rejected with the given status and error code.
func (r *Rest) Fails(method, path, body string, status int, code string) Response {
	r.Helper()
	a := r.Request(method, path, body)
	if a.Status != status || a.Code() != code {
		r.Errorf("%s %s %.80s: got %d %s, want %d %s; response: %.300s", method, path, body, a.Status, a.Code(), status, code, a.Body)
	}
	for _, field := range []string{"timestamp", "duration", "exception", "error_description"} {
		if _, ok := a.Fields[field]; !ok && a.Status >= 400 {
			r.Errorf("%s %s: field %s is missing from %s", method, path, field, a.Body)
		}
	}
	return a
}

// Exchange sends a request with custom headers, given as alternating names and values. The path is
// relative to the server's root.
func (r *Rest) Exchange(method, path, body string, headers ...string) (status int, header http.Header, text string) {
	r.Helper()
	var content io.Reader
	if body != "" {
		content = strings.NewReader(body)
	}
	req, err := http.NewRequest(method, r.URL+path, content)
	if err != nil {
		r.Fatal(err)
	}
	for i := 0; i+1 < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	a, err := r.Send(req)
	if err != nil {
		r.Fatal(err)
	}
	return a.Status, a.Header, a.Body
}

// Login signs in an application user and returns the access token, or "" if sign-in is rejected.
func (r *Rest) Login(app, user, password string) string {
	r.Helper()
	a, err := r.Do("POST", app+"/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, user, password))
	if err != nil {
		r.Fatal(err)
	}
	token, _ := a.Fields["access_token"].(string)
	return token
}

// Query runs the query ql against path and returns up to 100 results.
func (r *Rest) Query(path, ql string) Response {
	r.Helper()
	return r.OK("GET", path+"?limit=100&ql="+url.QueryEscape(ql), "")
}

// Await polls the job at path until it has the given status.
func (r *Rest) Await(path, status string) (a Response) {
	r.Helper()
	waittest.Until(r, path+" has the status "+status, func() bool {
		a = r.Request("GET", path, "")
		return a.Fields["status"] == status
	}, &a)
	return a
}

// WantProps reports a test error if the properties of e, as formatted by [Props], differ from want.
func (r *Rest) WantProps(e map[string]any, want string) {
	r.Helper()
	if got := Props(e); got != want {
		r.Errorf("got properties %s, want %s", got, want)
	}
}

// Props returns an entity's properties as JSON, excluding system properties.
func Props(e map[string]any) string {
	rest := map[string]any{}
	for k, v := range e {
		switch {
		case k == "uuid", k == "type", k == "created", k == "modified", k == "metadata", strings.HasSuffix(k, ".notifier.registration"):
		default:
			rest[k] = v
		}
	}
	text, err := json.Marshal(rest)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

var version = regexp.MustCompile(`,"etag":"[0-9a-z]+\.[0-9a-z]+"`)

// Unversioned returns the body with the entity ETags removed, because they differ between runs.
func (a Response) Unversioned() string { return version.ReplaceAllString(a.Body, "") }

// Metadata formats an entity's metadata as a string, excluding the ETag.
func Metadata(e map[string]any) string {
	all, _ := e["metadata"].(map[string]any)
	rest := maps.Clone(all)
	delete(rest, "etag")
	return fmt.Sprint(rest)
}

// Names returns the names of the entities in a response, separated by spaces.
func Names(a Response) string {
	var list []string
	for _, e := range a.Entities() {
		list = append(list, fmt.Sprint(e["name"]))
	}
	return strings.Join(list, " ")
}

// Number converts a decoded JSON value to an integer. It returns -1 if v is not an integer.
func Number(v any) int64 {
	n, ok := v.(json.Number)
	if !ok {
		return -1
	}
	i, err := n.Int64()
	if err != nil {
		return -1
	}
	return i
}

// Field returns the given property of each entity in a response, separated by spaces.
func Field(a Response, property string) string {
	var list []string
	for _, e := range a.Entities() {
		list = append(list, fmt.Sprint(e[property]))
	}
	return strings.Join(list, " ")
}

// UUIDOf returns the UUID of the entity in a response. The test fails unless there is exactly one
// entity.
func UUIDOf(t *testing.T, a Response) string {
	t.Helper()
	var body struct {
		Entities []struct{ UUID string } `json:"entities"`
	}
	if err := json.Unmarshal([]byte(a.Body), &body); err != nil || len(body.Entities) != 1 {
		t.Fatalf("got %d entities, want 1 (error: %v): %s", len(body.Entities), err, a.Body)
	}
	return body.Entities[0].UUID
}
