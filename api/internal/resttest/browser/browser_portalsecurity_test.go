//go:build browser

package browser_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/webauthn"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestBrowserPortalSecurity enrolls an administrator whose organization requires a second factor,
// and signs in with each method. It then enrolls the superuser and removes that factor again.
func TestBrowserPortalSecurity(t *testing.T) {
	s := apitest.Start(t)
	post := func(method, path, token, body string) apitest.Response {
		t.Helper()
		a, err := s.Do(method, path, token, body)
		if err != nil || a.Status != 200 {
			t.Fatalf("%s %s: %v %s", method, path, err, a.Body)
		}
		return a
	}
	post("POST", "/management/orgs", "", `{"organization":"bank","username":"kim","name":"Kim","email":"kim@example.test","password":"kim-secret"}`)
	root, _ := post("POST", "/management/token", "", `{"grant_type":"password","username":"`+apitest.SuperuserName+`","password":"`+apitest.SuperuserPassword+`"}`).Fields["access_token"].(string)
	post("PUT", "/management/orgs/bank/_mfa", root, `{"required":true}`)

	// Passkeys require a host name.
	v := visit(t, strings.Replace(s.URL, "127.0.0.1", "localhost", 1))
	v.addAuthenticator()
	submitPassword := func(name, password string) {
		t.Helper()
		v.fill("[name=username]", name)
		v.fill("[name=password]", password)
		v.click("Sign in")
	}
	// submitCode uses only the keyboard, so it fails unless the field has the focus.
	submitCode := func(code string) {
		t.Helper()
		v.do(chromedp.WaitVisible(chromedp.CSS("[name=mfa_code]:focus")), chromedp.KeyEvent(code+kb.Enter))
	}
	signOut := func() {
		t.Helper()
		v.see(`//header[@class="top"]`)
		v.click("Sign out")
		v.see(`//button[.="Email me a code"]`)
	}

	v.open("")
	v.checkScreen("sign-in")
	submitPassword("kim", "kim-secret")
	v.see(`//h1[.="Account security"]/following::p[contains(., "You cannot use bank")]`)
	v.open("#/bank/sandbox")
	v.see(`//h1[.="Account security"]/following::p[contains(., "You cannot use bank")]`)
	v.checkScreen("withheld")
	secret, recovery := v.enroll("kim-secret")
	v.open("#/bank")
	v.see(`//a[text()="sandbox"]`)

	signOut()
	submitPassword("kim", "kim-secret")
	submitCode("wrong")
	v.see(`//code[.="mfa_invalid_code"]`)
	v.checkScreen("second-step")
	v.fill("[name=mfa_code]", oneTimeCodeAt(t, secret, time.Now().Add(30*time.Second))) // Enrollment used the current code.
	v.click("Verify")
	v.see(`//a[text()="sandbox"]`)

	// Changing the password keeps the session.
	v.open("#account")
	v.fill("[name=oldpassword]", "kim-secret")
	v.fill("[name=newpassword]", "new-secret")
	v.click("Change password")
	v.see(`//span[.="Done."]`)
	v.open("#security")
	v.see(`//td[.="This session"]`)

	v.click("Add passkey")
	v.fill("dialog [name=name]", markup)
	v.checkScreen("add-passkey")
	submitCode(recovery[1])
	v.see(`//td[contains(., "onerror")]`)
	v.checkScreen("security")
	signOut()
	v.click("Use a passkey")
	v.click("Remove")
	submitCode(recovery[2])
	v.see(`//p[.="No passkeys yet."]`)
	signOut()
	v.click("Use a passkey")
	v.see(`//code[.="invalid_grant"]`)

	v.click("Email me a code")
	v.fill("[name=email]", "kim@example.test")
	v.click("Send code")
	v.fill("[name=code]", regexp.MustCompile(`\b\d{8}\b`).FindString(s.Emails.Take(t, "admin-sign-in-code", "kim@example.test").Text))
	v.checkScreen("emailed-code")
	v.click("Sign in")
	submitCode(recovery[3])
	signOut()

	submitPassword(apitest.SuperuserName, apitest.SuperuserPassword)
	v.click("Revoke")
	v.do(chromedp.WaitNotPresent(chromedp.Search(`//button[.="Revoke"]`)))
	if a, err := s.Do("GET", "/management/orgs", root, ""); err != nil || a.Status != 401 {
		t.Errorf("revoked session: got %s, %v; want status 401", a.Body, err)
	}
	_, recovery = v.enroll(apitest.SuperuserPassword)
	v.click("Turn off")
	submitCode(recovery[0])
	v.see(`//b[.="Off."]`)

	if complaints := v.takeComplaints(); len(complaints) > 0 {
		t.Errorf("browser console errors: %q", complaints)
	}
}

