package resttest_test

import (
	"context"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const shopUsers, myProviders, forbidden = "/acme/shop/users", "/acme/shop/users/me/_providers", "403 forbidden_service_operation"

const issuerURL = "https://id.example"

// plainProvider is an identity provider whose tokens have the form "subject,verified address".
// The check of the subject "slow" receives twice from pause.
type plainProvider struct {
	accounts.IdentityProviders
	pause chan struct{}
}

func (plainProvider) Acceptable(context.Context, *accounts.Provider) error { return nil }

func (p plainProvider) Check(ctx context.Context, _ *accounts.Provider, token string) (accounts.ExternalIdentity, error) {
	subject, email, _ := strings.Cut(token, ",")
	for i := 0; i < 2 && subject == "slow"; i++ {
		select {
		case <-p.pause:
		case <-ctx.Done():
		}
	}
	return accounts.ExternalIdentity{ID: subject, Email: email, Profile: []byte("{}")}, nil
}

// providerWorld is a world whose shop has all sign-in methods and a trusted provider named "id".
type providerWorld struct {
	*world
	pause chan struct{}
}

func newProviderWorld(t *testing.T, configure ...func(*server.Config)) providerWorld {
	t.Helper()
	pause := make(chan struct{})
	w := providerWorld{apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) {
		c.IdentityProviders = plainProvider{pause: pause}
		for _, apply := range configure {
			apply(c)
		}
	}}), pause}
	w.OK(call{Method: "POST", Path: "/management/orgs/acme/apps/shop/sia-provider?provider_key=id", Token: w.Acme.Owner, Body: object{"issuer": issuerURL, "client_ids": "web"}})
	w.OK(call{Method: "POST", Path: "/acme/shop/roles/guest/permissions", Token: w.Acme.Owner, Body: object{"permission": "get,post:/auth/*"}})
	w.trust(issuerURL)
	return w
}

func (w providerWorld) trust(issuer string) {
	w.T.Helper()
	setSignIn(w.world, object{"emailCode": true, "passkeys": object{}, "anonymous": true, "trustedEmailIssuers": []string{issuer}})
}

func idToken(subject, email string) string { return subject + "," + email }

func (w providerWorld) provider(subject, email string) call {
	return call{Path: "/acme/shop/auth/id?id_token=" + idToken(subject, email)}
}

func (w providerWorld) link(token, subject, pw string) call {
	return call{Method: "POST", Path: myProviders, Token: token, Body: object{"provider": "id", "token": idToken(subject, ""), "password": pw}}
}

// wantLockedOut fails the test if a request signs in to the given user.
func (w providerWorld) wantLockedOut(user string, c call) {
	w.T.Helper()
	if a := w.Request(c); a.Str("user", "uuid") == user || a.Status >= 500 || a.Status == 403 {
		w.T.Errorf("the attacker's credential was not removed: %d %.200s", a.Status, a.Text)
	}
}

// emailCodeGrant requests a code and returns the token request that uses it.
func emailCodeGrant(w *world, address string) call {
	w.T.Helper()
	token := w.OK(call{Method: "POST", Path: "/acme/shop/_emailcode", Body: object{"email": address}}).Str("data", "email_token")
	return call{Method: "POST", Path: shopToken, Body: object{"grant_type": "email_code", "email_token": token, "code": takeCode(w, "user-sign-in-code", address)}}
}

func resetPassword(w *world, address, pw string) {
	w.T.Helper()
	w.OK(followLink(reset(w, shopUsers, address, "user-password-reset", address), object{"password1": pw, "password2": pw}))
}

