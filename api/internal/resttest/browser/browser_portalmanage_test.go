//go:build browser

package browser_test

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	managedApp      = "/acme/sandbox"
	managedSettings = "/management/orgs/acme/apps/sandbox"
)

// appManager drives the management pages and checks their effects through the REST API.
type appManager struct {
	*visitor
	api *apitest.Rest
}

func startAppManager(t *testing.T, username, password string) *appManager {
	t.Helper()
	s := apitest.Start(t)
	m := &appManager{visit(t, s.URL), &apitest.Rest{T: t, Server: s, Token: s.Admin}}
	m.call("PUT", managedSettings+"/access", `{"access":"owner"}`)
	m.signIn(username, password)
	t.Cleanup(func() {
		for _, complaint := range m.takeComplaints() {
			t.Errorf("browser console error: %s", complaint)
		}
	})
	return m
}

// call sends a request as an administrator, and fails the test unless it succeeds.
func (m *appManager) call(method, path, body string) apitest.Response {
	m.t.Helper()
	resp, err := m.api.Do(method, path, m.api.Admin, body)
	if err != nil || resp.Status != 200 {
		m.t.Fatalf("%s %s: %v %s", method, path, err, resp.Body)
	}
	return resp
}

// await waits until the response for path contains each of the strings.
func (m *appManager) await(path string, wants ...string) {
	m.t.Helper()
	for _, want := range wants {
		waittest.Until(m.t, path+" contains "+want, func() bool {
			return strings.Contains(m.call("GET", path, "").Body, want)
		})
	}
}

// wantStatus checks the status of a GET request to the application.
func (m *appManager) wantStatus(token, path string, status int) {
	m.t.Helper()
	if resp := m.api.As(token).Request("GET", path, ""); resp.Status != status {
		m.t.Fatalf("GET %s: status %d, want %d: %s", path, resp.Status, status, resp.Body)
	}
}

func (m *appManager) openPage(name string) {
	m.t.Helper()
	m.open("#" + managedApp + "/" + name)
}

// activate clicks an element from a script, because elements move while lists are loading.
func (m *appManager) activate(xpath string) {
	m.t.Helper()
	waittest.Until(m.t, "the page has "+xpath, func() bool {
		return m.run(fmt.Sprintf(`(e => !!e && !e.disabled && !e.click())(
			document.evaluate(%q, document).iterateNext())`, xpath)) == "true"
	})
}

// choose fills in fields, given as pairs of a name and a value, and then clicks a button or a link.
func (m *appManager) choose(label string, fields ...string) {
	m.t.Helper()
	for i := 0; i < len(fields); i += 2 {
		m.fill("[name="+fields[i]+"]", fields[i+1])
	}
	const scope = `(//dialog[@open]|//main[not(.//dialog[@open])])`
	m.activate(fmt.Sprintf(`%s//*[self::button or self::a][normalize-space()=%q]`, scope, label))
}

func (m *appManager) toggle(names ...string) {
	m.t.Helper()
	for _, name := range names {
		m.activate(fmt.Sprintf(`//input[@name=%q]`, name))
	}
}

func TestBrowserPortalManagesUsers(t *testing.T) {
	m := startAppManager(t, "dana", "dana-secret")
	const lee = managedApp + "/users/lee"
	m.api.OK("POST", "/users", `{"username":"bo","email":"bo@example.test"}`)
	m.call("PUT", managedApp, `{"registration_requires_email_confirmation":true}`)
	m.openPage("users/bo")
	m.choose("Mark as verified")
	m.await(managedApp+"/users/bo", `"confirmed":true`)

	m.openPage("users")
	m.choose("New user")
	m.toggle("verified")
	m.choose("Create user", "username", "lee", "name", "Lee O'Neil", "email", "lee@example.test", "password", "lee-secret")
	m.see(`//tr[td="lee"][td="Verified"][td="Active"]`)
	token := m.api.Login(managedApp, "lee", "lee-secret")
	m.fill(`[aria-label="Search users"]`, "o'ne")
	m.see(`//p[.="1 user"]`)
	m.choose("lee")
	m.choose("Sessions")
	m.choose("Revoke")
	m.see(`//p[.="No active sessions."]`)
	m.wantStatus(token, "/users/me", 401)

	m.choose("Credentials")
	m.choose("Set password", "newpassword", "new-secret")
	m.see(`//dialog//span[.="Done."]`)
	token = m.api.Login(managedApp, "lee", "new-secret")
	m.choose("Account")
	m.choose("Disable user")
	m.await(lee, `"disabled":true`)
	m.wantStatus(token, "/users/me", 401)
	m.choose("Enable user")
	m.await(lee, `"disabled":false`)

	user := m.api.As(m.api.Login(managedApp, "lee", "new-secret"))
	setup, _ := user.Request("POST", "/users/me/_mfa", `{"password":"new-secret"}`).Fields["data"].(map[string]any)
	code := oneTimeCodeAt(t, fmt.Sprint(setup["secret"]), time.Now())
	user.Request("PUT", "/users/me/_mfa", fmt.Sprintf(`{"mfa_code":%q}`, code))
	m.choose("Credentials")
	m.choose("Reset second factor")
	m.await(lee+"/_mfa", `"enabled":false`)

	m.choose("Account")
	m.choose("Delete user")
	m.see(`//h3[.="No matching users"]`)
	m.wantStatus(m.api.Admin, "/users/lee", 404)

	for i := range 50 {
		m.api.OK("POST", "/users", fmt.Sprintf(`{"username":"user%d"}`, i))
	}
	m.openPage("users")
	m.choose("Next")
	m.see(`//main[.//p="51 users"]//tbody[count(tr)=1]`)
}

