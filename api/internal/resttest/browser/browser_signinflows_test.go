//go:build browser

package browser_test

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

const shopSettings = "/management/orgs/acme/apps/shop"

// TestBrowserAuthenticationSurvivesLeaderFailure runs every authentication flow in a browser, with
// consecutive requests on different nodes. It starts all flows, lets the leaders of all partitions
// fail in turn, and finishes all flows on the two remaining nodes.
func TestBrowserAuthenticationSurvivesLeaderFailure(t *testing.T) {
	work := startConsentingProvider(t)
	c := startBrowserCluster(t, work.Certificate())
	c.asOwner("POST", "/management/orgs/acme/apps", apitest.Object{"name": "bank"})
	redirects := []string{c.frontEnd + "/"}
	c.asOwner("PUT", "/acme/bank", apitest.Object{"redirect_uris": redirects, "sign_in_settings": apitest.Object{"requireMfa": true}})
	c.asOwner("PUT", "/acme/shop", apitest.Object{"redirect_uris": redirects, "sign_in_settings": apitest.Object{
		"emailCode": true, "anonymous": true, "trustedEmailIssuers": []string{work.URL}, "passkeys": apitest.Object{"rpId": "localhost", "origins": []string{c.frontEnd}},
	}})
	c.asOwner("POST", "/acme/shop/roles/guest/permissions", apitest.Object{"permission": "get:/auth/*"})
	c.asOwner("PUT", shopSettings+"/branding", apitest.Object{"displayName": "Corner Shop", "returnUrl": c.frontEnd + "/welcome"})
	c.asOwner("POST", shopSettings+"/sia-provider?provider_key=work", apitest.Object{"issuer": work.URL, "client_ids": work.ClientID, "client_secret": work.ClientSecret, "button": "Work"})
	c.asOwner("POST", shopSettings+"/sia-provider?provider_key=apple", startPostingApple(t))

	// A flow runs its steps before the failure, and returns a function that runs the remaining steps.
	flows := []struct {
		name  string
		start func(*tab) (finish func())
	}{
		{"TOTP", totpFlow},
		{"recovery code", recoveryCodeFlow},
		{"forced enrollment", enrollmentFlow},
		{"passkey registration", passkeyRegistrationFlow},
		{"passkey of a user", func(p *tab) func() { return passkeyFlow(p, "shop", p.addUser("shop", "pat")) }},
		{"passkey of an administrator", func(p *tab) func() { return passkeyFlow(p, "management", "acmeowner") }},
		{"emailed code", emailCodeFlow},
		{"provider joins an account", func(p *tab) func() { return providerJoinFlow(p, work) }},
		{"linking by redirect", func(p *tab) func() { return linkFlow(p, work) }},
		{"Apple", appleFlow},
		{"branded password reset", passwordResetFlow},
		{"client passkey", clientPasskeyFlow},
		{"client anonymous user", anonymousFlow},
		{"client sessions", sessionsFlow},
		{"client API key", apiKeyFlow},
	}
	run := func(name string, steps func()) {
		t.Run(name, func(sub *testing.T) {
			c.T = sub
			defer func() { c.T = t }()
			steps()
		})
	}
	finish := make([]func(), len(flows))
	for i, flow := range flows {
		run("start "+flow.name, func() { finish[i] = flow.start(c.openTab()) })
	}
	c.failLeaders()
	for i, flow := range flows {
		if finish[i] != nil { // The first part has failed otherwise.
			run("finish "+flow.name, finish[i])
		}
	}
}

// startConsentingProvider starts a provider that waits for the user to click Allow.
func startConsentingProvider(t *testing.T) *resttest.FakeProvider {
	t.Helper()
	provider := resttest.StartFakeProvider(t)
	mux := http.NewServeMux()
	mux.Handle("/", provider.Config.Handler)
	mux.HandleFunc("GET /authorize", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `<!doctype html><form method="post"><button>Allow</button></form>`)
	})
	provider.Config.Handler = mux
	return provider
}

