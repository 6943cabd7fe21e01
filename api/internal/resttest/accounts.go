package resttest

import (
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/server"
)

const (
	// OperatorEmail is the address of the operator of a server that [NewRegistrationWorld] starts.
	OperatorEmail = "ops@example.org"
	// ShopToken is the token endpoint of acme/shop.
	ShopToken = "/acme/shop/token"
	// ShopUsers is the path of the users of acme/shop.
	ShopUsers = "/acme/shop/users"
	// MyFactor is the path of the caller's second factor in acme/shop.
	MyFactor = "/acme/shop/users/me/_mfa"
	// MyPasskeys is the path of the caller's passkeys in acme/shop.
	MyPasskeys = "/acme/shop/users/me/_passkeys"
	// MyProviders is the path of the caller's linked identities in acme/shop.
	MyProviders = "/acme/shop/users/me/_providers"
	// OwnProviders is the path of the caller's linked identities, relative to an application.
	OwnProviders = "/users/me/_providers"
	// WithPassword is a JSON member with the password of the users in tests of identity providers.
	WithPassword = `"password":"correct horse"`
	// ShopOrigin is the origin of the web client of acme/shop.
	ShopOrigin = "https://shop.example"
	// LocalOrigin is the origin of that client during development.
	LocalOrigin = "http://localhost:8080"
	// ResetEmail is the kind of the email that resets a user's password.
	ResetEmail = "user-password-reset"
	// AnasAddress is the email address of the user Ana.
	AnasAddress = "ana@example.org"
	// PortalKey is the hex-encoded key that encrypts the session cookie in tests. The real portal
	// generates a random key.
	PortalKey = "0000000000000000000000000000000000000000000000000000000000000000"
)

// NewRegistrationWorld returns a test server with the given registration settings.
func NewRegistrationWorld(t *testing.T, configure func(*accounts.Registration)) *apitest.World {
	t.Helper()
	r := accounts.Registration{Operator: OperatorEmail}
	configure(&r)
	w := apitest.NewEmptyWorldWith(t, t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.Accounts.Registration = r
	}})
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	return w
}

// RegisterOrganization creates an organization and returns the response.
func RegisterOrganization(w *apitest.World, name string) apitest.Result {
	w.T.Helper()
	return w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{
		"organization": name, "username": name + "owner", "name": "Dana <Roe>", "email": name + "@example.org", "password": apitest.Password,
		"activated": true, "confirmed": true,
	}})
}

// PathOf strips the scheme and host from a link. For an activation or confirmation link, it returns
// Usergrid's route, which acts on GET, instead of the route of the form.
func PathOf(w *apitest.World, link string) string {
	w.T.Helper()
	path, ok := strings.CutPrefix(link, w.URL)
	if !ok {
		w.T.Errorf("link %q does not point to the server", link)
	}
	return strings.NewReplacer("/_activate?", "/activate?", "/_confirm?", "/confirm?").Replace(path)
}

// TokenIn returns the text after "token=" in an email.
func TokenIn(m apitest.Email) string {
	_, token, _ := strings.Cut(m.Text, "token=")
	return token
}

// SignInAdmin returns the token request of an administrator with the default password.
func SignInAdmin(username string) apitest.Call {
	return apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "password", "username": username, "password": apitest.Password}}
}

// SignInUser returns the token request of a user of acme/shop with the default password.
func SignInUser(name string) apitest.Call {
	return apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "password", "username": name, "password": apitest.Password}}
}

// RegisterUser signs up a user of acme/shop, and checks that the user is not yet activated.
func RegisterUser(w *apitest.World, name string) apitest.Result {
	w.T.Helper()
	a := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: apitest.Object{"username": name, "name": name, "email": name + "@example.org", "password": apitest.Password}})
	if a.Get("entities", 0, "activated") != false {
		w.T.Error(a.Text)
	}
	return a
}

// SetShopProperties updates the properties of the shop application.
func SetShopProperties(w *apitest.World, properties apitest.Object) {
	w.T.Helper()
	_ = w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: properties})
}

// AllowRedirects returns options that allow the given redirect URIs at /management/authorize.
func AllowRedirects(t *testing.T, entries ...string) apitest.Options {
	t.Helper()
	allow, err := redirect.ParseAllow(entries)
	if err != nil {
		t.Fatal(err)
	}
	return apitest.Options{Config: func(c *server.Config) { c.Accounts.Redirects = allow }}
}

// UpgradeWithProfile returns the request that upgrades an anonymous user of acme/shop to an account
// with the address [AnasAddress] and the given profile.
func UpgradeWithProfile(token string, profile any) apitest.Call {
	body := apitest.Object{"email": AnasAddress, "password": apitest.Password, "profile": profile}
	return apitest.Call{Method: "POST", Path: ShopUsers + "/me/_upgrade", Token: token, Body: body}
}

// PasswordGrant returns a token request with a password and the code of a second factor.
func PasswordGrant(path, username, pw, code string) apitest.Call {
	return apitest.Call{Method: "POST", Path: path, Body: apitest.Object{"grant_type": "password", "username": username, "password": pw, "mfa_code": code}}
}

// OneTimeCode returns the code of a time step relative to the current one. The codes of steps 0 and
// 1 stay valid for at least 30 seconds.
func OneTimeCode(t *testing.T, secret string, step time.Duration) string {
	t.Helper()
	code, err := totp.GenerateCode(secret, time.Now().Add(step*30*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// Enroll enables a second factor, and returns its secret and the response with the recovery codes.
func Enroll(w *apitest.World, path, token, pw string) (string, apitest.Result) {
	w.T.Helper()
	secret := w.OK(apitest.Call{Method: "POST", Path: path, Token: token, Body: apitest.Object{"password": pw}}).Str("data", "secret")
	return secret, w.OK(apitest.Call{Method: "PUT", Path: path, Token: token, Body: apitest.Object{"mfa_code": OneTimeCode(w.T, secret, 0)}})
}

// SetSignIn replaces the sign-in settings and the redirect URIs of acme/shop.
func SetSignIn(w *apitest.World, settings apitest.Object) {
	w.T.Helper()
	_ = w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"sign_in_settings": settings, "redirect_uris": []string{"app.example"}}})
}

// ClientOf returns the credentials in a response as "id:secret".
func ClientOf(a apitest.Result) string {
	return a.Str("credentials", "client_id") + ":" + a.Str("credentials", "client_secret")
}