// TestClaimRemovesCredentialsOfPreHijacker lets an attacker obtain an account with the victim's
// address in each possible way, and add credentials to it.
func TestClaimRemovesCredentialsOfPreHijacker(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.trust("https://other.example")
	claims := map[string]func(address string){
		"reset": func(address string) { resetPassword(w.world, address, "pw4victim") },
		"code":  func(address string) { w.OK(emailCodeGrant(w.world, address)) },
	}
	// Each function returns the response to the attacker's sign-in.
	registrations := map[string]func(name, address string) response{
		"password": func(name, address string) response {
			w.OK(call{Method: "POST", Path: shopUsers, Body: object{"username": name, "email": address, "password": password}})
			return w.OK(signInUser(name))
		},
		"provider": func(name, address string) response {
			a := w.OK(w.provider(name, ""))
			w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: a.Str("access_token"), Body: object{"email": address}})
			return a
		},
		"untrusted": func(name, address string) response { return w.OK(w.provider(name, address)) },
		"anonymous": func(name, address string) response {
			a := w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}})
			w.OK(call{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: a.Str("access_token"), Body: object{"username": name, "email": address, "password": password}})
			return a
		},
	}
	for how, claim := range claims {
		for method, register := range registrations {
			name := method + "-" + how
			address := name + "@example.org"
			a := register(name, address)
			user, token := a.Str("user", "uuid"), a.Str("access_token")
			key := newAuthenticator("localhost", localOrigin)
			w.OK(key.registration(w.world, myPasskeys, token, password))
			w.OK(w.link(token, "second-"+name, password))
			claim(address)
			w.Rejected(revoked, call{Path: shopUsers + "/me", Token: token})
			for _, c := range []call{w.provider(name, ""), w.provider("second-"+name, ""), signInUser(name), key.grant(w.world, "/acme/shop")} {
				w.wantLockedOut(user, c)
			}
		}
	}

	// If the identity belonged to the owner of the address, the owner can link it again.
	w.Rejected("400 account_exists", w.provider("provider-reset", ""))
	w.OK(w.link(w.UserToken("acme/shop", "provider-reset@example.org", "pw4victim"), "provider-reset", "pw4victim"))
	if a := w.OK(w.provider("provider-reset", "")); a.Str("user", "email") != "provider-reset@example.org" {
		t.Error(a.Text)
	}
}

// TestLinkInFlightDoesNotSurviveClaim holds an attacker's request to link a provider until the
// victim has claimed the account.
func TestLinkInFlightDoesNotSurviveClaim(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	token := w.OK(w.provider("eve", "")).Str("access_token")
	w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: token, Body: object{"email": "ana@example.org"}})
	done := make(chan struct{})
	go func() {
		defer close(done)
		if a, err := w.Try(w.link(token, "slow", "")); err == nil && a.Status == 200 {
			t.Error("link was accepted after the claim")
		}
	}()
	defer func() { <-done }()
	defer close(w.pause)
	select {
	case w.pause <- struct{}{}:
	case <-done:
		t.Fatal("request did not reach the provider")
	}
	w.OK(emailCodeGrant(w.world, "ana@example.org"))
}

func TestProviderJoinsConfirmedAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	setShopProperties(w.world, object{"registration_requires_email_confirmation": true})
	confirm := func(name string) {
		w.OK(formOf(w.world, w.Emails.Take(t, "user-confirmation", name+"@example.org").Link, "password", password))
	}
	ana := registerUser(w.world, "ana").Str("entities", 0, "uuid")
	w.Rejected("400 account_exists", w.provider("1", "ana@example.org"))
	confirm("ana")
	if a := w.OK(w.provider("1", "ana@example.org")); a.Str("user", "uuid") != ana {
		t.Error(a.Text)
	}
	w.OK(signInUser("ana"))

	// The confirmation does not extend to another address.
	registerUser(w.world, "eve")
	confirm("eve")
	w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: w.OK(signInUser("eve")).Str("access_token"), Body: object{"email": "bo@example.org", "confirmed": true}})
	w.Rejected("400 account_exists", w.provider("2", "bo@example.org"))

	// An untrusted provider also sets the confirmed property, which proves nothing.
	w.trust("https://other.example")
	w.OK(w.provider("attacker", "cy@example.org"))
	anonymous := w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}}).Str("access_token")
	w.OK(call{Method: "POST", Path: myProviders, Token: anonymous, Body: object{"provider": "id", "token": idToken("upgrader", "di@example.org")}})
	w.trust(issuerURL)
	w.Rejected("400 account_exists", w.provider("3", "cy@example.org"))
	w.Rejected("400 account_exists", w.provider("4", "di@example.org"))

	// An upgrade of an anonymous user needs the same confirmation as a sign-up.
	anonymous = w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}}).Str("access_token")
	w.OK(call{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: anonymous, Body: object{"username": "fay", "email": "fay@example.org", "password": password}})
	w.Rejected(revoked, call{Path: shopUsers + "/me", Token: anonymous})
	w.Rejected(grant, signInUser("fay"))
	confirm("fay")
	w.OK(signInUser("fay"))
}

