package extensions_test

import (
	"bytes"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// appleFixture is a server with the provider "apple".
type appleFixture struct {
	*resttest.ProviderFixture
	apple *resttest.FakeApple
}

func newAppleFixture(t *testing.T, grace time.Duration) *appleFixture {
	t.Helper()
	apple := resttest.StartFakeApple(t)
	f := resttest.NewProviderFixtureWith(t, apple.Certificate(), func(_ *idp.TenantsConfig, cfg *providers.Config) {
		cfg.Revocation = providers.Revocation{Interval: 10 * time.Millisecond, Grace: grace}
	})
	f.Manage("POST", "/sia-provider?provider_key=apple", apple.Settings(), 200)
	return &appleFixture{f, apple}
}

// authorizeInBrowser signs in at Apple, and returns the redirect that follows the callback.
func (f *appleFixture) authorizeInBrowser(subject, params string) (*simulatedBrowser, string) {
	f.Helper()
	b := newBrowser(f.Rest, f.Trusted)
	request, err := url.Parse(b.follow(b.form() + "&provider=apple" + params))
	if err != nil {
		f.Fatal(err)
	}
	callback := url.Values{"state": {request.Query().Get("state")}, "code": {request.Query().Get("nonce") + "." + subject}}
	return b, b.follow(f.URL + f.App + "/authorize/apple?" + callback.Encode())
}

// signInNatively signs in as an app does, and returns the UUID of the user.
func (f *appleFixture) signInNatively(subject string) string {
	f.Helper()
	token, code := f.apple.NativeSignIn(subject)
	a := f.Request("POST", "/auth/apple", fmt.Sprintf(`{"id_token":%q,"authorization_code":%q}`, token, code))
	user, _ := a.Fields["user"].(map[string]any)
	if a.Status != 200 || !f.apple.IsAuthorized(subject) || strings.Contains(a.Body, resttest.AppleTokenPrefix) {
		f.Fatalf("sign-in of %s: %d %s", subject, a.Status, a.Body)
	}
	return fmt.Sprint(user["uuid"])
}

// storedRecords returns the records whose names have the given prefix.
func (f *appleFixture) storedRecords(prefix string) map[string]entity.NamedRecord {
	f.Helper()
	found := map[string]entity.NamedRecord{}
	app := f.appNumber()
	err := cluster.Read(f.Context(), f.Node, app, func(v *storage.View) error {
		return tables.Each(v, tables.Records.In(app), func(name string, r entity.NamedRecord) {
			if strings.HasPrefix(name, prefix) {
				r.Value = bytes.Clone(r.Value)
				r.Sealed = bytes.Clone(r.Sealed)
				found[name] = r
			}
		})
	})
	if err != nil {
		f.Fatal(err)
	}
	return found
}

func (f *appleFixture) appNumber() entity.AppID {
	f.Helper()
	org, name, _ := strings.Cut(f.App[1:], "/")
	app, err := f.Directory.Application(f.Context(), org, name)
	if err != nil {
		f.Fatal(err)
	}
	return app.Number
}

// awaitRevocation waits until Apple has revoked a user's authorization, and the server has the
// given number of grants left.
func (f *appleFixture) awaitRevocation(subject string, left int) {
	f.Helper()
	waittest.Until(f.T, "the revocation for "+subject, func() bool {
		return !f.apple.IsAuthorized(subject) && len(f.storedRecords("apple-grant/")) == left
	})
}

// awaitGrants waits until the value of some grant contains text, or until none does.
func (f *appleFixture) awaitGrants(text string, want bool) {
	f.Helper()
	waittest.Until(f.T, fmt.Sprintf("grants with %s: %t", text, want), func() bool {
		found := false
		for _, r := range f.storedRecords("apple-grant/") {
			found = found || bytes.Contains(r.Value, []byte(text))
		}
		return found == want
	})
}

// awaitConfirmation waits until no grant is in its grace period.
func (f *appleFixture) awaitConfirmation() { f.awaitGrants("notBefore", false) }

func TestAppleAuthorizationEndsWithTheAccount(t *testing.T) {
	t.Parallel()
	f := newAppleFixture(t, time.Hour)
	admin := f.As(f.Admin)
	b, landing := f.authorizeInBrowser("ann", "")
	ann, _ := b.signedIn(landing)
	f.signInNatively("ann") // Each client has its own grant.
	f.signInNatively("bo")
	cy := f.signInNatively("cy")
	f.signInNatively("di")
	f.signInNatively("di")
	f.awaitConfirmation()

	superuser := f.Login("/management", apitest.SuperuserName, apitest.SuperuserPassword)
	exported, err := f.Do("GET", f.App+"/export?format=ndjson&credentials=true", superuser, "")
	if err != nil {
		t.Fatal(err)
	}
	export := exported.Body
	if !strings.Contains(export, cy) || strings.Contains(export, resttest.AppleTokenPrefix) || strings.Contains(export, "apple-grant") {
		t.Errorf("the export must have the users, but not their grants: %s", export)
	}
	for name, r := range f.storedRecords("apple-grant/") {
		if len(r.Sealed) == 0 || bytes.Contains(append(r.Value, r.Sealed...), []byte(resttest.AppleTokenPrefix)) {
			t.Errorf("%s is not sealed", name)
		}
	}

	admin.OK("DELETE", "/users/"+ann, "")
	f.awaitRevocation("ann", 3)
	admin.OK("DELETE", "/users?ql="+url.QueryEscape("email = 'bo@relay.example'"), "")
	f.awaitRevocation("bo", 2)

	// A password reset removes the links of an issuer that is not trusted.
	resttest.Succeeds(f.Rest, "POST", "/users/resetpw", `{"email":"cy@relay.example"}`)
	link := strings.TrimPrefix(f.Emails.Take(t, "user-password-reset", "cy@relay.example").Link, f.URL+f.App)
	path, token, _ := strings.Cut(link, "?token=")
	resttest.Succeeds(f.Rest, "POST", path, fmt.Sprintf(`{"token":%q,"password1":"sunny-day-1","password2":"sunny-day-1"}`, token))
	f.awaitRevocation("cy", 1)
	if !f.apple.IsAuthorized("di") {
		t.Error("the authorization of a remaining user was revoked")
	}
}

func TestAppleAuthorizationsEndWithAllUsers(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for the scan interval of more than one page of grants")
	}
	t.Parallel()
	const users = 260
	f := newAppleFixture(t, time.Hour)
	for i := range users {
		f.signInNatively(fmt.Sprint("user", i))
	}
	f.awaitConfirmation()
	resttest.Succeeds(f.As(f.Admin), "POST", "/users/_clear", "")
	for i := range users {
		f.awaitRevocation(fmt.Sprint("user", i), 0)
	}
}

