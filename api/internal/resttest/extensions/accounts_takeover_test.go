package extensions_test

import (
	"context"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const issuerURL = "https://id.example"

// plainProvider is an identity provider whose tokens have the form "subject,verified address".
// The check of the subject "slow" receives twice from pause.
type plainProvider struct {
	providers.Client
	pause chan struct{}
}

func (plainProvider) Acceptable(context.Context, *providers.Provider) error { return nil }

func (p plainProvider) Check(ctx context.Context, _ *providers.Provider, token string) (providers.ExternalIdentity, error) {
	subject, email, _ := strings.Cut(token, ",")
	for i := 0; i < 2 && subject == "slow"; i++ {
		select {
		case <-p.pause:
		case <-ctx.Done():
		}
	}
	return providers.ExternalIdentity{ID: subject, Email: email, Profile: []byte("{}")}, nil
}

// providerWorld is a world whose shop has all sign-in methods and a trusted provider named "id".
type providerWorld struct {
	*apitest.World
	pause chan struct{}
}

func newProviderWorld(t *testing.T, configure ...func(*server.Config)) providerWorld {
	t.Helper()
	pause := make(chan struct{})
	w := providerWorld{apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Identity.Client = plainProvider{pause: pause}
		for _, apply := range configure {
			apply(c)
		}
	}}), pause}
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps/shop/sia-provider?provider_key=id", Token: w.Acme.Owner, Body: apitest.Object{"issuer": issuerURL, "client_ids": "web"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/roles/guest/permissions", Token: w.Acme.Owner, Body: apitest.Object{"permission": "get,post:/auth/*"}})
	w.trust(issuerURL)
	return w
}

func (w providerWorld) trust(issuer string) {
	w.T.Helper()
	resttest.SetSignIn(w.World, apitest.Object{"emailCode": true, "passkeys": apitest.Object{}, "anonymous": true, "trustedEmailIssuers": []string{issuer}})
}

func idToken(subject, email string) string { return subject + "," + email }

func (w providerWorld) provider(subject, email string) apitest.Call {
	return apitest.Call{Path: "/acme/shop/auth/id?id_token=" + idToken(subject, email)}
}

func (w providerWorld) link(token, subject, pw string) apitest.Call {
	return apitest.Call{Method: "POST", Path: resttest.MyProviders, Token: token, Body: apitest.Object{"provider": "id", "token": idToken(subject, ""), "password": pw}}
}

// wantLockedOut fails the test if a request signs in to the given user.
func (w providerWorld) wantLockedOut(user string, c apitest.Call) {
	w.T.Helper()
	if a := w.Request(c); a.Str("user", "uuid") == user || a.Status >= 500 || a.Status == 403 {
		w.T.Errorf("the attacker's credential was not removed: %d %.200s", a.Status, a.Text)
	}
}

// emailCodeGrant requests a code and returns the token request that uses it.
func emailCodeGrant(w *apitest.World, address string) apitest.Call {
	w.T.Helper()
	token := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/_emailcode", Body: apitest.Object{"email": address}}).Str("data", "email_token")
	return apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "email_code", "email_token": token, "code": takeCode(w, "user-sign-in-code", address)}}
}

func resetPassword(w *apitest.World, address, pw string) {
	w.T.Helper()
	w.OK(followLink(reset(w, resttest.ShopUsers, address, "user-password-reset", address), apitest.Object{"password1": pw, "password2": pw}))
}

// TestClaimRemovesCredentialsOfPreHijacker lets an attacker obtain an account with the victim's
// address in each possible way, and add credentials to it.
func TestClaimRemovesCredentialsOfPreHijacker(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.trust("https://other.example")
	claims := map[string]func(address string){
		"reset": func(address string) { resetPassword(w.World, address, "pw4victim") },
		"code":  func(address string) { w.OK(emailCodeGrant(w.World, address)) },
	}
	// Each function returns the response to the attacker's sign-in.
	registrations := map[string]func(name, address string) apitest.Result{
		"password": func(name, address string) apitest.Result {
			w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": name, "email": address, "password": apitest.Password}})
			return w.OK(resttest.SignInUser(name))
		},
		"provider": func(name, address string) apitest.Result {
			a := w.OK(w.provider(name, ""))
			w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: a.Str("access_token"), Body: apitest.Object{"email": address}})
			return a
		},
		"untrusted": func(name, address string) apitest.Result { return w.OK(w.provider(name, address)) },
		"anonymous": func(name, address string) apitest.Result {
			a := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}})
			w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: a.Str("access_token"), Body: apitest.Object{"username": name, "email": address, "password": apitest.Password}})
			return a
		},
	}
	for how, claim := range claims {
		for method, register := range registrations {
			name := method + "-" + how
			address := name + "@example.org"
			a := register(name, address)
			user, token := a.Str("user", "uuid"), a.Str("access_token")
			key := resttest.NewAuthenticator("localhost", resttest.LocalOrigin)
			w.OK(passkeyRegistration(key, w.World, resttest.MyPasskeys, token, apitest.Password))
			w.OK(w.link(token, "second-"+name, apitest.Password))
			claim(address)
			w.Rejected(resttest.AuthInvalid, apitest.Call{Path: resttest.ShopUsers + "/me", Token: token})
			for _, c := range []apitest.Call{w.provider(name, ""), w.provider("second-"+name, ""), resttest.SignInUser(name), passkeyGrant(key, w.World, "/acme/shop")} {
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
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: token, Body: apitest.Object{"email": "ana@example.org"}})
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
	w.OK(emailCodeGrant(w.World, "ana@example.org"))
}

