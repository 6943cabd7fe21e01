package resttest_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

const (
	myPasskeys, shopOrigin, localOrigin = "/acme/shop/users/me/_passkeys", "https://shop.example", "http://localhost:8080"

	userPresent, userVerified = 0x01, 0x05 // authenticator flags
)

var base64URL = base64.RawURLEncoding.EncodeToString

// authenticator is a software authenticator with one discoverable credential.
type authenticator struct {
	id                 []byte
	key                ed25519.PrivateKey
	rp, origin, handle string
	flags              byte
	counter            uint32
}

func newAuthenticator(rp, origin string) *authenticator {
	seed := sha256.Sum256([]byte(rand.Text()))
	return &authenticator{id: []byte(rand.Text()), key: ed25519.NewKeyFromSeed(seed[:]), rp: rp, origin: origin, flags: userVerified}
}

func (a *authenticator) data(kind, challenge string, flags byte) (client, auth []byte) {
	rp := sha256.Sum256([]byte(a.rp))
	return fmt.Appendf(nil, `{"type":%q,"challenge":%q,"origin":%q}`, kind, challenge, a.origin), binary.BigEndian.AppendUint32(append(rp[:], a.flags|flags), a.counter)
}

func (a *authenticator) credential(response object) object {
	return object{"id": base64URL(a.id), "rawId": base64URL(a.id), "type": "public-key", "response": response}
}

func (a *authenticator) create(challenge string) object {
	client, auth := a.data("webauthn.create", challenge, 0x40)
	auth = slices.Concat(auth, make([]byte, 17), []byte{byte(len(a.id))}, a.id, []byte("\xa4\x01\x01\x03\x27\x20\x06\x21\x58\x20"), a.key[32:])
	attestation := slices.Concat([]byte("\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData\x58"), []byte{byte(len(auth))}, auth)
	return a.credential(object{"clientDataJSON": base64URL(client), "attestationObject": base64URL(attestation)})
}

func (a *authenticator) get(challenge string) object {
	client, auth := a.data("webauthn.get", challenge, 0)
	sum := sha256.Sum256(client)
	signature := ed25519.Sign(a.key, slices.Concat(auth, sum[:]))
	return a.credential(object{"clientDataJSON": base64URL(client), "authenticatorData": base64URL(auth), "signature": base64URL(signature), "userHandle": a.handle})
}

// registration starts a registration and returns the request that completes it.
func (a *authenticator) registration(w *apitest.World, path, token, pw string) call {
	w.T.Helper()
	options := w.OK(call{Method: "POST", Path: path, Token: token, Body: object{"password": pw}})
	a.handle = options.Str("data", "publicKey", "user", "id")
	return call{Method: "PUT", Path: path, Token: token, Body: object{"credential": a.create(options.Str("data", "publicKey", "challenge"))}}
}

// grant obtains a challenge under base and returns the token request that answers it.
func (a *authenticator) grant(w *apitest.World, base string) call {
	w.T.Helper()
	challenge := w.OK(call{Method: "POST", Path: base + "/_passkeys"}).Str("data", "publicKey", "challenge")
	return call{Method: "POST", Path: base + "/token", Body: object{"grant_type": "passkey", "credential": a.get(challenge)}}
}

func setSignIn(w *apitest.World, settings object) {
	w.T.Helper()
	w.OK(call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"sign_in_settings": settings, "redirect_uris": []string{"app.example"}}})
}

func submatch(t *testing.T, text, pattern string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if m == nil {
		t.Fatalf("no %s in %s", pattern, text)
	}
	return m[1]
}

