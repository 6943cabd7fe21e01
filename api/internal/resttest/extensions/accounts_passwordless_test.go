package extensions_test

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"html"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

func passkeyAssertion(a *resttest.Authenticator, challenge string) apitest.Object {
	client, auth := a.Data("webauthn.get", challenge, 0)
	sum := sha256.Sum256(client)
	signature := ed25519.Sign(a.Key, slices.Concat(auth, sum[:]))
	return a.Credential(apitest.Object{"clientDataJSON": resttest.Base64URL(client), "authenticatorData": resttest.Base64URL(auth), "signature": resttest.Base64URL(signature), "userHandle": a.Handle})
}

// passkeyRegistration starts a registration and returns the request that completes it.
func passkeyRegistration(a *resttest.Authenticator, w *apitest.World, path, token, pw string) apitest.Call {
	w.T.Helper()
	options := w.OK(apitest.Call{Method: "POST", Path: path, Token: token, Body: apitest.Object{"password": pw}})
	a.Handle = options.Str("data", "publicKey", "user", "id")
	return apitest.Call{Method: "PUT", Path: path, Token: token, Body: apitest.Object{"credential": a.Create(options.Str("data", "publicKey", "challenge"))}}
}

// passkeyGrant obtains a challenge under base and returns the token request that answers it.
func passkeyGrant(a *resttest.Authenticator, w *apitest.World, base string) apitest.Call {
	w.T.Helper()
	challenge := w.OK(apitest.Call{Method: "POST", Path: base + "/_passkeys"}).Str("data", "publicKey", "challenge")
	return apitest.Call{Method: "POST", Path: base + "/token", Body: apitest.Object{"grant_type": "passkey", "credential": passkeyAssertion(a, challenge)}}
}

func TestPasskeys(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.Rejected("403 forbidden_service_operation", apitest.Call{Method: "POST", Path: "/acme/shop/_passkeys"})
	foreign := apitest.Object{"passkeys": apitest.Object{"rpId": "shop.example", "origins": []string{"http://evil.example"}}}
	w.Rejected("400 illegal_argument", apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"sign_in_settings": foreign}})
	resttest.SetSignIn(w, apitest.Object{"passkeys": apitest.Object{"rpId": "shop.example", "origins": []string{resttest.ShopOrigin}}})
	w.Rejected("403 reauth_required", apitest.Call{Method: "POST", Path: resttest.MyPasskeys, Token: w.Acme.User, Body: apitest.Object{}})
	key := resttest.NewAuthenticator("shop.example", resttest.ShopOrigin)
	add := passkeyRegistration(key, w, resttest.MyPasskeys, w.Acme.User, "pw4lee")
	id := w.OK(add).Str("data", "id")
	w.Rejected("400 illegal_argument", add)
	w.Emails.Take(t, "user-passkey-changed", "lee@example.org")
	w.OK(apitest.Call{Method: "PUT", Path: resttest.MyPasskeys + "/" + id, Token: w.Acme.User, Body: apitest.Object{"name": "Laptop"}})
	if a := w.OK(apitest.Call{Path: resttest.MyPasskeys, Token: w.Acme.User}); a.Str("data", 0, "name") != "Laptop" {
		t.Error(a.Text)
	}
	if got := countStatuses(w, 4, passkeyGrant(key, w, "/acme/shop")); got[200] != 1 {
		t.Errorf("concurrent uses of one challenge: %v", got)
	}
	key.Counter = 5
	w.Usable(w.OK(passkeyGrant(key, w, "/acme/shop")).Str("access_token"), "/acme/shop/users/me")
	key.Counter++
	for _, corrupt := range []func(*resttest.Authenticator){
		func(a *resttest.Authenticator) { a.Counter-- },
		func(a *resttest.Authenticator) { a.Flags = resttest.UserPresent },
		func(a *resttest.Authenticator) { a.Origin = "https://other.shop.example" },
		func(a *resttest.Authenticator) { a.RelyingParty = "example" },
		func(a *resttest.Authenticator) { a.Handle = "AAAA" },
		func(a *resttest.Authenticator) { a.Key = resttest.NewAuthenticator("", "").Key },
	} {
		other := *key
		corrupt(&other)
		w.Rejected("400 invalid_grant", passkeyGrant(&other, w, "/acme/shop"))
	}

	w.OK(passkeyGrant(key, w, "/acme/shop"))
	_, enabled := resttest.Enroll(w, resttest.MyFactor, w.Acme.User, "pw4lee")
	w.Rejected("403 mfa_required", apitest.Call{Method: "DELETE", Path: resttest.MyPasskeys + "/" + id, Token: enabled.Str("access_token")})
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/users/lee/_passkeys/" + id, Token: w.Acme.Owner})
	key.Counter++
	w.Rejected("400 invalid_grant", passkeyGrant(key, w, "/acme/shop"))
	if apitest.Forwarding() { // The metrics are those of the forwarding node.
		return
	}
	text, err := w.Metrics()
	if want := `trellis_sign_ins_total{method="passkey",result="success"} 3`; err != nil || !strings.Contains(text, want) {
		t.Errorf("metrics lack %s (%v)", want, err)
	}
}