// TestPathPermissionsDoNotAllowTakeover attacks a user from an account with every path permission.
func TestPathPermissionsDoNotAllowTakeover(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const lee, thief = shopUsers + "/lee", "thief@example.org"
	w.OK(call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: object{"proven": true}})
	eve := w.OK(w.provider("eve", ""))
	token := eve.Str("access_token")
	w.OK(call{Method: "POST", Path: shopUsers + "/" + eve.Str("user", "uuid") + "/permissions", Token: w.Acme.Owner, Body: object{"permission": "get,put,post,delete:/**"}})
	for _, c := range []call{
		{Method: "PUT", Path: lee + "/password", Body: object{"newpassword": "stolen"}},
		{Method: "PUT", Path: lee, Body: object{"password": "stolen"}},
		{Method: "POST", Path: lee + "/setpin", Body: object{"pin": "1234"}},
		{Path: lee + "/token"},
		{Path: lee + "/credentials"},
		{Method: "POST", Path: lee + "/_passkeys", Body: object{}},
		{Method: "POST", Path: lee + "/_providers", Body: object{"provider": "id", "token": idToken("thief", "")}},
		{Method: "POST", Path: lee + "/_upgrade", Body: object{"email": thief, "password": "stolen"}},
		{Method: "PUT", Path: "/acme/shop", Body: object{"redirect_uris": []string{"evil.example"}}},
		{Method: "PUT", Path: "/acme/shop", Body: object{"Sign_In_Settings": object{"trustedEmailIssuers": []string{"https://evil.example"}}}},
		{Method: "POST", Path: "/management/orgs/acme/apps/shop/sia-provider?provider_key=evil", Body: object{"issuer": issuerURL, "client_ids": "evil"}},
	} {
		c.Token = token
		if a := w.Request(c); a.Status/100 != 4 {
			t.Errorf("%s %s: %d %.200s", c.Method, c.Path, a.Status, a.Text)
		}
	}

	// The email property can be changed, but no sign-in method trusts it.
	w.OK(call{Method: "PUT", Path: lee, Token: token, Body: object{"email": thief, "confirmed": true, "proven": true}})
	w.Rejected("400 account_exists", w.provider("thief", thief))
	w.OK(call{Method: "POST", Path: "/acme/shop/_emailcode", Body: object{"email": thief}})
	reset(w.world, shopUsers, thief, "user-password-reset", "lee@example.org")
	for _, m := range w.Emails.All() {
		if strings.Contains(m.Text, "code is") {
			t.Errorf("sent a sign-in code: %+v", m)
		}
	}
}

func TestRecoveryAndProvidersKeepSecondFactor(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const address = "ana@example.org"
	signIn := w.provider("ana", address)
	_, enabled := enroll(w.world, myFactor, w.OK(signIn).Str("access_token"), "")
	w.Rejected("403 mfa_required", signIn)
	w.Rejected("403 mfa_required", emailCodeGrant(w.world, address))
	resetPassword(w.world, address, password)
	w.Rejected("403 mfa_required", signIn)
	w.Rejected("403 mfa_required", signInUser(address))
	w.OK(passwordGrant(shopToken, address, password, enabled.Str("recovery_codes", 0)))
}

func TestCopiedPasswordHashDoesNotDropSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	copyHash := func() {
		hash := w.OK(call{Path: shopUsers + "/lee/credentials", Token: w.Super}).Get("credentials")
		w.OK(call{Method: "PUT", Path: "/other/shop/users/lee/credentials", Token: w.Super, Body: object{"credentials": hash}})
	}
	copyHash()
	w.UserToken("other/shop", "lee", "pw4lee")
	enroll(w, myFactor, w.Acme.User, "pw4lee")
	copyHash()
	w.Rejected(grant, passwordGrant("/other/shop/token", "lee", "pw4lee", ""))
}

