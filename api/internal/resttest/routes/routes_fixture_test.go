package routes_test

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// annID is the UUID of the user ann in every application of the fixture.
const annID = "01a2b3c4-5e11-41e7-8000-0242ac11000a"

// callerKinds lists the columns of the access matrix. Each name is also the fixture value that
// holds the caller's token.
var callerKinds = []struct{ name, description string }{
	{"guest", "no credentials"},
	{"xuser", "user of another organization, with the same UUID and name as {who}"},
	{"xtwin", "user of another organization, with the same UUID as the administrator {user}"},
	{"xadm", "administrator of another organization"},
	{"xorg", "client of another organization"},
	{"xkey", "full-access key of another organization"},
	{"suser", "user of a sibling application in {org}, with the same UUID and name as {who}"},
	{"skey", "full-access key of a sibling application in {org}"},
	{"anon", "anonymous user of {app}"},
	{"peer", "another user of {app}"},
	{"akey-", "key of {app} that is restricted to get:/items/**"},
	{"okey-", "key of {org} that is restricted to get:/items/**"},
	{"ann", "the user {who}, who owns the entities and the team"},
	{"func", "action of a function of {app}"},
	{"akey", "full-access key of {app}"},
	{"acli", "client of {app}"},
	{"okey", "full-access key of {org}"},
	{"ocli", "client of {org}"},
	{"memb", "another administrator of {org}"},
	{"owner", "the administrator {user}, who created {org}"},
	{"super", "the superuser"},
}

// exampleServer is a server with the external services that the examples need. It is not safe for
// concurrent use.
type exampleServer struct {
	*apitest.Server
	provider *resttest.FakeProvider
	routes   map[string]*route.Entry // by routeName
	counter  int                     // source of unique names and client addresses

	values fixtureValues // values that all fixtures share
	// Fixtures share these values unless their example can change them.
	sharedOrg, sharedApp fixtureValues
}

func routeName(e *route.Entry) string { return e.Method + " " + e.Path }

func startExampleServer(t *testing.T, opts apitest.Options) *exampleServer {
	s := &exampleServer{
		provider: resttest.StartFakeProvider(t), routes: map[string]*route.Entry{},
		values: fixtureValues{}, sharedOrg: fixtureValues{}, sharedApp: fixtureValues{},
	}
	cfg := idp.DefaultTenantsConfig()
	cfg.AllowPrivate, cfg.HTTP.RootCAs, cfg.HTTP.Timeout = true, x509.NewCertPool(), time.Minute
	cfg.HTTP.RootCAs.AddCert(s.provider.Certificate())
	tenants, err := idp.NewTenants(cfg)
	if err = cmp.Or(err, resttest.CompileEngine()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tenants.Close)
	localAddr := ""
	s.Server = apitest.StartWith(t, apitest.Options{Empty: true, Direct: opts.Direct, Config: func(c *server.Config) {
		resttest.AllowRedirects(t, resttest.LandingURL).Config(c)
		c.Identity.Client = providers.NewClient(tenants, slog.New(slog.DiscardHandler))
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
		c.Functions.Organizations, c.Accounts.TemplateOrganizations = []string{"*"}, []string{"*"}
		c.Accounts.MailLimits.PerApplication = 0
		c.Webhooks.AllowLocalhost = true
		c.RequestCounter.Interval = time.Hour // Counting a denied request must not change the data.
		if opts.Config != nil {
			opts.Config(c)
		}
		if len(c.HTTPS.Domains) > 0 {
			localAddr = c.HTTPS.LocalAddr
		}
	}})
	if localAddr != "" { // The main port has no certificate.
		s.URL = "http://" + localAddr
	}
	for _, e := range s.Routes() {
		s.routes[routeName(e)] = e
	}
	return s
}

func (s *exampleServer) uniqueName(prefix string) string {
	s.counter++
	return fmt.Sprint(prefix, s.counter)
}

// fixtureValues holds the names, UUIDs and tokens of the objects that have been created.
type fixtureValues map[string]string

// fixture is the state that an example runs against: an organization with an application in the
// access mode "owner". Paths, bodies and tokens refer to its objects as {name}. Each object is
// created on first use, so that a new fixture is cheap.
type fixture struct {
	*exampleServer
	t        *testing.T
	entry    *route.Entry
	org, app fixtureValues
}

var placeholder = regexp.MustCompile(`\{[a-zA-Z-]+\}`)

