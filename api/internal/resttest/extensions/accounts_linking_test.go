package extensions_test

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
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/signin/anonymous"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func linkProvider(f *resttest.LinkFixture, subject string) string {
	return fmt.Sprintf(`{"provider":"id","token":%q,%s}`, f.IDToken(subject, ""), resttest.WithPassword)
}

// signUpWithPassword creates a user with a password, and returns the user's UUID and client.
func signUpWithPassword(f *resttest.ProviderFixture, name string) (string, *apitest.Rest) {
	resttest.Succeeds(f.Rest, "POST", "/users", fmt.Sprintf(`{"username":%q,"email":"%[1]s@example.org",%s}`, name, resttest.WithPassword))
	a := resttest.Succeeds(f.Rest, "POST", "/token", fmt.Sprintf(`{"grant_type":"password","username":%q,%s}`, name, resttest.WithPassword))
	return resttest.Field(a, "user", "uuid"), f.As(resttest.Field(a, "access_token"))
}

func linkIDs(r *apitest.Rest, path string) (ids []string) {
	list, _ := resttest.Succeeds(r, "GET", path, "").Fields["data"].([]any)
	for _, link := range list {
		ids = append(ids, resttest.Field(apitest.Response{Fields: map[string]any{"link": link}}, "link", "id"))
	}
	return ids
}

