package extensions_test

import (
	"fmt"
	"html"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// hostedPage is a browser that visits the sign-in page of acme/shop.
type hostedPage struct {
	*simulatedBrowser
	world *apitest.World
	admin *apitest.Rest
}

func openHostedPage(t *testing.T, configure func(*server.Config)) *hostedPage {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: configure})
	w.App, w.Admin = "/acme/shop", w.Acme.Owner
	guest := &apitest.Rest{T: t, Server: w.Server}
	p := &hostedPage{newBrowser(guest, nil), w, guest.As(w.Admin)}
	p.admin.OK("PUT", "", fmt.Sprintf(`{"redirect_uris":["myapp://callback","localhost:3000",%q]}`, resttest.LandingURL))
	return p
}

// click follows the link with the given text on the sign-in form, and returns the next page.
func (p *hostedPage) click(text string) string {
	p.Helper()
	_, _, page := p.visit(p.form(), nil)
	query := resttest.Submatch(p.T, page, `<a href="([^"]+)">`+regexp.QuoteMeta(text)+`</a>`)
	_, _, page = p.visit(p.URL+p.App+"/authorize"+html.UnescapeString(query), nil)
	return page
}

// submit posts the hidden fields of a page. pairs holds the names and values of further fields.
func (p *hostedPage) submit(page string, pairs ...string) (status int, to, next string) {
	p.Helper()
	form := url.Values{}
	for _, m := range regexp.MustCompile(`type="hidden" name="([^"]+)" value="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		form.Set(m[1], html.UnescapeString(m[2]))
	}
	for pair := range slices.Chunk(pairs, 2) {
		form.Set(pair[0], pair[1])
	}
	return p.visit(p.URL+p.App+"/authorize", form)
}

func (p *hostedPage) signUp(page, name string, pairs ...string) (status int, to, next string) {
	p.Helper()
	return p.submit(page, append([]string{"username", name, "email", name + "@example.test", "password", apitest.Password}, pairs...)...)
}

// wantNoSignUp verifies that a sign-up displays the message and creates no user.
func (p *hostedPage) wantNoSignUp(message, page string, pairs ...string) {
	p.Helper()
	if _, to, next := p.signUp(page, "eve", pairs...); to != "" || !strings.Contains(html.UnescapeString(next), message) {
		p.Errorf("%q: want %q, got %s %s", pairs, message, to, next)
	}
	if a := p.admin.Request("GET", "/users/eve", ""); a.Status != http.StatusNotFound {
		p.Fatalf("%q: the user exists: %s", pairs, a.Body)
	}
}

func TestHostedSignUpFollowsTheRulesOfGuests(t *testing.T) {
	p := openHostedPage(t, nil)
	p.admin.OK("PUT", "/users/_settings", `{"schema":{"required":["username","age","terms"],"properties":{
		"age":{"type":"integer","minimum":16,"title":"Your age"},"terms":{"type":"boolean","const":true}}}}`)
	resttest.ShopIn(p.world).Deploy(`export const check = before('users', ({ entity, admin }) => {
		if (entity.age === 99) throw new Rejection('closed', 'No more places')
		return { ...entity, byAdmin: admin }
	})`)
	page := p.click("Sign up")
	if !strings.Contains(page, ">Your age</label>") || strings.Contains(page, "profile.username") {
		t.Errorf("form: %s", page)
	}
	valid := []string{"profile.age", "30", "profile.terms", "true"}
	for _, c := range [][3]string{
		{"password", "abc", "at least 4 characters"},
		{"password", "", "Please enter"},
		{"email", "", "Please enter"},
		{"username", "LEE", "An account with this username already exists."},
		{"username", "me", `role="alert"`},
		{"profile.age", "15", "16"},
		{"profile.age", `30,"admin":true`, "integer"},
		{"profile.age", "99", "No more places"},
		{"profile.terms", "false", "terms"},
		{"form_token", "", "expired"},
		{"redirect_uri", "https://evil.example/", "do not match"},
		{"client_id", "other", "Invalid client_id"},
		{"access_token", p.Admin, "does not allow signing up"},
	} {
		p.wantNoSignUp(c[2], page, slices.Concat(valid, c[:2])...)
	}

	_, to, next := p.signUp(page, "ann", slices.Concat(valid, []string{"profile.role", "admin", "role", "admin"})...)
	if to == "" {
		t.Fatal(next)
	}
	if username, email := p.signedIn(to); username != "ann" || email != "ann@example.test" {
		t.Errorf("signed in as %s, %s", username, email)
	}
	if ann := p.admin.OK("GET", "/users/ann", "").Entity(); fmt.Sprintf("%v %v %v %v", ann["age"], ann["terms"], ann["byAdmin"], ann["role"]) != "30 true false <nil>" {
		t.Errorf("user: %v", ann)
	}

	p.admin.OK("PUT", "", `{"sign_in_settings":{"requireMfa":true}}`)
	if _, to, next := p.signUp(page, "bob", valid...); to != "" || !strings.Contains(next, "requires two-factor authentication") {
		t.Errorf("sign-up with a required second factor: %s %s", to, next)
	}

	p.admin.OK("DELETE", "/roles/guest/permissions?permission=post:/users", "")
	if _, _, page := p.visit(p.form()+"&sign_up=true", nil); strings.Contains(page, "sign_up") {
		t.Errorf("closed application offers a sign-up: %s", page)
	}
	p.wantNoSignUp("does not allow signing up", page, valid...)
}

func TestHostedSignUpSharesTheLimitOnTakenNames(t *testing.T) {
	p := openHostedPage(t, nil)
	page := p.click("Sign up")
	for range 200 { // This exceeds the limit even if a new time window starts.
		if status, _, _ := p.signUp(page, "lee"); status == http.StatusTooManyRequests {
			return
		}
	}
	t.Error("the form reveals any number of usernames")
}

func TestHostedSignUpAwaitsActivation(t *testing.T) {
	p := openHostedPage(t, nil)
	p.admin.OK("PUT", "", `{"registration_requires_email_confirmation":true}`)
	_, to, page := p.signUp(p.click("Sign up"), "ann", "activated", "true")
	if to != "" || !strings.Contains(page, "Open the link") {
		t.Fatalf("%s %s", to, page)
	}
	credentials := []string{"username", "ann", "password", apitest.Password}
	if _, _, next := p.submit(page, credentials...); !strings.Contains(next, "user not activated") {
		t.Errorf("sign-in before the confirmation: %s", next)
	}
	p.world.OK(formOf(p.world, p.Emails.Take(t, "user-confirmation", "ann@example.test").Link))
	_, to, _ = p.submit(page, credentials...)
	p.signedIn(to)

	p.admin.OK("PUT", "", `{"registration_requires_email_confirmation":false,"registration_requires_admin_approval":true}`)
	if _, to, page := p.signUp(p.click("Sign up"), "bob"); to != "" || !strings.Contains(page, "administrator has approved") {
		t.Errorf("%s %s", to, page)
	}
}

func TestHostedSignUpLinksKeepTheScheme(t *testing.T) {
	p := openHostedPage(t, func(c *server.Config) {
		c.API.TrustedProxies, c.API.BaseURL = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, ""
	})
	p.admin.OK("PUT", "", `{"registration_requires_email_confirmation":true}`)
	signUp := formOf(p.world, p.form()+"&sign_up=true", "username", "ann", "email", "ann@example.test", "password", apitest.Password)
	signUp.Header = map[string]string{"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": "https"}
	p.world.OK(signUp)
	if link := p.Emails.Take(t, "user-confirmation", "ann@example.test").Link; !strings.HasPrefix(link, "https://") {
		t.Errorf("link: %s", link)
	}
}

func TestHostedSignUpKeepsDigitsInANullableString(t *testing.T) {
	p := openHostedPage(t, nil)
	p.admin.OK("PUT", "/users/_settings", `{"schema":{"required":["zip"],"properties":{"zip":{"type":["string","null"]}}}}`)
	if _, to, next := p.signUp(p.click("Sign up"), "ann", "profile.zip", "12345"); to == "" {
		t.Error(next)
	}
}

func TestHostedSignUpLimitsItsFields(t *testing.T) {
	p := openHostedPage(t, nil)
	var names []string
	for i := range 101 {
		names = append(names, fmt.Sprintf(`"p%d"`, i))
	}
	p.admin.OK("PUT", "/users/_settings", `{"schema":{"required":[`+strings.Join(names, ",")+`]}}`)
	page := p.click("Sign up")
	if n := strings.Count(page, `name="profile.`); n != 100 {
		t.Errorf("form has %d profile fields, want 100", n)
	}
	p.wantNoSignUp("p100", page)
}

