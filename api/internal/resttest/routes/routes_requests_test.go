package routes_test

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// exampleRequest is a request without credentials.
type exampleRequest struct {
	method, path, query, body string
	contentType               string // empty means JSON
	contentEncoding, cookie   string
	chunked, tokenInForm      bool
	header                    map[string]string // required headers
	uncompressedBytes         int               // size of the body before encodeGzip, or 0
	inflatedField             string            // declared field that holds an attack, if any
}

// routeTest runs the example of one route.
type routeTest struct {
	*fixture
	example   routeExample
	request   exampleRequest // valid for the current fixture
	opts      apitest.Options
	inSandbox bool // whether {app} is the sandbox
	used      bool // whether a request may have changed the current fixture
}

// forEachRoute runs a subtest for each of the routes. It starts a server for each group of routes,
// because fixtures are never deleted.
func forEachRoute(t *testing.T, routes []*route.Entry, opts apitest.Options, test func(*routeTest)) {
	for group := range slices.Chunk(routes, testscale.Pick(64, 8)) {
		t.Run("group", func(t *testing.T) {
			shared := sync.OnceValue(func() *exampleServer { return startExampleServer(t, opts) })
			for _, e := range group {
				t.Run(strings.ReplaceAll(routeName(e), "/", " "), func(t *testing.T) {
					rt := &routeTest{fixture: &fixture{t: t, entry: e}, example: exampleOf(e), opts: opts, used: true}
					if rt.example.config == nil {
						rt.exampleServer = shared()
					}
					test(rt)
				})
			}
		})
	}
}

// allRoutes returns the route table. The routes that concern the whole server come first, because
// their cost grows with the number of fixtures.
func allRoutes(t *testing.T) []*route.Entry {
	key := func(e *route.Entry) string {
		return fmt.Sprintln(strings.Contains(e.Path, "{org}") || strings.Contains(e.Path, "{user}"), e.Path, e.Method)
	}
	routes := apitest.StartWith(t, apitest.Options{Empty: true, Direct: true}).Routes()
	slices.SortFunc(routes, func(a, b *route.Entry) int { return strings.Compare(key(a), key(b)) })
	return routes
}

func (rt *routeTest) readsOnly() bool {
	return rt.entry.Method == "GET" && !rt.entry.Flags.Has(route.ActsOnGet)
}

// prepare ensures that the example can succeed, by replacing the fixture if it has been used.
func (rt *routeTest) prepare() {
	if !rt.used {
		return
	}
	if x := rt.example; x.config != nil && (rt.exampleServer == nil || x.changesServer) {
		rt.exampleServer = startExampleServer(rt.t, apitest.Options{Direct: true, Config: func(c *server.Config) {
			if x.config(rt.t, c); rt.opts.Config != nil {
				rt.opts.Config(c)
			}
		}})
	}
	switch path := rt.entry.Path; {
	case rt.inSandbox:
		rt.org, rt.app = fixtureValues{}, fixtureValues{"app": "sandbox"}
	case rt.readsOnly() && rt.example.before == nil && rt.example.after == nil:
		rt.org, rt.app = rt.sharedOrg, rt.sharedApp
	case strings.Contains(path, "{app}") || strings.Contains(path, "{application}"):
		rt.org, rt.app = rt.sharedOrg, fixtureValues{}
	case !strings.HasPrefix(path, "/management/") && rt.example.before == nil:
		rt.org, rt.app = rt.sharedOrg, rt.sharedApp
	default:
		rt.org, rt.app = fixtureValues{}, fixtureValues{}
	}
	rt.request, rt.used = rt.requestFor(rt.entry), false
}

// record notes the outcome of a request that was sent to the current fixture.
func (rt *routeTest) record(outcome string) {
	rt.used = rt.used || outcome == succeeded && !rt.readsOnly() && !rt.example.repeatable
}

// requestFor derives the example request of a route, and creates the objects that it refers to.
func (f *fixture) requestFor(e *route.Entry) exampleRequest {
	x := exampleOf(e)
	if x.before != nil {
		x.before(f)
	}
	r := exampleRequest{method: e.Method, path: f.pathFor(e, cmp.Or(x.path, e.Path)), query: f.expand(x.query)}
	if e.Method != "GET" {
		r.body = e.Example
	}
	if x.set != "" {
		members := r.members()
		f.must(json.Unmarshal([]byte("{"+f.expand(x.set)+"}"), &members))
		r.setMembers(members)
	}
	if e.Method == "GET" && r.body != "" {
		r.query, r.body = r.form().Encode(), ""
	}
	r.query = cmp.Or(r.query, requiredQuery(e))
	r.header = requiredHeaders(e)
	// If the route reads or deletes something that does not exist yet, PUT creates it.
	if put := f.routes["PUT "+e.Path]; put != nil && x.before == nil && (e.Method == "GET" || e.Method == "DELETE") && !e.IsDataOperation() {
		if f.send("super", exampleRequest{method: "GET", path: r.path, query: r.query}).Status == http.StatusNotFound {
			f.run(routeName(put))
		}
	}
	if x.after != nil {
		x.after(f, &r)
	}
	return r
}