// expand replaces each {name} in text that is a fixture value.
func (f *fixture) expand(text string) string {
	return placeholder.ReplaceAllStringFunc(text, func(p string) string { return cmp.Or(f.value(p[1:len(p)-1]), p) })
}

// value returns a fixture value, or "" if the name is unknown.
func (f *fixture) value(name string) string {
	if v := cmp.Or(f.app[name], f.org[name], f.values[name]); v != "" {
		return v
	}
	if f.values[name] = f.createInServer(name); f.values[name] != "" {
		return f.values[name]
	}
	if f.org[name] = f.createInOrganization(name); f.org[name] != "" {
		return f.org[name]
	}
	f.app[name] = f.createInApplication(name)
	return f.app[name]
}

const fullKey, restrictedKey = `"fullAccess": true`, `"permissions": ["get:/items/**"], "bypassRules": true`

func (f *fixture) createInServer(name string) string {
	switch name {
	case "super":
		return f.signIn("/management", apitest.SuperuserName, apitest.SuperuserPassword)
	case "foreign":
		return f.createOrganization()
	case "xuser":
		return f.createUser("/{foreign}/sandbox", annID, "ann")
	case "xadm":
		return f.signIn("/management", "{foreign}", examplePassword)
	case "xorg":
		return f.signInClient("/management/orgs/{foreign}")
	case "xkey":
		return f.createKey("/management/orgs/{foreign}", fullKey)
	case "issuer":
		return f.provider.URL
	}
	return ""
}

func (f *fixture) createInOrganization(name string) string {
	switch name {
	case "org":
		return f.createOrganization()
	case "user":
		return f.value("org")
	case "owner":
		return f.signIn("/management", "{org}", examplePassword)
	case "colleague":
		name := f.uniqueName("colleague")
		f.do("POST", route.Org+"/users", "{"+accountFields(name)+"}")
		if r := f.Accounts.Config.Registration; r.ConfirmAdmins || r.ApproveAdmins {
			f.completeRegistration(name)
		}
		return name
	case "memb":
		return f.signIn("/management", "{colleague}", examplePassword)
	case "ocli":
		return f.signInClient(route.Org)
	case "okey":
		return f.createKey(route.Org, fullKey)
	case "okey-":
		return f.createKey(route.Org, restrictedKey)
	case "skey":
		return f.createKey(route.Org+"/apps/sandbox", fullKey)
	case "suser":
		return f.createUser("/{org}/sandbox", annID, "ann")
	case "xtwin":
		return f.createUser("/{foreign}/sandbox", f.do("GET", route.Member, "").Str("data", "uuid"), f.uniqueName("twin"))
	}
	return ""
}

func (f *fixture) createInApplication(name string) string {
	switch name {
	case "unique":
		return f.uniqueName("new")
	case "app":
		name := f.uniqueName("shop")
		f.do("POST", route.Org+"/apps", `{"access": "owner", "name": "`+name+`"}`)
		return name
	case "application", "func":
		app, err := f.Directory.Application(f.t.Context(), f.value("org"), f.value("app"))
		f.must(err)
		return app.ID.String()
	case "signInApp": // the application's path, with all ways to sign in enabled
		f.do("PUT", route.InApp, `{"redirect_uris": ["`+resttest.LandingURL+`"], "sign_in_settings":
			{"anonymous": true, "emailCode": true, "pins": true, "passkeys": {"rpId": "localhost", "origins": ["`+resttest.LocalOrigin+`"]}}}`)
		return f.expand(route.InApp)
	case "who":
		user := apitest.Object{"username": "ann", "email": "{app}@example.com"}
		if f.needsPassword() {
			user["password"] = examplePassword
		}
		f.do("PUT", route.InApp+"/users/"+annID, f.json(user))
		return "ann"
	case "ann":
		return f.do("GET", route.User+"/token", "").Str("access_token")
	case "peer":
		return f.createUser(route.InApp, "01a2b3c4-5e11-41e7-8000-0242ac11000b", "peer")
	case "anon":
		return f.doAs("guest", "POST", "{signInApp}/token", `{"grant_type": "anonymous"}`).Str("access_token")
	case "acli":
		return f.signInClient(route.App)
	case "akey":
		return f.createKey(route.App, fullKey)
	case "akey-":
		return f.createKey(route.App, restrictedKey)
	case "collection", "other":
		f.value("items")
		return "items"
	case "verb":
		return "likes"
	case "provider", "service":
		f.do("POST", route.App+"/sia-provider?provider_key=id", `{"issuer": "{issuer}", "client_ids": "web", "button": "ID", "client_secret": "`+f.provider.ClientSecret+`"}`)
		f.do("POST", route.InApp+"/roles/guest/permissions", `{"permission": "get,post:/auth/id"}`)
		return "id"
	case "idToken":
		return f.provider.Sign("web", nil)

	// The name of a collection refers to one of its entities.
	case "items":
		a := f.doAs("ann", "POST", route.InApp+"/items", `[{"name": "milk", "price": 2.5, "stock": 9}, {"name": "tea"}]`)
		f.app["tea"] = a.Str("entities", 1, "uuid")
		return a.Str("entities", 0, "uuid") // A name would refer to an entity of the caller.
	case "users":
		return f.value("who")
	case "groups":
		return f.do("POST", route.InApp+"/groups", `{"path": "crew"}`).Str("entities", 0, "path")
	case "roles", "assets":
		return f.do("POST", route.InApp+"/"+name, `{"name": "first", "path": "/first", "owner": "`+annID+`"}`).Str("entities", 0, "uuid")
	case "notifiers":
		return f.do("POST", route.InApp+"/notifiers", `{"name": "fake", "provider": "noop"}`).Str("entities", 0, "name")
	case "devices":
		return f.do("POST", route.InApp+"/devices", `{"name": "tablet", "{notifiers}.notifier.id": "1"}`).Str("entities", 0, "uuid")
	case "notifications":
		return f.do("POST", route.InApp+"/devices/{devices}/notifications", `{"payloads": {"fake": "Hi"}, "debug": true}`).Str("entities", 0, "uuid")
	case "receipts":
		return f.await(route.InApp+"/notifications/{notifications}/receipts", `"receipt"`).Str("entities", 0, "uuid")
	}
	return ""
}