func TestBrowserPortalManagesTeams(t *testing.T) {
	m := startAppManager(t, "dana", "dana-secret")
	m.api.OK("POST", "/users", `{"username":"lee","email":"lee@example.test"}`)
	m.openPage("teams")
	m.choose("Enable teams", "roles", "admin, member, viewer", "invitationUrl", "https://app.example/join")
	m.await(managedSettings+"/config", `"viewer"`, "https://app.example/join")
	m.choose("New team")
	m.choose("Create team", "name", "Design")
	m.choose("Add member", "user", "lee@example.test")
	team := managedApp + "/_teams/" + apitest.UUIDOf(t, m.api.OK("GET", "/_teams", ""))
	m.await(team+"/members", `"role":"member"`)
	m.fill(`[aria-label="Role of lee"]`, "viewer")
	m.await(team+"/members", `"role":"viewer"`)
	m.choose("Remove")
	m.await(team+"/members", `"entities":[]`)
	m.choose("Invitations")
	m.choose("Invite", "email", "bo@example.test", "role", "admin")
	m.await(team+"/invitations", `"email":"bo@example.test","role":"admin"`)
	m.choose("Revoke")
	m.await(team+"/invitations", `"entities":[]`)
	m.choose("General")
	m.choose("Delete team")
	m.await(managedApp+"/_teams", `"entities":[]`)
	m.choose("Disable teams")
	m.see(`//h2[.="Teams are not enabled"]`)
	m.wantStatus(m.api.Admin, "/_teams", 404)
}

func TestBrowserPortalManagesSignInAndEmail(t *testing.T) {
	m := startAppManager(t, "dana", "dana-secret")
	m.openPage("sign-in")
	m.toggle("registration_requires_email_confirmation", "emailCode", "passkeys", "anonymous")
	m.choose("Save sign-up settings")
	m.choose("Save methods", "anonymousExpiryDays", "7", "rpId", "app.example", "origins", "https://app.example")
	m.choose("Save session settings", "hours", "2", "redirects", "https://app.example/back\n")
	m.await(managedSettings+"/config", `"requireEmailConfirmation":true`, `"emailCode":true`,
		`"anonymousExpiryDays":7`, `"rpId":"app.example"`, `"tokenTtl":7200000`, `["https://app.example/back"]`)

	m.choose("Add provider")
	m.choose("Save", "provider_key", "acme-id", "issuer", "https://id.example.test", "client_ids", "web", "client_secret", "hush")
	m.await(managedApp+"/roles/guest/permissions", "/auth/acme-id")
	m.choose("Edit")
	m.choose("Save", "client_ids", "web, ios", "token_endpoint_auth_method", "client_secret_post")
	m.await(managedSettings+"/sia-provider", `["web","ios"]`, "client_secret_post")
	m.see(`//main[not(.//dialog)]`)
	m.choose("Edit")
	m.see(`//dialog[@open]//input[@name="client_ids"][@value="web, ios"]`) // The list has been reloaded.
	m.choose("Save", "client_ids", "web")
	m.await(managedSettings+"/sia-provider", `["web"]`, "client_secret_post")
	m.choose("Remove")
	m.await(managedSettings+"/sia-provider", `"data":{}`)

	m.openPage("email")
	m.choose("Save", "displayName", "Shop", "logoUrl", "https://shop.example/logo.svg", "color", "#0f766e")
	m.await(managedSettings+"/branding", `"displayName":"Shop","logoUrl":"https://shop.example/logo.svg","color":"#0f766e"`)
	// The server must accept the initial text of every template.
	for row := 1; row <= 10; row++ {
		m.activate(fmt.Sprintf(`//tbody/tr[%d]//button`, row))
		m.choose("Save template", "subject", fmt.Sprintf("${app_name} %d", row))
		m.see(fmt.Sprintf(`//main[not(.//dialog)]//tbody/tr[%d][td="Custom"]`, row))
	}
	m.await(managedSettings+"/branding", `"user-password-reset":{"subject":"${app_name} 2"`)
	m.choose("Reset your password")
	m.choose("Restore default")
	m.see(`//tbody[count(tr[td="Custom"])=9]/tr[2][td="Default"]`)
}