// TestEarlierPasskeyDoesNotSkipSecondFactor covers a passkey that an attacker added with a stolen
// password, before the owner set up a second factor.
func TestEarlierPasskeyDoesNotSkipSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	setSignIn(w, object{"passkeys": object{}})
	earlier, later := newAuthenticator("localhost", localOrigin), newAuthenticator("localhost", localOrigin)
	w.OK(earlier.registration(w, myPasskeys, w.Acme.User, "pw4lee"))
	_, enabled := enroll(w, myFactor, w.Acme.User, "pw4lee")
	w.Rejected("403 mfa_required", earlier.grant(w, "/acme/shop"))
	w.OK(later.registration(w, myPasskeys+"?mfa_code="+enabled.Str("recovery_codes", 0), enabled.Str("access_token"), ""))
	w.OK(later.grant(w, "/acme/shop"))
	pending := w.Rejected("403 mfa_required", earlier.grant(w, "/acme/shop")).Str("mfa_token")
	w.OK(mfaGrant(pending, enabled.Str("recovery_codes", 1)))
}

func TestLastSignInMethodCannotBeRemoved(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	unlink := func(token string) call {
		return call{Method: "DELETE", Path: myProviders + "?id=" + w.OK(call{Path: myProviders, Token: token}).Str("data", 0, "id"), Token: token}
	}
	ana := w.OK(w.provider("ana", "")).Str("access_token")
	w.Rejected("400 last_sign_in_method", unlink(ana))
	key := newAuthenticator("localhost", localOrigin)
	id := w.OK(key.registration(w.world, myPasskeys, ana, "")).Str("data", "id")
	w.OK(unlink(ana))
	w.Rejected("400 last_sign_in_method", call{Method: "DELETE", Path: myPasskeys + "/" + id, Token: ana})
	w.OK(key.grant(w.world, "/acme/shop"))

	// A method counts only while the application has enabled it.
	bo := w.OK(w.provider("bo", "bo@example.org")).Str("access_token")
	w.OK(newAuthenticator("localhost", localOrigin).registration(w.world, myPasskeys, bo, ""))
	setSignIn(w.world, object{"anonymous": true, "emailCode": nil, "passkeys": nil})
	w.Rejected("400 last_sign_in_method", unlink(bo))
	setSignIn(w.world, object{"anonymous": nil, "emailCode": true})
	w.OK(unlink(bo))
}

func TestAnonymousUsersCannotEscalate(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	setSignIn(w, object{"anonymous": true, "passkeys": object{}})
	admin := func(method, path string, body any) call {
		return call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body}
	}
	token := w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}}).Str("access_token")
	w.Rejected(forbidden, call{Method: "POST", Path: myFactor, Token: token, Body: object{}})
	w.Rejected(forbidden, call{Method: "POST", Path: myPasskeys, Token: token, Body: object{}})
	w.Rejected(no, call{Method: "POST", Path: "/acme/shop/_teams", Token: token, Body: object{"name": "a"}})

	// An upgrade is not a way around a closed registration.
	upgrade := func(name string) call {
		return call{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: token, Body: object{"username": name, "email": name + "@example.org", "password": password}}
	}
	w.OK(admin("PUT", "/users/_settings", object{"rules": object{"create": "username = 'invited'"}}))
	if a := w.Request(upgrade("eve")); a.Status/100 != 4 {
		t.Errorf("upgrade despite the create rule: %d", a.Status)
	}
	w.OK(admin("DELETE", "/roles/guest/permissions?permission=post:/users", nil))
	w.Rejected(forbidden, upgrade("invited"))

	// Rules cannot rely on groups that anonymous users can join.
	w.OK(admin("DELETE", "/roles/default/permissions?permission="+url.QueryEscape("get,put,post,delete:/**"), nil))
	w.OK(admin("POST", "/roles", object{"name": "anonymous"}))
	w.OK(admin("POST", "/roles/anonymous/permissions", object{"permission": "put:/users/me"}))
	w.OK(editAccount(token, object{"username": "eve"}))
	w.Rejected(forbidden, editAccount(token, object{"username": "victim@example.org"}))
	everything := admin("POST", "/roles/anonymous/permissions", object{"permission": "post:/**"})
	rules := admin("PUT", "/notes/_settings", object{"rules": object{"read": "${groups} = 'staff'"}})
	w.OK(admin("POST", "/groups", object{"path": "staff"}))
	w.OK(everything)
	w.Rejected(arg, rules)
	w.OK(admin("DELETE", "/roles/anonymous/permissions?permission="+url.QueryEscape("post:/**"), nil))
	w.OK(rules)
	w.Rejected(arg, everything)
}