func TestProviderJoinsConfirmedAccount(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_email_confirmation": true})
	confirm := func(name string) {
		w.OK(formOf(w.World, w.Emails.Take(t, "user-confirmation", name+"@example.org").Link, "password", apitest.Password))
	}
	ana := resttest.RegisterUser(w.World, "ana").Str("entities", 0, "uuid")
	w.Rejected("400 account_exists", w.provider("1", "ana@example.org"))
	confirm("ana")
	if a := w.OK(w.provider("1", "ana@example.org")); a.Str("user", "uuid") != ana {
		t.Error(a.Text)
	}
	w.OK(resttest.SignInUser("ana"))

	// The confirmation does not extend to another address.
	resttest.RegisterUser(w.World, "eve")
	confirm("eve")
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: w.OK(resttest.SignInUser("eve")).Str("access_token"), Body: apitest.Object{"email": "bo@example.org", "confirmed": true}})
	w.Rejected("400 account_exists", w.provider("2", "bo@example.org"))

	// An untrusted provider also sets the confirmed property, which proves nothing.
	w.trust("https://other.example")
	w.OK(w.provider("attacker", "cy@example.org"))
	anonymous := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	w.OK(apitest.Call{Method: "POST", Path: resttest.MyProviders, Token: anonymous, Body: apitest.Object{"provider": "id", "token": idToken("upgrader", "di@example.org")}})
	w.trust(issuerURL)
	w.Rejected("400 account_exists", w.provider("3", "cy@example.org"))
	w.Rejected("400 account_exists", w.provider("4", "di@example.org"))

	// An upgrade of an anonymous user needs the same confirmation as a sign-up.
	anonymous = w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: anonymous, Body: apitest.Object{"username": "fay", "email": "fay@example.org", "password": apitest.Password}})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: resttest.ShopUsers + "/me", Token: anonymous})
	w.Rejected(resttest.InvalidGrant, resttest.SignInUser("fay"))
	confirm("fay")
	w.OK(resttest.SignInUser("fay"))
}

