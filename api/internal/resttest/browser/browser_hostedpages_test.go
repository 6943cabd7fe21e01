//go:build browser

package browser_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestBrowserHostedPagesAreAccessible signs up and resets a password on branded pages. It verifies
// that each page shows the logo, fits a small screen and has no serious violation of axe-core.
func TestBrowserHostedPagesAreAccessible(t *testing.T) {
	frontEnd := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/logo.svg" {
			_, _ = io.WriteString(w, "<!doctype html><h1>Front end</h1>")
			return
		}
		w.Header().Set("Content-Type", "image/svg+xml")
		_, _ = io.WriteString(w, `<svg xmlns="http://www.w3.org/2000/svg" width="90" height="90"><circle cx="45" cy="45" r="36" fill="none" stroke="#123" stroke-width="16"/></svg>`)
	}))
	t.Cleanup(frontEnd.Close)
	w := apitest.NewWorld(t)
	put := func(path string, body any) {
		w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: body})
	}
	brand := func(color string) {
		put(shopSettings+"/branding", apitest.Object{"displayName": "Corner Shop", "logoUrl": frontEnd.URL + "/logo.svg", "color": color})
	}
	put("/acme/shop", apitest.Object{"redirect_uris": []string{frontEnd.URL}, "registration_requires_email_confirmation": true})
	put("/acme/shop/users/_settings", `{"schema":{"required":["plan","terms"],"properties":{
		"plan":{"title":"Plan","enum":["Free","Team"]},"terms":{"title":"I accept the terms","type":"boolean"}}}}`)
	put("/acme/shop", `{"sign_in_settings":{"emailCode":true}}`)
	signIn := w.URL + "/acme/shop/authorize?" + url.Values{"client_id": {apitest.ClientID(w.Acme.Client)}, "redirect_uri": {frontEnd.URL}}.Encode()

	v, script := visit(t, w.URL), axe(t)
	// check waits for the page that contains text, and inspects it in both color schemes.
	check := func(text string) {
		t.Helper()
		v.see(fmt.Sprintf(`//main[contains(., %q)]`, text))
		v.run(`document.getElementById("logo").decode()`)
		v.run("(() => {" + script + "})()")
		for scheme, width := range map[string]int64{"light": 1280, "dark": 320} {
			v.do(chromedp.EmulateViewport(width, 740), chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
				features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}
				_, err := cdp.Call(ctx, tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features})
				return err
			}))
			if v.run(`document.documentElement.scrollWidth > innerWidth`) == "true" {
				t.Errorf("%s: the page is wider than %d", text, width)
			}
			found := v.run(`axe.run(document, {preload: false}).then(({violations}) => violations.filter(v => ["serious", "critical"].includes(v.impact)).map(v => v.id + ": " + v.nodes.map(n => n.html).join(" ")).join("\n"))`)
			if found != "" {
				t.Errorf("%s, %s: %s", text, scheme, found)
			}
		}
	}
	submit := func(button string, pairs ...string) {
		t.Helper()
		for i := 0; i < len(pairs); i += 2 {
			v.fill(fmt.Sprintf("[name=%q]", pairs[i]), pairs[i+1])
		}
		v.click(button)
	}

	// The grays are the last one with white text and the first one with black text.
	for _, color := range []string{"", "#ffffff", "#000000", "#757575", "#767676", "#ffe600", "#0f766e"} {
		brand(color)
		v.do(chromedp.Navigate(signIn))
		check("Forgot password?")
	}
	if got := v.run(`getComputedStyle(document.querySelector("button")).backgroundColor`); got != "rgb(15, 118, 110)" {
		t.Errorf("the button's color is %s", got)
	}

	v.click("Sign up")
	check("Create Account")
	v.do(chromedp.Click(chromedp.CSS("[type=checkbox]")))
	submit("Create account", "username", "ann", "email", "ann@example.test", "password", "abc", "profile.plan", "Team")
	check("at least 4 characters")
	submit("Create account", "password", apitest.Password) // The form keeps the other values.
	check("Your account has been created")
	if a := w.OK(apitest.Call{Path: "/acme/shop/users/ann", Token: w.Acme.Owner}); a.Str("entities", 0, "plan") != "Team" || a.Get("entities", 0, "terms") != true {
		t.Errorf("user: %s", a.Text)
	}
	v.do(chromedp.Navigate(w.Emails.Take(t, "user-confirmation", "ann@example.test").Link))
	check("Confirm Email Address")
	v.click("Confirm")
	check("Return to Corner Shop")

	v.do(chromedp.Navigate(signIn))
	v.click("Forgot password?")
	check("We will email you")
	submit("Send reset link", "username", "ann")
	check("If the account exists")
	v.do(chromedp.Navigate(w.Emails.Take(t, "user-password-reset", "ann@example.test").Link))
	check("Confirm new password")
	submit("Set password", "password1", "another-password", "password2", "another-password")
	check("New password set")
	v.click("Return to Corner Shop")
	v.see(`//h1[.="Front end"]`)

	v.do(chromedp.Navigate(signIn))
	submit("Email me a code", "username", "ann@example.test")
	check("Code from the email")
	put("/acme/shop", `{"sign_in_settings":{"requireMfa":true}}`)
	v.do(chromedp.Navigate(signIn))
	submit("Sign in", "username", "ann", "password", "another-password")
	check("Scan this code")
	v.do(chromedp.Navigate(signIn + "&response_type=token"))
	check("invalid sign-in request")
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}
