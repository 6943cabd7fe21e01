package main

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

// startConfigured starts an in-process server with the settings that serve would read from a
// configuration file with the given contents.
func startConfigured(t *testing.T, dir, file string) (*apitest.Server, error) {
	t.Helper()
	cfg, err := loadSettings(t, file+"\ncache-mb: 8\nsuperuser-name: "+apitest.SuperuserName+"\nsuperuser-password: "+apitest.SuperuserPassword, "TRELLIS_DATA_DIR="+dir)
	if err != nil {
		t.Fatal(err)
	}
	sc, err := cfg.Resolve(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Config: func(c *server.Config) {
		sc.Addr, sc.Accounts.BcryptCost, sc.Node.StallLimit = c.Addr, c.Accounts.BcryptCost, c.Node.StallLimit
		*c = sc
	}})
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s, err
}

func TestDefaultsDependOnExposure(t *testing.T) {
	const (
		development = "public-registration=true new-applications=owner new-sandboxes=local admin-password-min-length=4"
		usergrid    = "public-registration=true new-applications=open new-sandboxes=open admin-password-min-length=4"
		safe        = "public-registration=false new-applications=owner new-sandboxes=closed admin-password-min-length=8"
		exposed     = "http-addr: ':8080'\n"
	)
	for _, tc := range []struct{ file, variable, want string }{
		{"", "", development},
		{"http-addr: localhost:80", "", development},
		{"http-addr: '[::1]:80'\ncluster-addr: ':8081'", "", development},
		{exposed, "", safe},
		{"http-addr: 0.0.0.0:80", "", safe},
		{"http-addr: example.org:80", "", safe},
		{"", "TRELLIS_HTTP_ADDR=10.0.0.1:80", safe},
		{"base-url: https://example.org", "", safe},
		{"", "TRELLIS_TRUSTED_PROXIES=127.0.0.1", safe},
		{"cluster-addr: 10.0.0.1:8081", "TRELLIS_CLUSTER_SECRET=" + testSecret, safe},
		{exposed + "public-registration:", "TRELLIS_ADMIN_PASSWORD_MIN_LENGTH=", safe},
		{exposed + "public-registration: true\nadmin-password-min-length: 4", "TRELLIS_NEW_APPLICATIONS=open", usergrid},
		{"", "TRELLIS_NEW_APPLICATIONS=owner", "new-applications=owner new-sandboxes=closed"},
		{exposed + "public-registration: false", "", "public-registration=false new-applications=owner"},
	} {
		t.Run(tc.file+tc.variable, func(t *testing.T) {
			if name, value, ok := strings.Cut(tc.variable, "="); ok {
				t.Setenv(name, value)
			}
			cfg, err := loadSettings(t, tc.file)
			if err != nil {
				t.Fatal(err)
			}
			var log strings.Builder
			if _, err := cfg.Resolve(slog.New(slog.NewTextHandler(&log, nil))); err != nil || !strings.Contains(log.String(), tc.want) {
				t.Errorf("got %s, want %s", &log, tc.want)
			}
		})
	}
}

func TestExposedServerHasSafeDefaults(t *testing.T) {
	s, err := startConfigured(t, t.TempDir(), "partitions: 1\ntrusted-proxies: [10.0.0.1]")
	if err != nil {
		t.Fatal(err)
	}
	w := &apitest.World{T: t, Server: s}
	post := func(path, token, name, password string) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/management/" + path, Token: token, Body: apitest.Object{
			"organization": name, "username": name, "email": name + "@example.org", "password": password,
		}}
	}
	rejected := func(want string, c apitest.Call) {
		t.Helper()
		if a := w.Request(c); a.Status != 400 || !strings.Contains(a.Text, want) {
			t.Errorf("%s %s: %d %s, want %q", c.Method, c.Path, a.Status, a.Text, want)
		}
	}
	const short, closed = "at least 8 characters", "public registration is disabled"
	rejected(closed, post("orgs", "", "eve", apitest.Password))
	rejected(closed, post("users", "", "eve", apitest.Password))
	code, err := s.SetupCode(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	setup := w.OK(apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{
		"grant_type": "authorization_code", "client_id": "portal", "code": code, "code_verifier": code,
	}}).Str("access_token")
	rejected(short, post("orgs", setup, "acme", "1234"))
	w.OK(post("orgs", setup, "acme", apitest.Password))
	owner, super := w.Login("acme", apitest.Password), w.Login(apitest.SuperuserName, apitest.SuperuserPassword)

	rejected(closed, post("orgs", "", "eve", apitest.Password))
	rejected(closed, post("users", "", "eve", apitest.Password))
	rejected(closed, post("users/acme/orgs", owner, "eve", apitest.Password))
	w.OK(post("orgs", super, "second", apitest.Password))

	rejected(short, post("orgs/acme/users", owner, "eve", "1234"))
	change := apitest.Object{"oldpassword": apitest.Password, "newpassword": "1234"}
	rejected(short, apitest.Call{Method: "PUT", Path: "/management/users/acme", Token: owner, Body: change})
	rejected(short, apitest.Call{Method: "PUT", Path: "/management/users/acme/password", Token: super, Body: change})

	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: owner, Body: apitest.Object{"name": "shop"}})
	for _, app := range []string{"shop", "sandbox"} {
		if got := w.OK(apitest.Call{Path: "/management/orgs/acme/apps/" + app + "/access", Token: owner}).Str("data", "access"); got != "owner" {
			t.Errorf("%s has the access %q", app, got)
		}
	}
	if a := w.Request(apitest.Call{Method: "POST", Path: "/acme/sandbox/items", Body: apitest.Object{}}); a.Status != 401 {
		t.Errorf("a guest writes to the sandbox: %d %s", a.Status, a.Text)
	}
}