// examplePassword is the password of all accounts, as in the examples of the routes.
const examplePassword = "sunny-day-1"

// needsPassword reports whether the route may check ann's password. Other fixtures omit the
// password, because hashing it would dominate their cost.
func (f *fixture) needsPassword() bool {
	return strings.Contains(f.entry.Path, "{who}") || strings.Contains(f.entry.Example, "password") || f.entry.Allow.Has(route.Public)
}

func accountFields(name string) string {
	return fmt.Sprintf(`"username": %q, "email": "%[1]s@example.com", "password": %q`, name, examplePassword)
}

// createOrganization creates an organization and an administrator, and returns the name of both.
func (f *fixture) createOrganization() string {
	name := f.uniqueName("org")
	f.do("POST", "/management/orgs", fmt.Sprintf(`{"organization": %q, %s}`, name, accountFields(name)))
	f.completeRegistration(name)
	return name
}

// completeRegistration follows the link that a new account needs on this server, if any.
func (f *fixture) completeRegistration(name string) {
	if link := f.registrationLink(name); link != "" {
		f.do("GET", strings.Replace(strings.TrimPrefix(link, f.URL), "/_", "/", 1), "")
		f.values["link of "+name] = link
	}
}

func (f *fixture) registrationLink(name string) string {
	switch r := f.Accounts.Config.Registration; {
	case r.ConfirmAdmins:
		return f.Emails.Take(f.t, "admin-confirmation", name+"@example.com").Link
	case r.ConfirmOrganizations:
		return f.Emails.Take(f.t, "organization-confirmation", name+"@example.com").Link
	case r.ApproveAdmins:
		return f.Emails.Take(f.t, "sysadmin-admin-activation", resttest.OperatorEmail).Link
	case r.ApproveOrganizations:
		return f.Emails.Take(f.t, "sysadmin-organization-activation", resttest.OperatorEmail).Link
	}
	return ""
}

// createUser creates a user without a password, and returns a token.
func (f *fixture) createUser(app, id, username string) string {
	f.do("PUT", app+"/users/"+id, `{"username": "`+username+`"}`)
	return f.do("GET", app+"/users/"+id+"/token", "").Str("access_token")
}

func (f *fixture) createKey(owner, access string) string {
	return f.do("POST", owner+"/keys", `{"name": "`+f.uniqueName("key")+`", `+access+`}`).Str("data", "key")
}

func (f *fixture) signIn(base, username, password string) string {
	body := fmt.Sprintf(`{"grant_type": "password", "username": %q, "password": %q}`, username, password)
	return f.doAs("guest", "POST", base+"/token", body).Str("access_token")
}