func TestProviderJoinsOnlyVerifiedAccount(t *testing.T) {
	t.Parallel()
	f := resttest.NewLinkFixture(t)
	id, ana := signUpWithPassword(f.ProviderFixture, "ana")
	signIn := f.SignInPath("1001", "ana@example.org")
	resttest.Succeeds(ana, "PUT", "/users/me", `{"confirmed":true,"proven":true}`)
	resttest.WantResponse(f.Rest, "GET", signIn, "", 400, "account_exists")
	resttest.Succeeds(f.AdminClient, "PUT", "/users/ana", `{"proven":true}`)
	unverified := f.Issuer.Sign("web", map[string]any{"sub": "666", "email": "ana@example.org"})
	if resttest.Field(resttest.Succeeds(f.Rest, "GET", "/auth/id?id_token="+unverified, ""), "user", "uuid") == id {
		t.Fatal("unverified claim joined the account")
	}
	if got := resttest.Field(resttest.Succeeds(f.Rest, "GET", signIn, ""), "user", "uuid"); got != id {
		t.Fatalf("signed in as %s, want %s", got, id)
	}
	remove := resttest.OwnProviders + "?id=" + linkIDs(ana, resttest.OwnProviders)[0]
	resttest.WantResponse(ana, "DELETE", remove, "", 403, "reauth_required")
	resttest.Succeeds(ana, "DELETE", remove, "{"+resttest.WithPassword+"}")
	resttest.WantResponse(f.Rest, "GET", signIn, "", 400, "account_exists")

	// The link is stored only after the second factor.
	id, bob := signUpWithPassword(f.ProviderFixture, "bob")
	resttest.Succeeds(f.AdminClient, "PUT", "/users/bob", `{"proven":true}`)
	code, err := totp.GenerateCode(resttest.Field(resttest.Succeeds(bob, "POST", "/users/me/_mfa", "{"+resttest.WithPassword+"}"), "data", "secret"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	recovery, _ := resttest.Succeeds(bob, "PUT", "/users/me/_mfa", fmt.Sprintf(`{"mfa_code":%q}`, code)).Fields["recovery_codes"].([]any)
	pending := resttest.Field(resttest.WantResponse(f.Rest, "GET", f.SignInPath("1002", "bob@example.org"), "", 403, "mfa_required"), "mfa_token")
	if ids := linkIDs(f.AdminClient, "/users/bob/_providers"); len(ids) != 0 {
		t.Errorf("linked before the second factor: %v", ids)
	}
	a := resttest.Succeeds(f.Rest, "POST", "/token", fmt.Sprintf(`{"grant_type":"mfa","mfa_token":%q,"mfa_code":%q}`, pending, recovery[0]))
	if resttest.Field(a, "user", "uuid") != id || len(linkIDs(f.AdminClient, "/users/bob/_providers")) != 1 {
		t.Errorf("not linked after the second factor: %s", a.Body)
	}

	signUpWithPassword(f.ProviderFixture, "cy")
	resttest.Succeeds(f.AdminClient, "PUT", "/users/cy", `{"proven":true}`)
	resttest.Succeeds(f.AdminClient, "PUT", "", `{"sign_in_settings":{"trustedEmailIssuers":["https://other.example"]}}`)
	resttest.WantResponse(f.Rest, "GET", f.SignInPath("1003", "cy@example.org"), "", 400, "account_exists")
}

func TestLinkAndUnlinkProviders(t *testing.T) {
	t.Parallel()
	f := resttest.NewLinkFixture(t)
	a := resttest.Succeeds(f.Rest, "GET", f.SignInPath("first", ""), "")
	id, ana := resttest.Field(a, "user", "uuid"), f.As(resttest.Field(a, "access_token"))
	first := resttest.OwnProviders + "?id=" + linkIDs(ana, resttest.OwnProviders)[0]
	resttest.WantResponse(ana, "DELETE", first, "", 400, "last_sign_in_method")
	resttest.Succeeds(ana, "POST", resttest.OwnProviders, linkProvider(f, "second"))
	_, bob := signUpWithPassword(f.ProviderFixture, "bob")
	resttest.WantResponse(bob, "POST", resttest.OwnProviders, linkProvider(f, "second"), 400, "identity_in_use")
	resttest.WantResponse(bob, "POST", "/users/"+id+"/_providers", linkProvider(f, "third"), 401, "unauthorized")
	resttest.Succeeds(ana, "DELETE", first, "")
	if resttest.Field(resttest.Succeeds(f.Rest, "GET", f.SignInPath("first", ""), ""), "user", "uuid") == id {
		t.Error("unlinked identity signed in to its former account")
	}

	// An import restores the link.
	login, err := f.Do("POST", "/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword))
	if err != nil {
		t.Fatal(err)
	}
	root := resttest.Field(login, "access_token")
	archive := f.As(root).Request("GET", "/export?credentials=true", "").Body
	z, err := zip.NewReader(strings.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err, archive)
	}
	resttest.Succeeds(f.AdminClient, "DELETE", "/users/"+id, "")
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
	if resttest.Field(resttest.Succeeds(f.Rest, "GET", f.SignInPath("second", ""), ""), "user", "uuid") != id {
		t.Error("linked identity signed in to another account")
	}
	f.CheckConsistency()
}

func TestLinkProviderInBrowser(t *testing.T) {
	t.Parallel()
	github := startFakeGitHub(t)
	f := resttest.NewProviderFixture(t, github, true)
	f.Manage("POST", "/sia-provider?provider_key=github", map[string]any{"type": "github", "base_url": github.URL, "client_ids": "ours", "client_secret": "s3same", "button": "GitHub"}, 200)
	id, ana := signUpWithPassword(f, "ana")
	b := newBrowser(f.Rest, f.Trusted)
	at, err := url.Parse(b.follow(b.follow(b.follow(b.form() + "&provider=github&link=true"))))
	if err != nil || at.Query().Has("code") {
		t.Fatal(at, err)
	}
	body := func(verifier string) string {
		return fmt.Sprintf(`{"link_code":%q,"code_verifier":%q,%s}`, at.Query().Get("link_code"), verifier, resttest.WithPassword)
	}
	resttest.WantResponse(ana, "POST", resttest.OwnProviders, body(strings.Repeat("x", 43)), 400, "invalid_grant")
	resttest.Succeeds(ana, "POST", resttest.OwnProviders, body(resttest.BrowserVerifier))
	resttest.WantResponse(ana, "POST", resttest.OwnProviders, body(resttest.BrowserVerifier), 400, "invalid_grant")
	if got := resttest.Field(resttest.Succeeds(f.Rest, "GET", "/auth/github?github_access_token=ann", ""), "user", "uuid"); got != id {
		t.Errorf("signed in as %s, want %s", got, id)
	}
}

func TestAnonymousUsers(t *testing.T) {
	t.Parallel()
	f := resttest.NewLinkFixture(t)
	const grant = `{"grant_type":"anonymous"}`
	resttest.WantResponse(f.Rest, "POST", "/token", grant, 403, "unauthorized_client")
	resttest.Succeeds(f.AdminClient, "PUT", "", `{"sign_in_settings":{"anonymous":true,"maxAnonymousUsers":3}}`)
	create := func() (string, *apitest.Rest) {
		a := resttest.Succeeds(f.Rest, "POST", "/token", grant)
		if resttest.Field(a, "anonymous") != "true" {
			t.Errorf("token response: %s", a.Body)
		}
		return resttest.Field(a, "user", "uuid"), f.As(resttest.Field(a, "access_token"))
	}
	anaID, ana := create()
	bobID, bob := create()
	cyID, cy := create()
	resttest.WantResponse(f.Rest, "POST", "/token", grant, 429, "too_many_requests")

	resttest.Succeeds(ana, "GET", "/users/me", "")
	resttest.WantResponse(ana, "GET", "/users", "", 401, "unauthorized")
	resttest.WantResponse(ana, "POST", "/notes", `{"a":1}`, 401, "unauthorized")
	resttest.Succeeds(f.AdminClient, "POST", "/roles", `{"name":"anonymous"}`)
	resttest.Succeeds(f.AdminClient, "POST", "/roles/anonymous/permissions", `{"permission":"get,put,post:/**"}`)
	resttest.Succeeds(ana, "POST", "/notes", `{"name":"n"}`)
	if a := ana.Request("PUT", "/users/me", `{"email":"ana@example.org"}`); a.Status == 200 {
		t.Error("anonymous user set an email address")
	}
	// Rules can use groups only if users cannot join any group.
	for role, permission := range map[string]string{"guest": "get,post,put,delete:/**", "default": "get,put,post,delete:/**", "anonymous": "get,put,post:/**"} {
		resttest.Succeeds(f.AdminClient, "DELETE", "/roles/"+role+"/permissions?permission="+url.QueryEscape(permission), "")
		resttest.Succeeds(f.AdminClient, "POST", "/roles/"+role+"/permissions", `{"permission":"get:/**"}`)
		resttest.Succeeds(f.AdminClient, "POST", "/roles/"+role+"/permissions", `{"permission":"post:/things"}`)
		resttest.Succeeds(f.AdminClient, "POST", "/roles/"+role+"/permissions", `{"permission":"post:/notes"}`)
	}
	resttest.Succeeds(f.AdminClient, "PUT", "/notes/_settings", `{"rules":{"read":"${groups} = '$anonymous'","create":"${groups} = '$anonymous'"}}`)
	resttest.Succeeds(ana, "GET", "/notes/n", "")
	resttest.Succeeds(ana, "POST", "/notes", `{"a":1}`)

	resttest.Succeeds(ana, "POST", "/users/me/_upgrade", `{"email":"ana@example.org",`+resttest.WithPassword+`}`)
	a := resttest.Succeeds(f.Rest, "POST", "/token", `{"grant_type":"password","username":"ana@example.org",`+resttest.WithPassword+`}`)
	if resttest.Field(a, "user", "uuid") != anaID || a.Fields["anonymous"] != nil {
		t.Errorf("sign-in after the upgrade: %s", a.Body)
	}
	resttest.Succeeds(ana, "POST", "/things", `{"a":1}`)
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
	sweep(31, sync.OnceFunc(func() { resttest.Succeeds(racer, "POST", resttest.OwnProviders, linkProvider(f, "late")) }))
	if got := resttest.Field(resttest.Succeeds(f.Rest, "GET", f.SignInPath("late", ""), ""), "user", "uuid"); got != racerID {
		t.Errorf("signed in as %s, want %s", got, racerID)
	}
	resttest.Succeeds(f.AdminClient, "GET", "/users/"+anaID, "")
	if a := f.AdminClient.Request("GET", "/users/"+other, ""); a.Status != 404 {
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
