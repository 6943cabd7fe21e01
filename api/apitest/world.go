package apitest

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/server"
)

// World is a test server with two organizations, for testing isolation between tenants.
type World struct {
	*Server
	T     *testing.T
	Log   *LogBuffer
	Super string // access token of the superuser
	Acme  Org
	Other Org
}

// Org is a test organization. Each one has an owner, a sandbox application and an application named
// "shop". The owner's username is the organization's name followed by "owner". The shop application
// has a user "lee" with the password "pw4lee", or with [Password] if that one is too short for it.
type Org struct {
	Name, ID     string
	OwnerID      string
	Owner        string // access token of the owner
	Client       string // client credentials of the organization, as id:secret
	ClientToken  string
	AppID        string
	App          string // client credentials of the application, as id:secret
	AppToken     string
	UserID, User string // UUID and access token of the application user
}

// Password is the password of every organization owner.
const Password = "s3same-open"

// OK sends a request and fails the test unless the response status is 200.
func (w *World) OK(c Call) Result {
	w.T.Helper()
	a := w.Request(c)
	if a.Status != 200 {
		w.T.Fatalf("%s %s: %d %s", c.Method, c.Path, a.Status, a.Text)
	}
	return a
}

// Rejected sends a request and checks that it fails as expected. The want argument is a status and
// an error code, such as "401 unauthorized".
func (w *World) Rejected(want string, c Call) Result {
	w.T.Helper()
	a := w.Request(c)
	if a.Error() != want {
		w.T.Errorf("%s %s: got %s, want %s\n%s", c.Method, c.Path, a.Error(), want, a.Text)
	}
	return a
}

// Object is a JSON object, typically a request body.
type Object = map[string]any

// NewOrg creates an organization as described at [Org].
func (w *World) NewOrg(name string) Org {
	w.T.Helper()
	o := Org{Name: name}
	created := w.OK(Call{Method: "POST", Path: "/management/orgs", Body: Object{
		"organization": name, "username": name + "owner", "name": "Dana <Roe>", "email": name + "@example.org", "password": Password, "company": "Acme",
	}})
	o.ID, o.OwnerID = created.Str("data", "organization", "uuid"), created.Str("data", "owner", "uuid")
	o.Owner = w.Login(name+"owner", Password)
	credentials := func(path string) string {
		a := w.OK(Call{Path: path, Token: o.Owner})
		return a.Str("credentials", "client_id") + ":" + a.Str("credentials", "client_secret")
	}
	o.Client = credentials("/management/orgs/" + name + "/credentials")
	o.AppID = w.OK(Call{Method: "POST", Path: "/management/orgs/" + name + "/apps", Token: o.Owner, Body: Object{"name": "shop"}}).
		Str("entities", 0, "uuid")
	o.App = credentials("/" + name + "/shop/credentials")
	o.ClientToken = w.TokenOf("/management/token", o.Client)
	o.AppToken = w.TokenOf("/"+name+"/shop/token", o.App)
	o.UserID, o.User = w.signUpLee(name + "/shop")
	return o
}

// signUpLee creates the user of an [Org], and returns the user's UUID and access token.
func (w *World) signUpLee(app string) (id, token string) {
	w.T.Helper()
	signUp := func(pw string) Call {
		return Call{Method: "POST", Path: "/" + app + "/users", Body: Object{"username": "lee", "name": "Lee", "email": "lee@example.org", "password": pw}}
	}
	pw := "pw4lee"
	created := w.Request(signUp(pw))
	if created.Status != 200 {
		pw = Password
		created = w.OK(signUp(pw))
	}
	return created.Str("entities", 0, "uuid"), w.UserToken(app, "lee", pw)
}

// Login signs in an administrator and returns the access token.
func (w *World) Login(username, pw string) string {
	w.T.Helper()
	return w.OK(Call{Method: "POST", Path: "/management/token", Body: Object{"grant_type": "password", "username": username, "password": pw}}).
		Str("access_token")
}

