package resttest_test

import (
	"archive/zip"
	"context"
	"fmt"
	"io/fs"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/accounts/anonymous"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const ownProviders, withPassword = "/users/me/_providers", `"password":"correct horse"`

// field returns the value at a path in a response as text.
func field(a apitest.Response, path ...string) string {
	var v any = a.Fields
	for _, name := range path {
		object, _ := v.(map[string]any)
		v = object[name]
	}
	return fmt.Sprint(v)
}

// wantResponse sends a request and checks its status and error code, in either error format.
func wantResponse(r *apitest.Rest, method, path, body string, status int, code string) apitest.Response {
	r.Helper()
	a := r.Request(method, path, body)
	if a.Status != status || code != "" && field(a, "error") != code {
		r.Fatalf("%s %.60s: got %d %s, want %d %s", method, path, a.Status, a.Body, status, code)
	}
	return a
}

func succeeds(r *apitest.Rest, method, path, body string) apitest.Response {
	r.Helper()
	return wantResponse(r, method, path, body, 200, "")
}

// linkFixture is a server with the OpenID Connect provider "id", whose addresses are trusted.
type linkFixture struct {
	*typedFixture
	issuer *apitest.Issuer
	admin  *apitest.Rest
}

func newLinkFixture(t *testing.T) *linkFixture {
	t.Helper()
	issuer := apitest.StartIssuer(t)
	f := &linkFixture{typedFixture: newTypedFixture(t, issuer.Server, true), issuer: issuer}
	f.admin = f.As(f.Admin)
	f.manage("POST", "/sia-provider?provider_key=id", map[string]any{"issuer": issuer.URL, "client_ids": "web"}, 200)
	succeeds(f.admin, "PUT", "", fmt.Sprintf(`{"sign_in_settings":{"trustedEmailIssuers":[%q]}}`, issuer.URL))
	return f
}

func (f *linkFixture) token(subject, email string) string {
	return f.issuer.Sign("web", map[string]any{"sub": subject, "email": email, "email_verified": email != ""})
}

func (f *linkFixture) path(subject, email string) string {
	return "/auth/id?id_token=" + f.token(subject, email)
}

func (f *linkFixture) link(subject string) string {
	return fmt.Sprintf(`{"provider":"id","token":%q,%s}`, f.token(subject, ""), withPassword)
}

// signUp creates a user with a password, and returns the user's UUID and client.
func (f *typedFixture) signUp(name string) (string, *apitest.Rest) {
	succeeds(f.Rest, "POST", "/users", fmt.Sprintf(`{"username":%q,"email":"%[1]s@example.org",%s}`, name, withPassword))
	a := succeeds(f.Rest, "POST", "/token", fmt.Sprintf(`{"grant_type":"password","username":%q,%s}`, name, withPassword))
	return field(a, "user", "uuid"), f.As(field(a, "access_token"))
}

func linkIDs(r *apitest.Rest, path string) (ids []string) {
	list, _ := succeeds(r, "GET", path, "").Fields["data"].([]any)
	for _, link := range list {
		ids = append(ids, field(apitest.Response{Fields: map[string]any{"link": link}}, "link", "id"))
	}
	return ids
}

func TestProviderJoinsOnlyVerifiedAccount(t *testing.T) {
	t.Parallel()
	f := newLinkFixture(t)
	id, ana := f.signUp("ana")
	signIn := f.path("1001", "ana@example.org")
	succeeds(ana, "PUT", "/users/me", `{"confirmed":true,"proven":true}`)
	wantResponse(f.Rest, "GET", signIn, "", 400, "account_exists")
	succeeds(f.admin, "PUT", "/users/ana", `{"proven":true}`)
	unverified := f.issuer.Sign("web", map[string]any{"sub": "666", "email": "ana@example.org"})
	if field(succeeds(f.Rest, "GET", "/auth/id?id_token="+unverified, ""), "user", "uuid") == id {
		t.Fatal("unverified claim joined the account")
	}
	if got := field(succeeds(f.Rest, "GET", signIn, ""), "user", "uuid"); got != id {
		t.Fatalf("signed in as %s, want %s", got, id)
	}
	remove := ownProviders + "?id=" + linkIDs(ana, ownProviders)[0]
	wantResponse(ana, "DELETE", remove, "", 403, "reauth_required")
	succeeds(ana, "DELETE", remove, "{"+withPassword+"}")
	wantResponse(f.Rest, "GET", signIn, "", 400, "account_exists")

	// The link is stored only after the second factor.
	id, bob := f.signUp("bob")
	succeeds(f.admin, "PUT", "/users/bob", `{"proven":true}`)
	code, err := totp.GenerateCode(field(succeeds(bob, "POST", "/users/me/_mfa", "{"+withPassword+"}"), "data", "secret"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	recovery, _ := succeeds(bob, "PUT", "/users/me/_mfa", fmt.Sprintf(`{"mfa_code":%q}`, code)).Fields["recovery_codes"].([]any)
	pending := field(wantResponse(f.Rest, "GET", f.path("1002", "bob@example.org"), "", 403, "mfa_required"), "mfa_token")
	if ids := linkIDs(f.admin, "/users/bob/_providers"); len(ids) != 0 {
		t.Errorf("linked before the second factor: %v", ids)
	}
	a := succeeds(f.Rest, "POST", "/token", fmt.Sprintf(`{"grant_type":"mfa","mfa_token":%q,"mfa_code":%q}`, pending, recovery[0]))
	if field(a, "user", "uuid") != id || len(linkIDs(f.admin, "/users/bob/_providers")) != 1 {
		t.Errorf("not linked after the second factor: %s", a.Body)
	}

	f.signUp("cy")
	succeeds(f.admin, "PUT", "/users/cy", `{"proven":true}`)
	succeeds(f.admin, "PUT", "", `{"sign_in_settings":{"trustedEmailIssuers":["https://other.example"]}}`)
	wantResponse(f.Rest, "GET", f.path("1003", "cy@example.org"), "", 400, "account_exists")
}

func TestLinkAndUnlinkProviders(t *testing.T) {
	t.Parallel()
	f := newLinkFixture(t)
	a := succeeds(f.Rest, "GET", f.path("first", ""), "")
	id, ana := field(a, "user", "uuid"), f.As(field(a, "access_token"))
	first := ownProviders + "?id=" + linkIDs(ana, ownProviders)[0]
	wantResponse(ana, "DELETE", first, "", 400, "last_sign_in_method")
	succeeds(ana, "POST", ownProviders, f.link("second"))
	_, bob := f.signUp("bob")
	wantResponse(bob, "POST", ownProviders, f.link("second"), 400, "identity_in_use")
	wantResponse(bob, "POST", "/users/"+id+"/_providers", f.link("third"), 401, "unauthorized")
	succeeds(ana, "DELETE", first, "")
	if field(succeeds(f.Rest, "GET", f.path("first", ""), ""), "user", "uuid") == id {
		t.Error("unlinked identity signed in to its former account")
	}

	// An import restores the link.
	login, err := f.Do("POST", "/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword))
	if err != nil {
		t.Fatal(err)
	}
	root := field(login, "access_token")
	archive := f.As(root).Request("GET", "/export?credentials=true", "").Body
	z, err := zip.NewReader(strings.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err, archive)
	}
	succeeds(f.admin, "DELETE", "/users/"+id, "")
	for _, file := range z.File {
		text, err := fs.ReadFile(z, file.Name)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if !strings.Contains(line, `"link"`) || !strings.Contains(line, id) {
				continue
			}
			if a, err := f.Do("POST", "/management/orgs"+strings.Replace(f.App, "/sandbox", "/apps/sandbox", 1)+"/import?part=entities&credentials=true", root, line); err != nil || a.Status != 200 {
				t.Fatal(err, a.Body)
			}
		}
	}
	if field(succeeds(f.Rest, "GET", f.path("second", ""), ""), "user", "uuid") != id {
		t.Error("linked identity signed in to another account")
	}
	f.CheckConsistency()
}

func TestLinkProviderInBrowser(t *testing.T) {
	t.Parallel()
	github := startFakeGitHub(t)
	f := newTypedFixture(t, github, true)
	f.manage("POST", "/sia-provider?provider_key=github", map[string]any{"type": "github", "base_url": github.URL, "client_ids": "ours", "client_secret": "s3same", "button": "GitHub"}, 200)
	id, ana := f.signUp("ana")
	b := newBrowser(f.Rest, f.trusted)
	at, err := url.Parse(b.follow(b.follow(b.follow(b.form() + "&provider=github&link=true"))))
	if err != nil || at.Query().Has("code") {
		t.Fatal(at, err)
	}
	body := func(verifier string) string {
		return fmt.Sprintf(`{"link_code":%q,"code_verifier":%q,%s}`, at.Query().Get("link_code"), verifier, withPassword)
	}
	wantResponse(ana, "POST", ownProviders, body(strings.Repeat("x", 43)), 400, "invalid_grant")
	succeeds(ana, "POST", ownProviders, body(browserVerifier))
	wantResponse(ana, "POST", ownProviders, body(browserVerifier), 400, "invalid_grant")
	if got := field(succeeds(f.Rest, "GET", "/auth/github?github_access_token=ann", ""), "user", "uuid"); got != id {
		t.Errorf("signed in as %s, want %s", got, id)
	}
}

func TestAnonymousUsers(t *testing.T) {
	t.Parallel()
	f := newLinkFixture(t)
	const grant = `{"grant_type":"anonymous"}`
	wantResponse(f.Rest, "POST", "/token", grant, 403, "unauthorized_client")
	succeeds(f.admin, "PUT", "", `{"sign_in_settings":{"anonymous":true,"maxAnonymousUsers":3}}`)
	create := func() (string, *apitest.Rest) {
		a := succeeds(f.Rest, "POST", "/token", grant)
		if field(a, "anonymous") != "true" {
			t.Errorf("token response: %s", a.Body)
		}
		return field(a, "user", "uuid"), f.As(field(a, "access_token"))
	}
	anaID, ana := create()
	bobID, bob := create()
	cyID, cy := create()
	wantResponse(f.Rest, "POST", "/token", grant, 429, "too_many_requests")

	succeeds(ana, "GET", "/users/me", "")
	wantResponse(ana, "GET", "/users", "", 401, "unauthorized")
	wantResponse(ana, "POST", "/notes", `{"a":1}`, 401, "unauthorized")
	succeeds(f.admin, "POST", "/roles", `{"name":"anonymous"}`)
	succeeds(f.admin, "POST", "/roles/anonymous/permissions", `{"permission":"get,put,post:/**"}`)
	succeeds(ana, "POST", "/notes", `{"name":"n"}`)
	if a := ana.Request("PUT", "/users/me", `{"email":"ana@example.org"}`); a.Status == 200 {
		t.Error("anonymous user set an email address")
	}
	// Rules can use groups only if users cannot join any group.
	for role, permission := range map[string]string{"guest": "get,post,put,delete:/**", "default": "get,put,post,delete:/**", "anonymous": "get,put,post:/**"} {
		succeeds(f.admin, "DELETE", "/roles/"+role+"/permissions?permission="+url.QueryEscape(permission), "")
		succeeds(f.admin, "POST", "/roles/"+role+"/permissions", `{"permission":"get:/**"}`)
		succeeds(f.admin, "POST", "/roles/"+role+"/permissions", `{"permission":"post:/things"}`)
		succeeds(f.admin, "POST", "/roles/"+role+"/permissions", `{"permission":"post:/notes"}`)
	}
	succeeds(f.admin, "PUT", "/notes/_settings", `{"rules":{"read":"${groups} = '$anonymous'","create":"${groups} = '$anonymous'"}}`)
	succeeds(ana, "GET", "/notes/n", "")
	succeeds(ana, "POST", "/notes", `{"a":1}`)

	succeeds(ana, "POST", "/users/me/_upgrade", `{"email":"ana@example.org",`+withPassword+`}`)
	a := succeeds(f.Rest, "POST", "/token", `{"grant_type":"password","username":"ana@example.org",`+withPassword+`}`)
	if field(a, "user", "uuid") != anaID || a.Fields["anonymous"] != nil {
		t.Errorf("sign-in after the upgrade: %s", a.Body)
	}
	succeeds(ana, "POST", "/things", `{"a":1}`)
	if a := ana.Request("GET", "/notes", ""); strings.Contains(a.Body, `"name":"n"`) {
		t.Errorf("full user can read as an anonymous user: %s", a.Body)
	}
	if a := ana.Request("POST", "/notes", `{"a":1}`); a.Status == 200 {
		t.Errorf("full user can write as an anonymous user: %s", a.Body)
	}

	sweep := func(days time.Duration, before func()) {
		if err := anonymous.Expire(t.Context(), f.Accounts, interceptor{f.Node, before}, time.Now().Add(days*24*time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	sweep(29, func() { t.Error("user expired early") })
	// One user upgrades after the sweep has decided to delete it.
	racer, racerID, other := bob, bobID, cyID
	if cyID < bobID {
		racer, racerID, other = cy, cyID, bobID
	}
	sweep(31, sync.OnceFunc(func() { succeeds(racer, "POST", ownProviders, f.link("late")) }))
	if got := field(succeeds(f.Rest, "GET", f.path("late", ""), ""), "user", "uuid"); got != racerID {
		t.Errorf("signed in as %s, want %s", got, racerID)
	}
	succeeds(f.admin, "GET", "/users/"+anaID, "")
	if a := f.admin.Request("GET", "/users/"+other, ""); a.Status != 404 {
		t.Errorf("unused user: %d", a.Status)
	}
	create()
	f.CheckConsistency()
}

// interceptor calls a function before each proposal.
type interceptor struct {
	cluster.Proposer
	before func()
}

func (i interceptor) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	i.before()
	return i.Proposer.Propose(ctx, app, cmd)
}