// TestPathPermissionsDoNotAllowTakeover attacks a user from an account with every path permission.
func TestPathPermissionsDoNotAllowTakeover(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	const lee, thief = resttest.ShopUsers + "/lee", "thief@example.org"
	w.OK(apitest.Call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: apitest.Object{"proven": true}})
	eve := w.OK(w.provider("eve", ""))
	token := eve.Str("access_token")
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/" + eve.Str("user", "uuid") + "/permissions", Token: w.Acme.Owner, Body: apitest.Object{"permission": "get,put,post,delete:/**"}})
	for _, c := range []apitest.Call{
		{Method: "PUT", Path: lee + "/password", Body: apitest.Object{"newpassword": "stolen"}},
		{Method: "PUT", Path: lee, Body: apitest.Object{"password": "stolen"}},
		{Method: "POST", Path: lee + "/setpin", Body: apitest.Object{"pin": "1234"}},
		{Path: lee + "/token"},
		{Path: lee + "/credentials"},
		{Method: "POST", Path: lee + "/_passkeys", Body: apitest.Object{}},
		{Method: "POST", Path: lee + "/_providers", Body: apitest.Object{"provider": "id", "token": idToken("thief", "")}},
		{Method: "POST", Path: lee + "/_upgrade", Body: apitest.Object{"email": thief, "password": "stolen"}},
		{Method: "PUT", Path: "/acme/shop", Body: apitest.Object{"redirect_uris": []string{"evil.example"}}},
		{Method: "PUT", Path: "/acme/shop", Body: apitest.Object{"Sign_In_Settings": apitest.Object{"trustedEmailIssuers": []string{"https://evil.example"}}}},
		{Method: "POST", Path: "/management/orgs/acme/apps/shop/sia-provider?provider_key=evil", Body: apitest.Object{"issuer": issuerURL, "client_ids": "evil"}},
	} {
		c.Token = token
		if a := w.Request(c); a.Status/100 != 4 {
			t.Errorf("%s %s: %d %.200s", c.Method, c.Path, a.Status, a.Text)
		}
	}

	// The email property can be changed, but no sign-in method trusts it.
	w.OK(apitest.Call{Method: "PUT", Path: lee, Token: token, Body: apitest.Object{"email": thief, "confirmed": true, "proven": true}})
	w.Rejected("400 account_exists", w.provider("thief", thief))
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/_emailcode", Body: apitest.Object{"email": thief}})
	reset(w.World, resttest.ShopUsers, thief, "user-password-reset", "lee@example.org")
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
	_, enabled := resttest.Enroll(w.World, resttest.MyFactor, w.OK(signIn).Str("access_token"), "")
	w.Rejected("403 mfa_required", signIn)
	w.Rejected("403 mfa_required", emailCodeGrant(w.World, address))
	resetPassword(w.World, address, apitest.Password)
	w.Rejected("403 mfa_required", signIn)
	w.Rejected("403 mfa_required", resttest.SignInUser(address))
	w.OK(resttest.PasswordGrant(resttest.ShopToken, address, apitest.Password, enabled.Str("recovery_codes", 0)))
}

func TestCopiedPasswordHashDoesNotDropSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	copyHash := func() {
		hash := w.OK(apitest.Call{Path: resttest.ShopUsers + "/lee/credentials", Token: w.Super}).Get("credentials")
		w.OK(apitest.Call{Method: "PUT", Path: "/other/shop/users/lee/credentials", Token: w.Super, Body: apitest.Object{"credentials": hash}})
	}
	copyHash()
	w.UserToken("other/shop", "lee", "pw4lee")
	resttest.Enroll(w, resttest.MyFactor, w.Acme.User, "pw4lee")
	copyHash()
	w.Rejected(resttest.InvalidGrant, resttest.PasswordGrant("/other/shop/token", "lee", "pw4lee", ""))
}

// TestEarlierPasskeyDoesNotSkipSecondFactor covers a passkey that an attacker added with a stolen
// password, before the owner set up a second factor.
func TestEarlierPasskeyDoesNotSkipSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetSignIn(w, apitest.Object{"passkeys": apitest.Object{}})
	earlier, later := resttest.NewAuthenticator("localhost", resttest.LocalOrigin), resttest.NewAuthenticator("localhost", resttest.LocalOrigin)
	w.OK(passkeyRegistration(earlier, w, resttest.MyPasskeys, w.Acme.User, "pw4lee"))
	_, enabled := resttest.Enroll(w, resttest.MyFactor, w.Acme.User, "pw4lee")
	w.Rejected("403 mfa_required", passkeyGrant(earlier, w, "/acme/shop"))
	w.OK(passkeyRegistration(later, w, resttest.MyPasskeys+"?mfa_code="+enabled.Str("recovery_codes", 0), enabled.Str("access_token"), ""))
	w.OK(passkeyGrant(later, w, "/acme/shop"))
	pending := w.Rejected("403 mfa_required", passkeyGrant(earlier, w, "/acme/shop")).Str("mfa_token")
	w.OK(mfaGrant(pending, enabled.Str("recovery_codes", 1)))
}

func TestLastSignInMethodCannotBeRemoved(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	unlink := func(token string) apitest.Call {
		return apitest.Call{Method: "DELETE", Path: resttest.MyProviders + "?id=" + w.OK(apitest.Call{Path: resttest.MyProviders, Token: token}).Str("data", 0, "id"), Token: token}
	}
	ana := w.OK(w.provider("ana", "")).Str("access_token")
	w.Rejected("400 last_sign_in_method", unlink(ana))
	key := resttest.NewAuthenticator("localhost", resttest.LocalOrigin)
	id := w.OK(passkeyRegistration(key, w.World, resttest.MyPasskeys, ana, "")).Str("data", "id")
	w.OK(unlink(ana))
	w.Rejected("400 last_sign_in_method", apitest.Call{Method: "DELETE", Path: resttest.MyPasskeys + "/" + id, Token: ana})
	w.OK(passkeyGrant(key, w.World, "/acme/shop"))

	// A method counts only while the application has enabled it.
	bo := w.OK(w.provider("bo", "bo@example.org")).Str("access_token")
	w.OK(passkeyRegistration(resttest.NewAuthenticator("localhost", resttest.LocalOrigin), w.World, resttest.MyPasskeys, bo, ""))
	resttest.SetSignIn(w.World, apitest.Object{"anonymous": true, "emailCode": nil, "passkeys": nil})
	w.Rejected("400 last_sign_in_method", unlink(bo))
	resttest.SetSignIn(w.World, apitest.Object{"anonymous": nil, "emailCode": true})
	w.OK(unlink(bo))
}

func TestAnonymousUsersCannotEscalate(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetSignIn(w, apitest.Object{"anonymous": true, "passkeys": apitest.Object{}})
	admin := func(method, path string, body any) apitest.Call {
		return apitest.Call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body}
	}
	token := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	w.Rejected(resttest.Forbidden, apitest.Call{Method: "POST", Path: resttest.MyFactor, Token: token, Body: apitest.Object{}})
	w.Rejected(resttest.Forbidden, apitest.Call{Method: "POST", Path: resttest.MyPasskeys, Token: token, Body: apitest.Object{}})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/_teams", Token: token, Body: apitest.Object{"name": "a"}})

	// An upgrade is not a way around a closed registration.
	upgrade := func(name string) apitest.Call {
		return apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: token, Body: apitest.Object{"username": name, "email": name + "@example.org", "password": apitest.Password}}
	}
	w.OK(admin("PUT", "/users/_settings", apitest.Object{"rules": apitest.Object{"create": "username = 'invited'"}}))
	if a := w.Request(upgrade("eve")); a.Status/100 != 4 {
		t.Errorf("upgrade despite the create rule: %d", a.Status)
	}
	w.OK(admin("DELETE", "/roles/guest/permissions?permission=post:/users", nil))
	w.Rejected(resttest.Forbidden, upgrade("invited"))

	// Rules cannot rely on groups that anonymous users can join.
	w.OK(admin("DELETE", "/roles/default/permissions?permission="+url.QueryEscape("get,put,post,delete:/**"), nil))
	w.OK(admin("POST", "/roles", apitest.Object{"name": "anonymous"}))
	w.OK(admin("POST", "/roles/anonymous/permissions", apitest.Object{"permission": "put:/users/me"}))
	w.OK(editAccount(token, apitest.Object{"username": "eve"}))
	w.Rejected(resttest.Forbidden, editAccount(token, apitest.Object{"username": "victim@example.org"}))
	everything := admin("POST", "/roles/anonymous/permissions", apitest.Object{"permission": "post:/**"})
	rules := admin("PUT", "/notes/_settings", apitest.Object{"rules": apitest.Object{"read": "${groups} = 'staff'"}})
	w.OK(admin("POST", "/groups", apitest.Object{"path": "staff"}))
	w.OK(everything)
	w.Rejected(resttest.IllegalArgument, rules)
	w.OK(admin("DELETE", "/roles/anonymous/permissions?permission="+url.QueryEscape("post:/**"), nil))
	w.OK(rules)
	w.Rejected(resttest.IllegalArgument, everything)
}

func TestRecoveryOfSuperuser(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start := func(pw string, resetMFA bool) *apitest.World {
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
	_, enabled := resttest.Enroll(w, "/management/users/me/_mfa", w.Login(apitest.SuperuserName, "first"), "first")
	key := resttest.NewAuthenticator("localhost", resttest.LocalOrigin)
	w.OK(passkeyRegistration(key, w, "/management/users/me/_passkeys?mfa_code="+enabled.Str("recovery_codes", 0), enabled.Str("access_token"), ""))
	w.OK(passkeyGrant(key, w, "/management"))
	w.Rejected(resttest.InvalidGrant, apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "authorization_code", "client_id": accounts.SetupClient, "code": code, "code_verifier": code}})
	if code, err := w.SetupCode(t.Context()); err != nil || code != "" {
		t.Errorf("setup code for a superuser with a second factor: %q, %v", code, err)
	}

	restart("second", false)
	w.Rejected("403 mfa_required", resttest.PasswordGrant("/management/token", apitest.SuperuserName, "second", ""))
	w.Rejected(resttest.InvalidGrant, passkeyGrant(key, w, "/management"))
	restart("second", true) // A forgotten setting has no effect without a new password.
	w.Rejected("403 mfa_required", resttest.PasswordGrant("/management/token", apitest.SuperuserName, "second", ""))
	restart("third", true)
	w.Login(apitest.SuperuserName, "third")
}

// Release 0.1.0 stored no sign-in record for the identity from which it created a user.
func TestIdentityWithoutARecordIsALink(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Identity.Services = []providers.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}}
	}})
	ann := apitest.Call{Path: "/acme/sandbox/auth/facebook?fb_access_token=of-ann"}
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
	if links := w.OK(apitest.Call{Path: "/acme/sandbox/users/me/_providers", Token: a.Str("access_token")}); a.Str("user", "uuid") != id || links.Str("data", 0, "subject") != "100" {
		t.Errorf("user %s, links %s", a.Text, links.Text)
	}
	w.OK(followLink(reset(w, "/acme/sandbox/users", id, "user-password-reset", "ann@example.test"), apitest.Object{"password1": apitest.Password, "password2": apitest.Password}))
	w.Rejected("400 account_exists", ann)
}