func (f *fixture) signInClient(owner string) string {
	c := f.do("GET", owner+"/credentials", "")
	body := fmt.Sprintf(`{"grant_type": "client_credentials", "client_id": %q, "client_secret": %q}`,
		c.Str("credentials", "client_id"), c.Str("credentials", "client_secret"))
	return f.doAs("guest", "POST", "/management/token", body).Str("access_token")
}

// signInAll obtains the credentials of all callers, before a change that would prevent that.
func (f *fixture) signInAll() {
	for _, c := range callerKinds {
		f.value(c.name)
	}
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// do sends a request as the superuser, and requires it to succeed.
func (f *fixture) do(method, path, body string) apitest.Result {
	f.t.Helper()
	return f.doAs("super", method, path, body)
}

func (f *fixture) doAs(caller, method, path, body string) apitest.Result {
	f.t.Helper()
	return f.mustSend(caller, exampleRequest{method: method, path: f.expand(path), body: f.expand(body)})
}

func (f *fixture) mustSend(caller string, r exampleRequest) apitest.Result {
	f.t.Helper()
	a := f.send(caller, r)
	if outcomeOf(a) != succeeded {
		f.t.Fatalf("failed to prepare the example: %s %s as %s: %d %.400s", r.method, r.path, caller, a.Status, a.Body)
	}
	return apitest.Result{Status: a.Status, Header: a.Header, Text: a.Body, JSON: apitest.NewResponse(a.Status, a.Header, []byte(a.Body)).Fields}
}

// await repeats a GET request until its response contains text.
func (f *fixture) await(path, text string) (a apitest.Result) {
	f.t.Helper()
	waittest.Until(f.t, path+" contains "+text, func() bool {
		a = f.do("GET", path, "")
		return strings.Contains(a.Text, text)
	}, &a.Text)
	return a
}

// httpRequest returns r with a caller's credentials. Each request has its own client address, so
// that the limits per address do not affect the results.
func (f *fixture) httpRequest(caller string, r exampleRequest) *http.Request {
	token := f.value(caller)
	if caller == "func" {
		if rest, ok := strings.CutPrefix(r.path, f.expand(route.InApp)); ok {
			r.path = "/apps/" + token + rest
		}
		token = ""
	}
	if r.tokenInForm && token != "" {
		r.body, token = r.body+"&access_token="+token, ""
	}
	req, err := http.NewRequest(r.method, strings.TrimSuffix(f.URL+r.path+"?"+r.query, "?"), strings.NewReader(r.body))
	f.must(err)
	if r.body != "" {
		r.contentType = cmp.Or(r.contentType, "application/json")
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	for name, value := range map[string]string{"Content-Type": r.contentType, "Content-Encoding": r.contentEncoding, "Cookie": r.cookie} {
		if value != "" {
			req.Header.Set(name, value)
		}
	}
	for name, value := range r.header {
		req.Header.Set(name, value)
	}
	if r.chunked {
		req.ContentLength = -1
	}
	f.counter++
	req.Header.Set("X-Forwarded-For", netip.AddrFrom4([4]byte{11, byte(f.counter >> 16), byte(f.counter >> 8), byte(f.counter)}).String())
	return req
}

// roundTrip sends a result of [fixture.httpRequest].
func (f *fixture) roundTrip(caller string, req *http.Request) (*http.Response, error) {
	if caller == "func" {
		app, _ := entity.ParseID(f.value("func"))
		return f.ServeAction(app, req)
	}
	return f.RoundTrip(req)
}

// send sends r, and returns the response without decoding it.
func (f *fixture) send(caller string, r exampleRequest) apitest.Response {
	resp, err := f.roundTrip(caller, f.httpRequest(caller, r))
	f.must(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	f.must(err)
	return apitest.Response{Status: resp.StatusCode, Header: resp.Header, Body: string(body)}
}

// Outcomes of a request, other than the status codes of errors.
const (
	succeeded     = "ok"
	unauthorized  = "."   // status 401
	embeddedError = "err" // an error in a page, a redirect or the result for an element
)

func outcomeOf(a apitest.Response) string {
	isPage := strings.HasPrefix(a.Header.Get("Content-Type"), "text/html")
	switch {
	case a.Status == http.StatusUnauthorized:
		return unauthorized
	case a.Status >= 400:
		return fmt.Sprint(a.Status)
	case isPage && strings.Contains(a.Body, `id="message" class="message"`),
		strings.Contains(a.Header.Get("Location"), "error="),
		strings.HasPrefix(a.Body, `{"action"`) && strings.Contains(a.Body, `"error_description"`):
		return embeddedError
	}
	return succeeded
}