func TestPasskeys(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.Rejected("403 forbidden_service_operation", call{Method: "POST", Path: "/acme/shop/_passkeys"})
	foreign := object{"passkeys": object{"rpId": "shop.example", "origins": []string{"http://evil.example"}}}
	w.Rejected("400 illegal_argument", call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"sign_in_settings": foreign}})
	setSignIn(w, object{"passkeys": object{"rpId": "shop.example", "origins": []string{shopOrigin}}})
	w.Rejected("403 reauth_required", call{Method: "POST", Path: myPasskeys, Token: w.Acme.User, Body: object{}})
	key := newAuthenticator("shop.example", shopOrigin)
	add := key.registration(w, myPasskeys, w.Acme.User, "pw4lee")
	id := w.OK(add).Str("data", "id")
	w.Rejected("400 illegal_argument", add)
	w.Emails.Take(t, "user-passkey-changed", "lee@example.org")
	w.OK(call{Method: "PUT", Path: myPasskeys + "/" + id, Token: w.Acme.User, Body: object{"name": "Laptop"}})
	if a := w.OK(call{Path: myPasskeys, Token: w.Acme.User}); a.Str("data", 0, "name") != "Laptop" {
		t.Error(a.Text)
	}
	if got := countStatuses(w, 4, key.grant(w, "/acme/shop")); got[200] != 1 {
		t.Errorf("concurrent uses of one challenge: %v", got)
	}
	key.counter = 5
	w.Usable(w.OK(key.grant(w, "/acme/shop")).Str("access_token"), "/acme/shop/users/me")
	key.counter++
	for _, corrupt := range []func(*authenticator){
		func(a *authenticator) { a.counter-- },
		func(a *authenticator) { a.flags = userPresent },
		func(a *authenticator) { a.origin = "https://other.shop.example" },
		func(a *authenticator) { a.rp = "example" },
		func(a *authenticator) { a.handle = "AAAA" },
		func(a *authenticator) { a.key = newAuthenticator("", "").key },
	} {
		other := *key
		corrupt(&other)
		w.Rejected("400 invalid_grant", other.grant(w, "/acme/shop"))
	}

	w.OK(key.grant(w, "/acme/shop"))
	_, enabled := enroll(w, myFactor, w.Acme.User, "pw4lee")
	w.Rejected("403 mfa_required", call{Method: "DELETE", Path: myPasskeys + "/" + id, Token: enabled.Str("access_token")})
	w.OK(call{Method: "DELETE", Path: "/acme/shop/users/lee/_passkeys/" + id, Token: w.Acme.Owner})
	key.counter++
	w.Rejected("400 invalid_grant", key.grant(w, "/acme/shop"))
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
	setSignIn(w, object{"passkeys": object{}})
	user, admin := newAuthenticator("localhost", localOrigin), newAuthenticator("localhost", localOrigin)
	w.OK(user.registration(w, myPasskeys, w.Acme.User, "pw4lee"))
	w.OK(admin.registration(w, "/management/users/me/_passkeys", w.Acme.Owner, apitest.Password))
	w.OK(admin.grant(w, "/management"))
	w.OK(user.grant(w, "/acme/shop"))
	w.Rejected("400 invalid_grant", user.grant(w, "/management"))
	w.Rejected("400 invalid_grant", admin.grant(w, "/acme/shop"))
	relayed := admin.grant(w, "/acme/shop")
	relayed.Path = "/management/token"
	w.Rejected("400 invalid_grant", relayed)

	// A password reset revokes passkeys.
	w.OK(call{Method: "POST", Path: "/acme/shop/users/resetpw", Body: object{"email": "lee@example.org"}})
	_, token, _ := strings.Cut(w.Emails.Take(t, "user-password-reset", "lee@example.org").Link, "token=")
	w.OK(call{Method: "POST", Path: "/acme/shop/users/lee/resetpw", Body: object{"token": token, "password1": "new-pw4lee", "password2": "new-pw4lee"}})
	w.Rejected("400 invalid_grant", user.grant(w, "/acme/shop"))
	w.OK(newAuthenticator("localhost", localOrigin).registration(w, myPasskeys, w.UserToken("/acme/shop", "lee", "new-pw4lee"), "new-pw4lee"))
}