// UserToken signs in an application user and returns the access token.
func (w *World) UserToken(app, username, pw string) string {
	w.T.Helper()
	return w.OK(Call{Method: "POST", Path: "/" + app + "/token", Body: Object{"grant_type": "password", "username": username, "password": pw}}).
		Str("access_token")
}

// TokenOf exchanges client credentials, given as id:secret, for an access token.
func (w *World) TokenOf(path, client string) string {
	w.T.Helper()
	id, secret, _ := strings.Cut(client, ":")
	return w.OK(Call{Method: "POST", Path: path, Body: Object{"grant_type": "client_credentials", "client_id": id, "client_secret": secret}}).
		Str("access_token")
}

// NewWorld starts a server with two organizations. The server is closed when the test ends.
func NewWorld(t *testing.T) *World {
	t.Helper()
	return NewWorldWith(t, Options{})
}

// NewWorldWith is like [NewWorld] but accepts options.
func NewWorldWith(t *testing.T, opts Options) *World {
	t.Helper()
	opts.inMemory = true
	return NewWorldAt(t, t.TempDir(), opts)
}

// NewWorldAt is like [NewWorldWith] but stores the data in dir.
func NewWorldAt(t *testing.T, dir string, opts Options) *World {
	t.Helper()
	return NewEmptyWorldWith(t, dir, opts).createOrganizations()
}

// NewClusterWorld is like [NewWorld] but starts three nodes and distributes requests across them in
// round-robin order.
func NewClusterWorld(t *testing.T) *World {
	t.Helper()
	c := StartCluster(t, func(c *server.Config) { c.Functions.Organizations = []string{"*"} })
	w := &World{T: t, Log: new(LogBuffer)}
	var err error
	if w.Server, err = c.NewOrganization(); err != nil {
		t.Fatal(err)
	}
	return w.createOrganizations()
}

// createOrganizations signs in the superuser and creates the two test organizations.
func (w *World) createOrganizations() *World {
	w.T.Helper()
	w.Super = w.Login(SuperuserName, SuperuserPassword)
	w.Acme, w.Other = w.NewOrg("acme"), w.NewOrg("other")
	return w
}

// NewEmptyWorld starts a server without organizations. The server is closed when the test ends. If
// the test fails, the errors in the server's log are copied to the test log.
func NewEmptyWorld(t *testing.T, dir string, configure func(*accounts.Config)) *World {
	t.Helper()
	return NewEmptyWorldWith(t, dir, Options{Config: func(c *server.Config) {
		if configure != nil {
			configure(&c.Accounts)
		}
	}})
}

// NewEmptyWorldWith is like [NewEmptyWorld] but accepts options. It overrides opts.Log and
// opts.Empty.
func NewEmptyWorldWith(t *testing.T, dir string, opts Options) *World {
	t.Helper()
	w := &World{T: t, Log: new(LogBuffer)}
	opts.Log, opts.Empty = w.Log, true
	s, err := OpenWith(dir, opts)
	if err != nil {
		t.Fatal(err)
	}
	w.Server = s
	Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Errorf("close server: %v", err)
		}
		for line := range strings.Lines(w.Log.String()) {
			if t.Failed() && strings.Contains(line, "level=ERROR") {
				t.Log(strings.TrimSpace(line))
			}
		}
	})
	return w
}

// LogBuffer collects a server's log output. It is safe for concurrent use.
type LogBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