func TestBrowserPortalManagesKeysAndAudit(t *testing.T) {
	m := startAppManager(t, "dana", "dana-secret")
	m.openPage("keys")
	m.choose("New key")
	m.choose("Create key", "name", "reports", "permissions", "get:/roles/**", "rules", "bypass", "days", "30")
	m.see(`//main//pre`)
	key := m.run(`document.querySelector("main pre").textContent`)
	m.wantStatus(key, "/roles", 200)
	m.wantStatus(key, "/users", 401)
	m.choose("Revoke")
	m.see(`//h3[.="No API keys yet"]`)
	m.wantStatus(key, "/roles", 401)

	m.await("/management/orgs/acme/audit", "key.create", "key.revoke")
	m.openPage("audit")
	m.fill(`[aria-label="Action"]`, "key")
	m.see(`//tbody[count(tr)=2]`)
	m.choose("key.create")
	m.see(`//dialog//dl[dd="dana"][contains(., "reports")]`)

	m.openPage("usage")
	m.choose("Save", "userBytes", "1.5")
	m.await(managedSettings+"/quota", `"userBytes":1572864`)
}

func TestBrowserPortalManagesFunctions(t *testing.T) {
	m := startAppManager(t, "dana", "dana-secret")
	const functions = managedSettings + "/functions"
	m.openPage("functions")
	m.see(`//h3[.="No functions are deployed"]`)
	bundle, err := json.Marshal(map[string]string{"code": `import { action, mutation } from 'trellis'
		export const sync = action(async ctx => {
			if (!ctx.secrets.TOKEN) throw new Error('missing token')
			await ctx.app.collection('results').create({ token: ctx.secrets.TOKEN })
		})
		export const yearly = mutation({ cron: '0 3 1 1 *' }, async ctx => {
			await ctx.schedule(sync, {})
			await ctx.schedule(later, {}, { at: Date.now() + 1e9 })
			return 42
		})
		export const later = mutation(() => {})`})
	if err != nil {
		t.Fatal(err)
	}
	m.call("PUT", functions, string(bundle))
	m.openPage("functions?tab=cron")
	m.see(`//tr[td="0 3 1 1 *"]//time`)
	m.choose("Run …")
	m.choose("Run")
	m.see(`//dialog//pre[.="42"]`)
	m.run(`document.querySelector(".trail summary").click()`)
	m.see(`//aside//pre[contains(., "_functions/yearly")][contains(., "{…}")]`)

	m.openPage("functions?tab=queue")
	m.activate(`//tr[td="later"]//button[.="Delete"]`)
	m.await("/management/orgs/acme/audit?result=success", "functions.call.delete")
	m.choose("Retry now")
	m.await("/management/orgs/acme/audit", "functions.call.retry")
	m.choose("Logs")
	m.choose("sync")
	m.see(`//dialog//pre[contains(., "missing token")]`)

	m.openPage("secrets")
	m.choose("New secret")
	m.choose("Save", "name", "TOKEN", "value", "first\nsecond")
	m.await(functions+"/secrets", "TOKEN")
	m.api.OK("POST", "/_functions/sync", "{}")
	m.await(managedApp+"/results", `"token":"first\nsecond"`)
	m.choose("Delete")
	m.await(functions+"/secrets", `"data":[]`)
}

func TestBrowserPortalManagesSiteAndQuota(t *testing.T) {
	m := startAppManager(t, apitest.SuperuserName, apitest.SuperuserPassword)
	const site = managedSettings + "/site"
	var archive bytes.Buffer
	w, file := tar.NewWriter(&archive), filepath.Join(t.TempDir(), "site.tar")
	err := w.AddFS(fstest.MapFS{"index.html": {Data: []byte("Hello")}, ".env": {}})
	if err = errors.Join(err, w.Close(), os.WriteFile(file, archive.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	for release := 1; release <= 2; release++ {
		m.openPage("site")
		m.do(chromedp.SetUploadFiles(chromedp.CSS("[name=archive]"), []string{file}))
		m.choose("Deploy")
		m.await(site, fmt.Sprintf(`"active":%d`, release))
		m.do(chromedp.WaitReady(chromedp.Search(`//p[contains(., "skipped hidden .env")]`)))
	}
	m.choose("Roll back")
	m.await(site, `"active":1`)
	m.choose("Approve", "host", "shop.example.org")
	m.await(site, "shop.example.org")
	m.choose("Revoke")
	m.see(`//main[not(.//a[contains(., "shop.example.org")])]`)
	m.choose("Undeploy")
	m.await(site, `"releases":[]`)

	m.openPage("usage")
	m.see(`//input[@name="userBytes"]`)
	m.call("PUT", managedSettings+"/quota", `{"userBytes":4096}`)
	m.choose("Save", "bytes", "2")
	m.await(managedSettings+"/quota", `"bytes":2097152`)
	m.await(managedSettings+"/quota", `"userBytes":4096`)
	m.see(`//meter`)
}