func TestLoopbackServerRejectsForeignPages(t *testing.T) {
	s, err := startConfigured(t, t.TempDir(), "partitions: 1\nallowed-origins: ['https://admin.example']")
	if err != nil {
		t.Fatal(err)
	}
	w := &apitest.World{T: t, Server: s}
	const forbidden = "403 forbidden_service_operation"
	from := func(origin string) map[string]string { return map[string]string{"Origin": origin} }
	register := apitest.Form("organization", "eve", "email", "eve@example.org", "password", apitest.Password)
	form := openResetForm(w)
	for _, origin := range []string{"https://evil.example", "null", "http://localhost.evil.example", "http://evillocalhost", "http://203.0.113.1", "%"} {
		for _, path := range []string{"/management/orgs", "/management/organizations", "/%6danagement/users"} {
			w.Rejected(forbidden, apitest.Call{Method: "POST", Path: path, Type: form.Type, Body: register, Header: from(origin)})
		}
		w.Rejected(forbidden, apitest.Call{Path: "/system/cluster", Header: from(origin)})
	}
	// A form's token is valid only for the path of that form.
	if a := w.Request(form); a.Error() == forbidden {
		t.Errorf("hosted form: %s", a.Text)
	}
	form.Path, form.Body = "/management/orgs", register+"&"+form.Body.(string)
	w.Rejected(forbidden, form)

	acme := w.NewOrg("acme")
	for _, origin := range []string{"http://localhost:5173", "http://127.0.0.1:3000", "http://[::1]", "https://a.b.localhost", "https://admin.example"} {
		w.OK(apitest.Call{Path: "/management/orgs/acme", Token: acme.Owner, Header: from(origin)})
	}
	w.Rejected(forbidden, apitest.Call{Path: "/acme/sandbox/items", Header: from("https://app.example")})
	w.OK(apitest.Call{Path: "/acme/sandbox/items", Token: acme.Owner, Header: from("https://app.example")})
	for referrer, want := range map[string]bool{"": false, "https://evil.example/": false, "http://localhost:5173/": true} {
		for _, site := range []string{"cross-site", ""} {
			a := w.Request(apitest.Call{
				Path:   "/management/token?grant_type=password&username=acmeowner&callback=f&password=" + apitest.Password,
				Header: map[string]string{"Sec-Fetch-Site": site, "Referer": referrer, "User-Agent": "Mozilla/5.0"},
			})
			if strings.Contains(a.Text, "access_token") != want {
				t.Errorf("JSONP from %q with Sec-Fetch-Site %q: %s", referrer, site, a.Text)
			}
		}
	}

	for _, proxied := range []map[string]string{{"X-Forwarded-For": "127.0.0.1, 203.0.113.1"}, {"Forwarded": "for=203.0.113.1"}} {
		for _, path := range []string{"/management/orgs/acme", "//%6danagement/orgs/acme", "/system/cluster"} {
			w.Rejected(forbidden, apitest.Call{Path: path, Token: acme.Owner, Header: proxied})
		}
		w.Rejected(forbidden, apitest.Call{Path: "/acme/sandbox/items", Header: proxied})
		w.OK(apitest.Call{Path: "/acme/sandbox/items", Token: acme.Owner, Header: proxied})
	}
	w.OK(apitest.Call{Path: "/management/orgs/acme", Token: acme.Owner, Header: map[string]string{"X-Forwarded-For": "::1"}})

	for host, want := range map[string]int{
		"localhost:1": 200, "LOCALHOST.": 200, "api.localhost": 200, "10.0.2.2:8080": 200, "[::1]:8080": 200,
		"evil.example": 403, "localhost.evil.example:8080": 403, "127.0.0.1.evil.example": 403, "intranet": 403, "evil.1a": 403,
	} {
		req, err := http.NewRequestWithContext(t.Context(), "GET", s.URL+"/acme/sandbox/items", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		if a, err := s.Send(req); err != nil || a.Status != want || want == 403 && !strings.Contains(a.Body, "--base-url") {
			t.Errorf("host %s: got %d %s (%v), want %d", host, a.Status, a.Body, err, want)
		}
	}
}

func TestDocumentationUsesThePathOfTheBaseURL(t *testing.T) {
	s, err := startConfigured(t, t.TempDir(), "partitions: 1\nbase-url: https://api.example/v1")
	if err != nil {
		t.Fatal(err)
	}
	w := &apitest.World{T: t, Server: s}
	page := w.Request(apitest.Call{Path: "/docs/api"}).Text
	if !strings.Contains(page, `src="/v1/docs/web/main.js"`) || strings.Contains(page, `"/docs`) || strings.Contains(page, `"/portal`) {
		t.Errorf("some links lack the prefix: %s", page)
	}
}

// loadSettings loads the serve configuration from a file with the given contents and from the given
// environment variables.
func loadSettings(t *testing.T, text string, environment ...string) (serve.Config, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "trellis.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, e := range environment {
		name, value, _ := strings.Cut(e, "=")
		t.Setenv(name, value)
	}
	fs := serve.Command().Flags()
	if err := fs.Parse([]string{"--config", path}); err != nil {
		t.Fatal(err)
	}
	return serve.LoadSelectedConfig(fs, func(string) bool { return true })
}