// Write appends b to the buffer.
func (l *LogBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

// String returns everything logged so far.
func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// Call describes an HTTP request. Method defaults to GET. A Body that is not a string is encoded as
// JSON.
type Call struct {
	Method, Path string
	Token        string // bearer token
	Basic        string // Basic authentication credentials, as name:secret
	Type         string // content type; defaults to application/json if there is a body
	Body         any
	Header       map[string]string
}

// Result is the response to a [Call].
type Result struct {
	Status int
	Header http.Header
	Text   string
	JSON   map[string]any // decoded body; nil if the body is not a JSON object
}

// Request sends c and returns the response regardless of its status. The test fails if no valid
// response is received.
func (w *World) Request(c Call) Result {
	w.T.Helper()
	a, err := w.Try(c)
	if err != nil {
		w.T.Fatalf("%s %s: %v", c.Method, c.Path, err)
	}
	return a
}

// Try is like [World.Request] but returns an error instead of failing the test, so it can be called
// from any goroutine.
func (w *World) Try(c Call) (a Result, err error) {
	if c.Method == "" {
		c.Method = http.MethodGet
	}
	var body io.Reader
	switch b := c.Body.(type) {
	case nil:
	case string:
		body = strings.NewReader(b)
	default:
		text, err := json.Marshal(b)
		if err != nil {
			return a, err
		}
		body = bytes.NewReader(text)
	}
	req, err := http.NewRequest(c.Method, w.URL+c.Path, body)
	if err != nil {
		return a, err
	}
	if c.Type == "" && body != nil {
		c.Type = "application/json"
	}
	if c.Type != "" {
		req.Header.Set("Content-Type", c.Type)
	}
	if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	if c.Basic != "" {
		req.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(c.Basic)))
	}
	for k, v := range c.Header {
		req.Header.Set(k, v)
	}
	got, err := w.Send(req)
	a = Result{Status: got.Status, Header: got.Header, Text: got.Body}
	a.JSON, _ = numbersToFloats(got.Fields).(map[string]any)
	return a, err
}

// numbersToFloats converts the numbers in a decoded JSON value to float64, in place.
func numbersToFloats(v any) any {
	switch v := v.(type) {
	case json.Number:
		f, _ := v.Float64() // A number that is out of range becomes infinite.
		return f
	case map[string]any:
		for name, member := range v {
			v[name] = numbersToFloats(member)
		}
	case []any:
		for i, element := range v {
			v[i] = numbersToFloats(element)
		}
	}
	return v
}

// Form returns a URL-encoded form body. The arguments are alternating names and values.
func Form(pairs ...string) string {
	v := url.Values{}
	for i := 0; i+1 < len(pairs); i += 2 {
		v.Add(pairs[i], pairs[i+1])
	}
	return v.Encode()
}

// Get returns the value at a path in the JSON body, for example Get("entities", 0, "uuid"). It
// returns nil if the path does not exist.
func (a Result) Get(path ...any) any {
	var v any = a.JSON
	for _, step := range path {
		switch s := step.(type) {
		case string:
			m, _ := v.(map[string]any)
			v = m[s]
		case int:
			l, _ := v.([]any)
			if s >= len(l) {
				return nil
			}
			v = l[s]
		}
	}
	return v
}

// Str is like [Result.Get] but returns a string. It returns "" if the value is not a string.
func (a Result) Str(path ...any) string {
	s, _ := a.Get(path...).(string)
	return s
}

// Error returns the status and error code, such as "401 unauthorized". If the response has no error
// code, it returns only the status, such as "200".
func (a Result) Error() string {
	if code := a.Str("error"); code != "" {
		return fmt.Sprintf("%d %s", a.Status, code)
	}
	return fmt.Sprint(a.Status)
}

// Each returns the value of the given string field for each element of a top-level array in the
// response, such as "entities" or "data".
func (a Result) Each(list, member string) []string {
	var all []string
	elements, _ := a.Get(list).([]any)
	for i := range elements {
		all = append(all, a.Str(list, i, member))
	}
	return all
}

// Usable fails the test unless a GET request for path succeeds with token.
func (w *World) Usable(token, path string) {
	w.T.Helper()
	_ = w.OK(Call{Path: path, Token: token})
}

// ClientID returns the ID from client credentials of the form id:secret.
func ClientID(client string) string { id, _, _ := strings.Cut(client, ":"); return id }

// ClientSecret returns the secret from client credentials of the form id:secret.
func ClientSecret(client string) string { _, secret, _ := strings.Cut(client, ":"); return secret }