func takeCode(w *apitest.World, key, to string) string {
	w.T.Helper()
	return submatch(w.T, w.Emails.Take(w.T, key, to).Text, `code is (\w+)`)
}

func TestEmailCode(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	request := func(address string) call {
		return call{Method: "POST", Path: "/acme/shop/_emailcode", Body: object{"email": address}}
	}
	start := func(address string) string { return w.OK(request(address)).Str("data", "email_token") }
	grant := func(token, code string) call {
		return call{Method: "POST", Path: shopToken, Body: object{"grant_type": "email_code", "email_token": token, "code": code}}
	}
	const lee = "lee@example.org"
	w.Rejected("403 forbidden_service_operation", request(lee))
	setSignIn(w, object{"emailCode": true, "passkeys": object{}})
	key := newAuthenticator("localhost", localOrigin)
	w.OK(key.registration(w, myPasskeys, w.Acme.User, "pw4lee"))
	token, unknown := start(lee), start("bob@example.org")
	code := takeCode(w, "user-sign-in-code", lee)
	a, b := w.Rejected("400 invalid_grant", grant(token, "0")), w.Rejected("400 invalid_grant", grant(unknown, code))
	if len(token) != len(unknown) || a.Str("error_description") != b.Str("error_description") {
		t.Errorf("responses reveal the account: %s, %s", a.Text, b.Text)
	}

	// The first sign-in takes the unverified account from the person who registered it.
	w.Usable(w.OK(grant(token, code)).Str("access_token"), "/acme/shop/users/me")
	w.Rejected("400 invalid_grant", grant(token, code))
	w.Rejected("401 auth_invalid", call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	w.Rejected("400 invalid_grant", passwordGrant(shopToken, "lee", "pw4lee", ""))
	w.Rejected("400 invalid_grant", key.grant(w, "/acme/shop"))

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
	address := w.OK(call{Path: "/management/users/me", Token: w.Acme.Owner}).Str("data", "email")
	enroll(w, "/management/users/me/_mfa", w.Acme.Owner, apitest.Password)
	token := w.OK(call{Method: "POST", Path: "/management/_emailcode", Body: object{"email": address}}).Str("data", "email_token")
	w.Rejected("403 mfa_required", call{Method: "POST", Path: "/management/token", Body: object{"grant_type": "email_code", "email_token": token, "code": takeCode(w, "admin-sign-in-code", address)}})
}

func TestPasswordlessOnHostedPage(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.API.BaseURL = shopOrigin }})
	setSignIn(w, object{"emailCode": true, "passkeys": object{}})
	params := apitest.Form("client_id", apitest.ClientID(w.Acme.App), "redirect_uri", "https://app.example/cb")
	post := func(status int, pairs ...string) string {
		t.Helper()
		a := w.Request(call{Method: "POST", Path: "/acme/shop/authorize", Type: formType, Body: params + "&" + apitest.Form(pairs...)})
		if a.Status != status || status == 302 && !strings.Contains(a.Header.Get("Location"), "code=") {
			t.Fatalf("%d %s", a.Status, a.Text)
		}
		return html.UnescapeString(a.Text)
	}
	text := func(credential object) string {
		b, err := json.Marshal(credential)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	const challenge = `"challenge":"(.+?)"`
	token := submatch(t, post(200, "username", "lee@example.org", "send_code", "true"), `name="email_token" value="(.+?)"`)
	post(200, "email_token", token, "code", "0")
	form := post(200, "email_token", token, "code", takeCode(w, "user-sign-in-code", "lee@example.org"), "add_passkey", "true")
	key := newAuthenticator("shop.example", shopOrigin)
	key.handle, token = submatch(t, form, `"user":.+?"id":"(.+?)"`), submatch(t, form, challenge)
	post(302, "passkey_token", token, "credential", text(key.create(token)))
	form = post(200, "passkey_token", token)
	assertion := text(key.get(submatch(t, form, challenge)))
	post(302, "credential", assertion)
	post(200, "credential", assertion)
}