// startPostingApple starts a fake of Apple whose page posts the result to the callback URL, and
// returns its provider settings.
func startPostingApple(t *testing.T) apitest.Object {
	t.Helper()
	apple := resttest.StartFakeApple(t)
	mux := http.NewServeMux()
	mux.Handle("/", apple.Config.Handler)
	mux.HandleFunc("GET /auth/authorize", func(w http.ResponseWriter, r *http.Request) {
		param := func(name string) string { return html.EscapeString(r.URL.Query().Get(name)) }
		_, _ = fmt.Fprintf(w, `<!doctype html><form method="post" action="%s"><input name="state" value="%s"><input name="code" value="%s">
			<input name="user" value='{"name":{"firstName":"Ann","lastName":"Lee"}}'><button>Allow</button></form>`, param("redirect_uri"), param("state"), param("nonce"))
	})
	apple.Config.Handler = mux
	return apple.Settings()
}

func (c *browserCluster) asOwner(method, path string, body any) apitest.Result {
	c.T.Helper()
	return c.OK(apitest.Call{Method: method, Path: path, Token: c.Acme.Owner, Body: body})
}

// addUser creates a user with the address NAME@example.test and returns the name.
func (c *browserCluster) addUser(app, name string) string {
	c.T.Helper()
	c.asOwner("POST", "/acme/"+app+"/users", apitest.Object{"username": name, "email": name + "@example.test", "password": apitest.Password})
	return name
}

// totpCode returns the code of a time step relative to the current one. The codes of steps 0 and 1
// stay valid for at least 30 seconds.
func (c *browserCluster) totpCode(secret string, step time.Duration) string {
	c.T.Helper()
	code, err := totp.GenerateCode(secret, time.Now().Add(step*30*time.Second))
	if err != nil {
		c.T.Fatal(err)
	}
	return code
}

// addEnrolledUser creates a user of the shop with a second factor. It returns the secret, the code
// that confirmed it, and the response with the recovery codes.
func (c *browserCluster) addEnrolledUser(name string) (secret, used string, confirmed apitest.Result) {
	c.T.Helper()
	const path = "/acme/shop/users/me/_mfa"
	token := c.UserToken("acme/shop", c.addUser("shop", name), apitest.Password)
	secret = c.OK(apitest.Call{Method: "POST", Path: path, Token: token, Body: apitest.Object{"password": apitest.Password}}).Str("data", "secret")
	used = c.totpCode(secret, 0)
	return secret, used, c.OK(apitest.Call{Method: "PUT", Path: path, Token: token, Body: apitest.Object{"mfa_code": used}})
}

// openSignIn signs out of one of the front end's clients and opens its hosted sign-in page.
func (p *tab) openSignIn(client string) {
	p.T.Helper()
	p.leave("%[1]s.signOut().then(() => %[1]s.signInWithRedirect({ client: %q }))", client, apitest.ClientID(p.Acme.Client))
}

func (p *tab) submitPassword(name string) {
	p.T.Helper()
	p.fill("username", name)
	p.fill("password", apitest.Password)
	p.click("Sign in")
}

func (p *tab) submitCode(field, code string) {
	p.T.Helper()
	p.fill(field, code)
	p.click("Continue")
}

// signedIn checks that the browser has returned to the front end with an authorization code for the
// named user, and that the code yields a working token. It returns the last submitted form.
func (p *tab) signedIn(client, name string) apitest.Call {
	p.T.Helper()
	form := p.lastPost()
	p.see("Front end")
	p.expect(name, "(await %s.finishSignIn())?.username", client)
	p.expect("true", `JSON.stringify(await %s.request("GET", "/users/me")).includes('"username":%q')`, client, name)
	return form
}

func totpFlow(p *tab) func() {
	secret, used, _ := p.addEnrolledUser("tom")
	p.openSignIn("shop")
	p.submitPassword("tom")
	p.see("Two-Factor Authentication")
	return func() {
		p.submitCode("mfa_code", used)
		p.see("incorrect or has already been used")
		p.submitCode("mfa_code", p.totpCode(secret, 1))
		p.replay(p.signedIn("shop", "tom"), "This sign-in has expired")
	}
}