func TestHostedPasswordResetLeadsBackToTheApplication(t *testing.T) {
	p := openHostedPage(t, func(c *server.Config) { c.Accounts.RevealAccounts = true })
	p.OK("POST", "/users", `{"username":"ann","email":"ann@example.test","password":"forgotten"}`)
	form := p.click("Forgot password?")
	var page string
	responses := map[string]bool{}
	for _, name := range []string{"unknown@example.test", "ann@example.test"} {
		var status int
		status, _, page = p.submit(form, "username", name)
		variable := regexp.MustCompile(`nonce="[^"]+"|name="form_token" value="[^"]+"|` + name)
		responses[fmt.Sprint(status, variable.ReplaceAllString(page, ""))] = true
	}
	if len(responses) != 1 || !strings.Contains(page, "If the account exists") {
		t.Errorf("responses: %v", responses)
	}

	link := p.Emails.Take(t, "user-password-reset", "ann@example.test").Link
	done := p.world.OK(formOf(p.world, link, "password1", "another-pw-1", "password2", "another-pw-1"))
	if !strings.Contains(done.Text, `href="`+resttest.LandingURL+`" rel="noreferrer">Return to the application`) {
		t.Errorf("final page: %s", done.Text)
	}
	_, to, _ := p.submit(page, "username", "ann", "password", "another-pw-1")
	p.signedIn(to)
}

func TestHostedPasswordResetRequiresTheCaptcha(t *testing.T) {
	p := openHostedPage(t, func(c *server.Config) {
		c.Challenge = resttest.Captcha{}
	})
	_, _, form := p.submit(p.click("Forgot password?"), "username", "lee")
	if !strings.Contains(form, "Incorrect Captcha") {
		t.Errorf("request without a solution: %s", form)
	}
	if _, _, page := p.submit(form, "username", "lee", "g-recaptcha-response", "solved"); !strings.Contains(page, "If the account exists") {
		t.Errorf("request with the solution: %s", page)
	}
}

func TestHostedSignInExplainsThrottling(t *testing.T) {
	p := openHostedPage(t, nil)
	guess := formOf(p.world, p.form(), "username", "lee", "password", "wrong")
	a := p.world.Request(guess)
	for i := 0; i < 200 && a.Status == http.StatusOK; i++ {
		a = p.world.Request(guess)
	}
	if a.Status != http.StatusTooManyRequests || !strings.Contains(a.Text, `role="alert">Too many sign-in attempts`) {
		t.Errorf("%d %s", a.Status, a.Text)
	}
}