func TestAppleAuthorizationEndsWithTheLink(t *testing.T) {
	t.Parallel()
	f := newAppleFixture(t, time.Hour)
	f.OK("POST", "/users", `{"username":"lee","password":"sunny-day-1"}`)
	lee := f.As(f.Login(f.App, "lee", "sunny-day-1"))
	linkAndUnlink := func(proof string) {
		t.Helper()
		a := resttest.Succeeds(lee, "POST", "/users/me/_providers", `{"password":"sunny-day-1",`+proof+`}`)
		f.awaitConfirmation()
		if !f.apple.IsAuthorized("lee") {
			t.Fatal("the authorization was revoked before the link ended")
		}
		link, _ := a.Fields["data"].(map[string]any)
		resttest.Succeeds(lee, "DELETE", fmt.Sprint("/users/me/_providers?id=", link["id"]), `{"password":"sunny-day-1"}`)
		f.awaitRevocation("lee", 0)
	}
	token, code := f.apple.NativeSignIn("lee")
	linkAndUnlink(fmt.Sprintf(`"provider":"apple","token":%q,"authorization_code":%q`, token, code))

	// A grant outlasts a scan while its link_code has not been redeemed.
	other := f.signInNatively("other")
	f.awaitConfirmation()
	_, landing := f.authorizeInBrowser("lee", "&link=true")
	f.As(f.Admin).OK("DELETE", "/users/"+other, "")
	f.awaitRevocation("other", 1)
	returned, err := url.Parse(landing)
	if err != nil {
		t.Fatal(err)
	}
	linkAndUnlink(fmt.Sprintf(`"link_code":%q,"code_verifier":%q`, returned.Query().Get("link_code"), resttest.BrowserVerifier))
}

