//go:build browser

package browser_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestBrowserPortalAccess uses the portal to set row-level rules and test them as a user,
// set rate limits and generate a secret that is displayed only once. It
// verifies that each change takes effect for other clients.
func TestBrowserPortalAccess(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	for _, name := range []string{"lee", "bo"} {
		admin.OK("POST", "/users", fmt.Sprintf(`{"username":%q,"email":"%s@example.test","password":"%s-secret"}`, name, name, name))
	}
	admin.OK("POST", "/notes", `{"name":"milk"}`)
	admin.OK("PUT", "/notes/_settings", `{"indexes":[["owner","created desc"]]}`)
	lee, bo := admin.As(admin.Login(s.App, "lee", "lee-secret")), admin.As(admin.Login(s.App, "bo", "bo-secret"))

	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/access")
	d := designer{v, s}
	d.tap(`a[href$="/design/notes?tab=rules"]`)
	// Missing rules allow everything in an open application.
	v.see(`//div[@class="design"][count(.//span[.="If permitted"]) = 4]`)
	d.write("read rule", "owner = ${user}")
	v.fill("[name=as]", "lee")
	d.tap(".design form .primary")
	v.see(`//div[@role="status"]/code[starts-with(., "owner = '")]`)
	v.click("Properties")
	d.addProperty("owner", "any", "source", "user")
	d.save()
	if settings := admin.OK("GET", "/notes/_settings", "").Body; !strings.Contains(settings, `"created desc"`) {
		t.Errorf("saving the rules dropped the index: %s", settings)
	}
	id := apitest.UUIDOf(t, lee.OK("POST", "/notes", `{"name":"of lee"}`))
	if found := apitest.Names(bo.OK("GET", "/notes", "")); found != "" {
		t.Errorf("unexpected notes visible to bo: %s", found)
	}
	v.open("#" + s.App + "/access")
	v.see(`//td[.="owner = ${user}"]`)
	v.see(`//code[.="post:/users"]`)
	d.tap(".card > header + button")
	v.see(`//p[.="Only administrators can create collections."]`)
	v.click("Also allow users")
	v.see(`//button[.="Allow only administrators"]`)
	v.see(`//select[option[.="notes"]]`)
	d.fill("[name=collection]", "notes")
	d.fill("[name=operation]", "GET")
	v.fill("[name=entity]", id)
	for user, wantText := range map[string]string{"lee": `[starts-with(., "Allowed.")]`, "bo": `[starts-with(., "Denied.")]/b[.="read"]`} {
		v.fill("[name=as]", user)
		v.click("Test")
		v.see(`//div[@role="status"]` + wantText)
	}

	v.fill("[type=number][name=user]", "1")
	v.do(chromedp.Click(chromedp.Search(`//h2[.="Rate limits"]/following::button[.="Save"]`)))
	resttest.RateClient{Rest: admin}.WaitUntilLimited("user", bo.Token)
	waittest.Until(t, "the limit is removed", func() bool {
		// Fill in the field on every attempt, because the page may still be loading and can
		// overwrite the value.
		v.fill("[type=number][name=user]", "0")
		v.do(chromedp.Click(chromedp.Search(`//h2[.="Rate limits"]/following::button[.="Save"]`)))
		_, header, _ := resttest.RateClient{Rest: admin}.Get(bo.Token)
		return header.Get("RateLimit-Policy") == ""
	})

	v.open("#" + s.App + "/settings")
	v.click("Generate new secret")
	v.see(`//pre[contains(., "client_secret=")]`)
	text := v.run(`[...document.querySelectorAll("pre")].find(e => e.textContent.includes("client_secret=")).textContent`)
	id, secret, _ := strings.Cut(strings.TrimPrefix(text, "client_id="), "\nclient_secret=")
	if a, err := s.Do("POST", s.App+"/token", "", fmt.Sprintf(`{"grant_type":"client_credentials","client_id":%q,"client_secret":%q}`, id, secret)); err != nil || a.Status != 200 {
		t.Errorf("cannot sign in with %q: %v %s", text, err, a.Body)
	}
	v.open("#" + s.App + "/settings")
	v.see(`//pre[starts-with(., "client_id=")]`)
	if text := v.run("document.body.textContent"); strings.Contains(text, secret) || strings.Contains(text, "client_secret=") {
		t.Error("secret was displayed a second time")
	}
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}