func TestRecoveryOfSuperuser(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start := func(pw string, resetMFA bool) *world {
		return apitest.NewEmptyWorldWith(t, dir, apitest.Options{Direct: true, Config: func(c *server.Config) { c.SuperuserPassword, c.Accounts.ResetSuperuserMFA = pw, resetMFA }})
	}
	w := start("first", false)
	restart := func(pw string, resetMFA bool) {
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		w = start(pw, resetMFA)
	}
	code, err := w.SetupCode(t.Context())
	if err != nil || code == "" {
		t.Fatal(code, err)
	}
	_, enabled := enroll(w, "/management/users/me/_mfa", w.Login(apitest.SuperuserName, "first"), "first")
	key := newAuthenticator("localhost", localOrigin)
	w.OK(key.registration(w, "/management/users/me/_passkeys?mfa_code="+enabled.Str("recovery_codes", 0), enabled.Str("access_token"), ""))
	w.OK(key.grant(w, "/management"))
	w.Rejected(grant, call{Method: "POST", Path: "/management/token", Body: object{"grant_type": "authorization_code", "client_id": accounts.SetupClient, "code": code, "code_verifier": code}})
	if code, err := w.SetupCode(t.Context()); err != nil || code != "" {
		t.Errorf("setup code for a superuser with a second factor: %q, %v", code, err)
	}

	restart("second", false)
	w.Rejected("403 mfa_required", passwordGrant("/management/token", apitest.SuperuserName, "second", ""))
	w.Rejected(grant, key.grant(w, "/management"))
	restart("second", true) // A forgotten setting has no effect without a new password.
	w.Rejected("403 mfa_required", passwordGrant("/management/token", apitest.SuperuserName, "second", ""))
	restart("third", true)
	w.Login(apitest.SuperuserName, "third")
}

// Release 0.1.0 stored no sign-in record for the identity from which it created a user.
func TestIdentityWithoutARecordIsALink(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Services = []accounts.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}}
	}})
	ann := call{Path: "/acme/sandbox/auth/facebook?fb_access_token=of-ann"}
	id := w.OK(ann).Str("user", "uuid")

	app, err := w.Directory.Application(t.Context(), "acme", "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	name := (&entity.IdentityLink{Identity: "facebook\x00100"}).Name()
	err = cluster.Read(t.Context(), w.Node, app.Number, func(v *storage.View) error {
		record, found, err := tables.Records.In(app.Number).Get(v, name)
		if !found {
			t.Fatalf("the identity has no record to delete: %v", err)
		}
		remove := command.ChangeRecords{Changes: []command.RecordChange{{Name: name, Expect: record.Revision}}}
		_, err = cluster.Do(t.Context(), w.Node, command.Unrestricted(), app.Number, remove)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	a := w.OK(ann)
	if links := w.OK(call{Path: "/acme/sandbox/users/me/_providers", Token: a.Str("access_token")}); a.Str("user", "uuid") != id || links.Str("data", 0, "subject") != "100" {
		t.Errorf("user %s, links %s", a.Text, links.Text)
	}
	w.OK(followLink(reset(w, "/acme/sandbox/users", id, "user-password-reset", "ann@example.test"), object{"password1": password, "password2": password}))
	w.Rejected("400 account_exists", ann)
}