func recoveryCodeFlow(p *tab) func() {
	_, _, codes := p.addEnrolledUser("rae")
	p.openSignIn("shop")
	p.submitPassword("rae")
	p.submitCode("mfa_code", codes.Str("recovery_codes", 0))
	used := p.signedIn("shop", "rae")
	p.openSignIn("shop")
	p.submitPassword("rae")
	return func() {
		p.replay(used, "This sign-in has expired")
		p.submitCode("mfa_code", codes.Str("recovery_codes", 0))
		p.see("incorrect or has already been used")
		p.submitCode("mfa_code", codes.Str("recovery_codes", 1))
		p.signedIn("shop", "rae")
		p.expect("8", "(await shop.mfa.status()).recoveryCodesLeft")
	}
}

func enrollmentFlow(p *tab) func() {
	p.openSignIn("bank")
	p.submitPassword(p.addUser("bank", "eve"))
	p.see("requires two-factor authentication")
	secret := p.eval(`document.querySelector("code").textContent`)
	return func() {
		p.submitCode("mfa_code", p.totpCode(secret, 0))
		p.expect("10", `document.querySelectorAll("li code").length`)
		recovery := p.eval(`document.querySelector("li code").textContent`)
		p.click("Continue")
		p.replay(p.signedIn("bank", "eve"), "This sign-in has expired")
		p.openSignIn("bank")
		p.submitPassword("eve")
		p.submitCode("mfa_code", recovery)
		p.signedIn("bank", "eve")
	}
}

// requestPasskey signs in with a password and stops at the form that creates a passkey.
func (p *tab) requestPasskey(name string) {
	p.T.Helper()
	p.eval(`document.querySelector("[name=add_passkey]").click()`)
	p.submitPassword(name)
}

func passkeyRegistrationFlow(p *tab) func() {
	// The authenticator is empty, so the page reports an error and the form remains usable.
	p.openSignIn("shop")
	p.check(chromedp.Do(p.ctx, chromedp.Click(chromedp.CSS("#passkey")), chromedp.WaitVisible(chromedp.CSS("#passkey-error"))))
	p.requestPasskey(p.addUser("shop", "reg"))
	p.click("Not now")
	p.signedIn("shop", "reg")
	p.openSignIn("shop")
	p.requestPasskey("reg")
	return func() {
		p.click("Create a passkey")
		p.replay(p.signedIn("shop", "reg"), "The passkey was not added")
		p.openSignIn("shop")
		p.click("Sign in with a passkey")
		p.signedIn("shop", "reg")
	}
}

func passkeyFlow(p *tab, client, name string) func() {
	p.openSignIn(client)
	p.requestPasskey(name)
	p.click("Create a passkey")
	p.signedIn(client, name)
	p.openSignIn(client)
	p.click("Sign in with a passkey")
	used := p.signedIn(client, name)
	p.openSignIn(client)
	return func() {
		p.replay(used, "This passkey cannot be used")
		p.click("Sign in with a passkey")
		p.replay(p.signedIn(client, name), "This passkey cannot be used")
	}
}

func emailCodeFlow(p *tab) func() {
	request := func(name string) string {
		p.openSignIn("shop")
		p.fill("username", p.addUser("shop", name)+"@example.test")
		p.click("Email me a code")
		return regexp.MustCompile(`\d{8}`).FindString(p.mailbox.Take(p.T, "user-sign-in-code", name+"@example.test").Text)
	}
	p.submitCode("code", request("emma"))
	used := p.signedIn("shop", "emma")
	code := request("emil")
	return func() {
		p.replay(used, "The code is incorrect or has expired")
		p.submitCode("code", "0")
		p.see("The code is incorrect or has expired")
		p.submitCode("code", code)
		p.replay(p.signedIn("shop", "emil"), "The code is incorrect or has expired")
	}
}