func TestAppleAuthorizationWithoutLinkIsRevoked(t *testing.T) {
	t.Parallel()
	f := newAppleFixture(t, time.Millisecond)
	f.authorizeInBrowser("ann", "&link=true")
	f.awaitRevocation("ann", 0)
}

// Users from before protocol 11 have no link record.
func TestAppleAuthorizationOfOldUserIsKept(t *testing.T) {
	t.Parallel()
	f := newAppleFixture(t, time.Hour)
	token, _ := f.apple.NativeSignIn("ann")
	resttest.Succeeds(f.Rest, "GET", "/auth/apple?id_token="+token, "")
	for name, r := range f.storedRecords(entity.LinkRecordPrefix) {
		remove := command.ChangeRecords{Changes: []command.RecordChange{{Name: name, Expect: r.Revision}}}
		if _, err := cluster.Do(t.Context(), f.Node, command.Unrestricted(), f.appNumber(), remove); err != nil {
			t.Fatal(err)
		}
	}
	ann := f.signInNatively("ann")
	bo := f.signInNatively("bo")
	f.awaitConfirmation()
	f.As(f.Admin).OK("DELETE", "/users/"+bo, "")
	f.awaitRevocation("bo", 1)
	f.As(f.Admin).OK("DELETE", "/users/"+ann, "")
	f.awaitRevocation("ann", 0)
}

func TestAppleRevocationIsRetried(t *testing.T) {
	t.Parallel()
	f := newAppleFixture(t, time.Hour)
	ann := f.signInNatively("ann")
	bo := f.signInNatively("bo")
	f.awaitConfirmation()

	f.apple.Down.Store(true)
	f.As(f.Admin).OK("DELETE", "/users/"+ann, "")
	f.awaitGrants("failures", true)
	f.apple.Down.Store(false)
	f.awaitRevocation("ann", 1)

	// Another issuer would confirm the revocation of a token that it has not issued.
	f.Manage("POST", "/sia-provider?provider_key=apple", resttest.StartFakeApple(t).Settings(), 200)
	f.As(f.Admin).OK("DELETE", "/users/"+bo, "")
	f.awaitGrants("failures", true)
	f.Manage("POST", "/sia-provider?provider_key=apple", f.apple.Settings(), 200)
	f.awaitRevocation("bo", 0)
}

func TestAppleCodeMustMatchItsToken(t *testing.T) {
	t.Parallel()
	f := newAppleFixture(t, time.Hour)
	f.Manage("POST", "/sia-provider?provider_key=plain", map[string]any{"issuer": f.apple.URL, "client_ids": "ios"}, 200)
	token, code := f.apple.NativeSignIn("ann")
	_, foreign := f.apple.NativeSignIn("bo")
	for _, tc := range []struct{ name, provider, code, want string }{
		{"another user", "apple", foreign, "invalid access token"},
		{"another type", "plain", code, "only for a provider of type apple"},
		{"first use", "apple", code, "access_token"},
		{"second use", "apple", code, "invalid access token"},
	} {
		a := f.Request("POST", "/auth/"+tc.provider, fmt.Sprintf(`{"id_token":%q,"authorization_code":%q}`, token, tc.code))
		if !strings.Contains(a.Body, tc.want) {
			t.Errorf("%s: got %d %s, want %s", tc.name, a.Status, a.Body, tc.want)
		}
	}
}