// requiredQuery returns a route's required query parameters with their example values.
func requiredQuery(e *route.Entry) string {
	query := url.Values{}
	for _, p := range e.Parameters() {
		if p.Required && p.In == "query" {
			query.Set(p.Name, p.Example)
		}
	}
	return query.Encode()
}

// requiredHeaders returns a route's required headers with their example values.
func requiredHeaders(e *route.Entry) map[string]string {
	header := map[string]string{}
	for _, p := range e.Parameters() {
		if p.Required && p.In == "header" {
			header[p.Name] = p.Example
		}
	}
	return header
}

// run sends the example of the named route as a caller that is allowed to.
func (f *fixture) run(name string) apitest.Result {
	e, caller := f.routes[name], "super"
	if e.InApp && e.Allow.Has(route.Users|route.Self) {
		caller = "ann"
	} else if e.Allow.Has(route.Self) {
		caller = "owner"
	}
	return f.mustSend(caller, f.requestFor(e))
}

// pathFor replaces the placeholders in a path of the route e.
func (f *fixture) pathFor(e *route.Entry, pattern string) string {
	segments := strings.Split(pattern, "/")
	path := slices.Clone(segments)
	for i, s := range segments {
		if !strings.HasPrefix(s, "{") {
			continue
		}
		name := strings.Trim(s, "{}")
		if name == "entity" || name == "target" {
			name = path[i-1]
		}
		if path[i] = f.value(name); path[i] == "" {
			path[i] = f.createResource(e, strings.Join(segments[:i], "/"), s)
		}
	}
	return strings.Join(path, "/")
}

// createResource returns the value of a placeholder that the fixture does not define. It creates
// the resource with the example of "POST parent" or of "PUT parent/{placeholder}".
func (f *fixture) createResource(e *route.Entry, parent, placeholder string) string {
	path := parent + "/" + placeholder
	if f.app[path] != "" {
		return f.app[path]
	}
	f.app[path] = "example"
	if f.routes["POST "+parent] != nil {
		a := f.run("POST " + parent)
		f.app[path] = cmp.Or(a.Str("data", "uuid"), a.Str("data", "id"), a.Str("entities", 0, "uuid"), a.Str("data", "name"),
			a.Str("jobId"), a.Str("data", "jobId"), "example")
	} else if put := "PUT " + path; f.routes[put] != nil && put != routeName(e) {
		f.run(put)
	}
	return f.app[path]
}

// members returns the members of the body, or none if the body is not a JSON object.
func (r exampleRequest) members() map[string]json.RawMessage {
	members := map[string]json.RawMessage{}
	_ = json.Unmarshal([]byte(r.body), &members)
	return members
}

// setMembers replaces the body with a JSON object. It omits the members that are null.
func (r *exampleRequest) setMembers(members map[string]json.RawMessage) {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if string(members[name]) != "null" {
			list = append(list, fmt.Sprintf("%q:%s", name, members[name]))
		}
	}
	r.body = "{" + strings.Join(list, ",") + "}"
}

// form returns the members of the body as form fields.
func (r exampleRequest) form() url.Values {
	form := url.Values{}
	for name, value := range r.members() {
		text := string(value)
		_ = json.Unmarshal(value, &text) // A value that is not a string remains JSON.
		form.Set(name, text)
	}
	return form
}

// bodyEncoding is a way to send the body of an example.
type bodyEncoding struct {
	name string
	// universal is true if every route must accept the encoding.
	universal bool
	encode    func(*exampleRequest)
}

func (e bodyEncoding) apply(r exampleRequest) exampleRequest {
	r.body = cmp.Or(r.body, "{}")
	e.encode(&r)
	return r
}

var bodyEncodings = []bodyEncoding{
	{"JSON", true, func(*exampleRequest) {}},
	{"chunked", true, func(r *exampleRequest) { r.chunked = true }},
	{"gzip", true, encodeGzip},
	{"JSON labeled as text", false, func(r *exampleRequest) { r.contentType = "text/plain" }},
	{"JSON labeled as a form", false, func(r *exampleRequest) { r.contentType = resttest.FormType }},
	{"form", false, encodeURLForm},
	{"form with the token", false, func(r *exampleRequest) { encodeURLForm(r); r.tokenInForm = true }},
	{"multipart", false, encodeMultipart},
}

func encodeGzip(r *exampleRequest) {
	r.uncompressedBytes = len(r.body)
	r.body, r.contentEncoding = string(gzipped(r.body)), "gzip"
}

func encodeURLForm(r *exampleRequest) { r.body, r.contentType = r.form().Encode(), resttest.FormType }

func encodeMultipart(r *exampleRequest) {
	form, body := r.form(), ""
	for _, name := range slices.Sorted(maps.Keys(form)) {
		body += formPart(name, form.Get(name))
	}
	r.body, r.contentType = body+"--x--", "multipart/form-data; boundary=x"
}

func formPart(name, value string) string {
	return fmt.Sprintf("--x\r\nContent-Disposition: form-data; name=%q\r\n\r\n%s\r\n", name, value)
}

var gzipWriters = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

func gzipped(text string) []byte {
	var b bytes.Buffer
	z := gzipWriters.Get().(*gzip.Writer)
	defer gzipWriters.Put(z)
	z.Reset(&b)
	_, _ = io.WriteString(z, text)
	_ = z.Close()
	return b.Bytes()
}