// allowAs approves the request on the provider's page as the user with the given address.
func (p *tab) allowAs(provider *resttest.FakeProvider, email string) {
	p.T.Helper()
	provider.Set(func() { provider.Mu.Claims = map[string]any{"sub": email, "email": email} })
	p.click("Allow")
}

func providerJoinFlow(p *tab, work *resttest.FakeProvider) func() {
	p.asOwner("PUT", "/acme/shop/users/"+p.addUser("shop", "joy"), apitest.Object{"proven": true})
	p.openSignIn("shop")
	p.click("Sign in with Work")
	p.allowAs(work, p.addUser("shop", "unverified")+"@example.test")
	p.see("An account with this email address already exists")
	p.click("Sign in with Work")
	return func() {
		p.allowAs(work, "joy@example.test")
		p.signedIn("shop", "joy")
		p.expect("work", "(await shop.providers.all()).map(link => link.provider)")

		// The form for the second factor is served at the callback URL, after a cross-site navigation.
		secret, _, _ := p.addEnrolledUser("jim")
		p.asOwner("PUT", "/acme/shop/users/jim", apitest.Object{"proven": true})
		p.openSignIn("shop")
		p.click("Sign in with Work")
		p.allowAs(work, "jim@example.test")
		p.submitCode("mfa_code", p.totpCode(secret, 1))
		p.signedIn("shop", "jim")
	}
}

func linkFlow(p *tab, work *resttest.FakeProvider) func() {
	p.eval("shop.signIn(%q, %q)", p.addUser("shop", "lin"), apitest.Password)
	p.leave(`shop.providers.linkWithRedirect({ client: %q, provider: "work" })`, apitest.ClientID(p.Acme.App))
	p.allowAs(work, "lin@work.example")
	p.expect("0", "(await shop.providers.all()).length")
	return func() {
		p.expect("lin@work.example", "(await shop.providers.finishLink({ password: %q })).subject", apitest.Password)
		p.replay(p.lastPost(), "invalid_grant")
		p.openSignIn("shop")
		p.click("Sign in with Work")
		p.allowAs(work, "lin@work.example")
		p.signedIn("shop", "lin")
	}
}

func appleFlow(p *tab) func() {
	p.openSignIn("shop")
	p.click("Sign in with Apple")
	return func() {
		p.click("Allow")
		callback := p.lastPost()
		if callback.Header["Sec-Fetch-Site"] != "cross-site" || callback.Header["Cookie"] != "" {
			p.T.Errorf("the callback must be a cross-site request without cookies: %v", callback.Header)
		}
		p.see("Front end")
		p.expect("Ann Lee,ann@relay.example", "shop.finishSignIn().then(user => [user.name, user.email])")
	}
}

func passwordResetFlow(p *tab) func() {
	p.open(p.baseURL + "/acme/shop/users/resetpw")
	p.see("Corner Shop")
	p.fill("email", p.addUser("shop", "rex")+"@example.test")
	p.click("Send reset link")
	mail := p.mailbox.Take(p.T, "user-password-reset", "rex@example.test")
	if !strings.Contains(mail.Subject, "Corner Shop") {
		p.T.Errorf("subject %q does not name the application", mail.Subject)
	}
	p.open(mail.Link)
	p.see("Corner Shop")
	return func() {
		p.fill("password1", "another-password")
		p.fill("password2", "another-password")
		p.click("Set password")
		p.click("Return to Corner Shop")
		p.expect(p.frontEnd+"/welcome", "location.href + document.referrer")
		p.expect("rex", `(await shop.signIn("rex", "another-password")).username`)
		p.open(mail.Link)
		p.expect("null", `document.getElementById("password1")`)
	}
}