func TestPasskeysAreConfinedToTheirTenant(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetSignIn(w, apitest.Object{"passkeys": apitest.Object{}})
	user, admin := resttest.NewAuthenticator("localhost", resttest.LocalOrigin), resttest.NewAuthenticator("localhost", resttest.LocalOrigin)
	w.OK(passkeyRegistration(user, w, resttest.MyPasskeys, w.Acme.User, "pw4lee"))
	w.OK(passkeyRegistration(admin, w, "/management/users/me/_passkeys", w.Acme.Owner, apitest.Password))
	w.OK(passkeyGrant(admin, w, "/management"))
	w.OK(passkeyGrant(user, w, "/acme/shop"))
	w.Rejected("400 invalid_grant", passkeyGrant(user, w, "/management"))
	w.Rejected("400 invalid_grant", passkeyGrant(admin, w, "/acme/shop"))
	relayed := passkeyGrant(admin, w, "/acme/shop")
	relayed.Path = "/management/token"
	w.Rejected("400 invalid_grant", relayed)

	// A password reset revokes passkeys.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/resetpw", Body: apitest.Object{"email": "lee@example.org"}})
	_, token, _ := strings.Cut(w.Emails.Take(t, "user-password-reset", "lee@example.org").Link, "token=")
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/resetpw", Body: apitest.Object{"token": token, "password1": "new-pw4lee", "password2": "new-pw4lee"}})
	w.Rejected("400 invalid_grant", passkeyGrant(user, w, "/acme/shop"))
	w.OK(passkeyRegistration(resttest.NewAuthenticator("localhost", resttest.LocalOrigin), w, resttest.MyPasskeys, w.UserToken("/acme/shop", "lee", "new-pw4lee"), "new-pw4lee"))
}

func takeCode(w *apitest.World, key, to string) string {
	w.T.Helper()
	return resttest.Submatch(w.T, w.Emails.Take(w.T, key, to).Text, `code is (\w+)`)
}

func TestEmailCode(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	request := func(address string) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/acme/shop/_emailcode", Body: apitest.Object{"email": address}}
	}
	start := func(address string) string { return w.OK(request(address)).Str("data", "email_token") }
	grant := func(token, code string) apitest.Call {
		return apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "email_code", "email_token": token, "code": code}}
	}
	const lee = "lee@example.org"
	w.Rejected("403 forbidden_service_operation", request(lee))
	resttest.SetSignIn(w, apitest.Object{"emailCode": true, "passkeys": apitest.Object{}})
	key := resttest.NewAuthenticator("localhost", resttest.LocalOrigin)
	w.OK(passkeyRegistration(key, w, resttest.MyPasskeys, w.Acme.User, "pw4lee"))
	token, unknown := start(lee), start("bob@example.org")
	code := takeCode(w, "user-sign-in-code", lee)
	a, b := w.Rejected("400 invalid_grant", grant(token, "0")), w.Rejected("400 invalid_grant", grant(unknown, code))
	if len(token) != len(unknown) || a.Str("error_description") != b.Str("error_description") {
		t.Errorf("responses reveal the account: %s, %s", a.Text, b.Text)
	}

	// The first sign-in takes the unverified account from the person who registered it.
	w.Usable(w.OK(grant(token, code)).Str("access_token"), "/acme/shop/users/me")
	w.Rejected("400 invalid_grant", grant(token, code))
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	w.Rejected("400 invalid_grant", resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", ""))
	w.Rejected("400 invalid_grant", passkeyGrant(key, w, "/acme/shop"))

	// Wrong guesses disable short codes, but the owner still gets in.
	token = start(lee)
	code = takeCode(w, "user-sign-in-code", lee)
	for range 8 {
		w.Rejected("400 invalid_grant", grant(token, "0"))
	}
	w.Rejected("400 invalid_grant", grant(token, code))
	token = start(lee)
	if got := countStatuses(w, 4, grant(token, takeCode(w, "user-sign-in-code", lee))); got[200] != 1 {
		t.Errorf("concurrent uses of one code: %v", got)
	}
}

func TestEmailCodeRequiresSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	address := w.OK(apitest.Call{Path: "/management/users/me", Token: w.Acme.Owner}).Str("data", "email")
	resttest.Enroll(w, "/management/users/me/_mfa", w.Acme.Owner, apitest.Password)
	token := w.OK(apitest.Call{Method: "POST", Path: "/management/_emailcode", Body: apitest.Object{"email": address}}).Str("data", "email_token")
	w.Rejected("403 mfa_required", apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "email_code", "email_token": token, "code": takeCode(w, "admin-sign-in-code", address)}})
}

func TestPasswordlessOnHostedPage(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.API.BaseURL = resttest.ShopOrigin }})
	resttest.SetSignIn(w, apitest.Object{"emailCode": true, "passkeys": apitest.Object{}})
	params := apitest.Form("client_id", apitest.ClientID(w.Acme.App), "redirect_uri", "https://app.example/cb")
	post := func(status int, pairs ...string) string {
		t.Helper()
		a := w.Request(apitest.Call{Method: "POST", Path: "/acme/shop/authorize", Type: resttest.FormType, Body: params + "&" + apitest.Form(pairs...)})
		if a.Status != status || status == 302 && !strings.Contains(a.Header.Get("Location"), "code=") {
			t.Fatalf("%d %s", a.Status, a.Text)
		}
		return html.UnescapeString(a.Text)
	}
	text := func(credential apitest.Object) string {
		b, err := json.Marshal(credential)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	const challenge = `"challenge":"(.+?)"`
	token := resttest.Submatch(t, post(200, "username", "lee@example.org", "send_code", "true"), `name="email_token" value="(.+?)"`)
	post(200, "email_token", token, "code", "0")
	form := post(200, "email_token", token, "code", takeCode(w, "user-sign-in-code", "lee@example.org"), "add_passkey", "true")
	key := resttest.NewAuthenticator("shop.example", resttest.ShopOrigin)
	key.Handle, token = resttest.Submatch(t, form, `"user":.+?"id":"(.+?)"`), resttest.Submatch(t, form, challenge)
	post(302, "passkey_token", token, "credential", text(key.Create(token)))
	form = post(200, "passkey_token", token)
	assertion := text(passkeyAssertion(key, resttest.Submatch(t, form, challenge)))
	post(302, "credential", assertion)
	post(200, "credential", assertion)
}