func oneTimeCodeAt(t *testing.T, secret string, at time.Time) string {
	t.Helper()
	code, err := totp.GenerateCode(secret, at)
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// enroll sets up an authenticator app on the security page, and returns its secret and the recovery
// codes.
func (v *visitor) enroll(password string) (secret string, recovery []string) {
	v.t.Helper()
	v.click("Set up authenticator app")
	v.fill("dialog [name=password]", password)
	v.click("Continue")
	v.see(`//img[@class="qr"]`)
	v.run(`document.querySelector(".qr").decode()`)
	v.checkScreen("setup")
	secret = v.run(`document.querySelector(".secret").textContent.replaceAll(" ", "")`)
	v.fill("[name=mfa_code]", oneTimeCodeAt(v.t, secret, time.Now()))
	v.click("Turn on")
	v.see(`//pre[@class="codes"]`)
	v.checkScreen("recovery-codes")
	recovery = strings.Fields(v.run(`document.querySelector(".codes").textContent`))
	v.click("I have saved them")
	v.see(`//b[.="On."]`)
	return secret, recovery
}

// addAuthenticator adds a virtual authenticator that accepts every passkey prompt.
func (v *visitor) addAuthenticator() {
	v.t.Helper()
	v.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		if _, err := cdp.Call(ctx, tab, webauthn.Enable, webauthn.EnableParams{}); err != nil {
			return err
		}
		_, err := cdp.Call(ctx, tab, webauthn.AddVirtualAuthenticator, webauthn.AddVirtualAuthenticatorParams{Options: &webauthn.VirtualAuthenticatorOptions{
			Protocol: webauthn.AuthenticatorProtocolCtap2, Transport: webauthn.AuthenticatorTransportInternal,
			HasResidentKey: true, HasUserVerification: true, IsUserVerified: true, AutomaticPresenceSimulation: true,
		}})
		return err
	}))
}

// checkScreen verifies that the page fits a phone in dark mode and a desktop in light mode. If
// PORTAL_SCREENSHOTS names a directory, it also saves a screenshot of each layout there.
func (v *visitor) checkScreen(name string) {
	v.t.Helper()
	for _, layout := range []struct {
		width  int64
		scheme string
	}{{360, "dark"}, {1000, "light"}} {
		v.do(chromedp.EmulateViewport(layout.width, 800), chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
			media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: layout.scheme}}}
			_, err := cdp.Call(ctx, tab, emulation.SetEmulatedMedia, media)
			dir := os.Getenv("PORTAL_SCREENSHOTS")
			if err != nil || dir == "" {
				return err
			}
			shot, err := cdp.Call(ctx, tab, page.CaptureScreenshot, page.CaptureScreenshotParams{})
			if err != nil {
				return err
			}
			return os.WriteFile(filepath.Join(dir, name+"-"+layout.scheme+".png"), shot.Data, 0o600)
		}))
		if v.run("document.documentElement.scrollWidth <= innerWidth") != "true" {
			v.t.Errorf("%s is wider than %d pixels", name, layout.width)
		}
	}
}