func clientPasskeyFlow(p *tab) func() {
	p.eval("shop.signIn(%q, %q)", p.addUser("shop", "cal"), apitest.Password)
	p.expect("Laptop", `(await shop.passkeys.register({ name: "Laptop", password: %q })).name`, apitest.Password)
	p.expect("cal", "(await shop.signOut(), await shop.signInWithPasskey({ autofill: true })).username")
	used := p.lastPost()
	// Fetch the next challenge now, but delay the authenticator until the test calls touch.
	p.eval(`shop.signOut().then(() => new Promise((prompted, failed) => {
		const get = navigator.credentials.get.bind(navigator.credentials)
		navigator.credentials.get = options => new Promise(resolve => { window.touch = () => resolve(get(options)); prompted() })
		window.signingIn = shop.signInWithPasskey()
		signingIn.catch(failed)
	}))`)
	return func() {
		p.replay(used, "invalid_grant")
		p.expect("cal", "(touch(), await signingIn).username")
		p.replay(p.lastPost(), "invalid_grant")
		p.expect("Laptop", "(await shop.passkeys.all()).map(passkey => passkey.name)")
	}
}

func anonymousFlow(p *tab) func() {
	id := p.eval("(await shop.signInAnonymously()).uuid")
	return func() {
		p.open(p.frontEnd)
		p.expect("true", "shop.isAnonymous")
		p.expect("true,false", `[(await shop.upgrade({ email: "nona@example.test", password: %q })).activated, shop.isAnonymous]`, apitest.Password)
		p.expect(id, `(await shop.signOut(), await shop.signIn("nona@example.test", %q)).uuid`, apitest.Password)
	}
}

func sessionsFlow(p *tab) func() {
	p.addUser("shop", "sam")
	signIn := func(device string) apitest.Call {
		grant := apitest.Object{"grant_type": "password", "username": "sam", "password": apitest.Password}
		a := p.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: grant, Header: map[string]string{"User-Agent": device}})
		return apitest.Call{Path: "/acme/shop/users/me", Token: a.Str("access_token")}
	}
	checkStatus := func(want int, c apitest.Call) {
		p.T.Helper()
		if a := p.Request(c); a.Status != want {
			p.T.Errorf("got status %d, want %d: %s", a.Status, want, a.Text)
		}
	}
	const list = `(await shop.sessions.all()).map(s => s.current ? "current" : s.userAgent).sort()`
	phone, tablet := signIn("phone"), signIn("tablet")
	p.eval(`shop.signIn("sam", %q)`, apitest.Password)
	p.expect("current,phone,tablet", list)
	checkStatus(200, phone)
	p.eval(`shop.sessions.revoke((await shop.sessions.all()).find(s => s.userAgent === "phone"))`)
	return func() {
		checkStatus(401, phone)
		checkStatus(200, tablet)
		p.expect("current,tablet", list)
		p.eval("shop.sessions.revokeOthers()")
		checkStatus(401, tablet)
		p.expect("current", list)
	}
}

func apiKeyFlow(p *tab) func() {
	key := p.asOwner("POST", shopSettings+"/keys", apitest.Object{"name": "display", "bypassRules": true, "permissions": []string{"get:/orders/**"}})
	p.asOwner("POST", "/acme/shop/orders", apitest.Object{"name": "a"})
	p.eval(`(window.until = async condition => { while (!condition()) await new Promise(resolve => setTimeout(resolve, 10)) },
		new App(shop.url, { apiKey: %q }).collection("orders").live(
			orders => window.orders = orders.map(order => order.name).sort().join(),
			error => window.rejected ||= error.status === 401))`, key.Str("data", "key"))
	p.eval(`until(() => window.orders === "a")`)
	return func() {
		p.asOwner("POST", "/acme/shop/orders", apitest.Object{"name": "b"})
		p.eval(`until(() => window.orders === "a,b")`)
		p.asOwner("DELETE", shopSettings+"/keys/"+key.Str("data", "id"), nil)
		p.asOwner("POST", "/acme/shop/orders", apitest.Object{"name": "c"})
		p.expect("a,b", "until(() => window.rejected).then(() => orders)")
	}
}
