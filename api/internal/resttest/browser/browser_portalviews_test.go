//go:build browser

package browser_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	cdpinput "github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/trellisdb/trellis/api/apitest"
)

// axeVersion is the version of axe-core, the accessibility checker.
const axeVersion = "4.14.1"

// axe downloads axe-core from npm.
func axe(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "npm", "install", "--prefix", dir, "--ignore-scripts", "--no-audit", "--no-fund", "axe-core@"+axeVersion).CombinedOutput(); err != nil {
		t.Fatalf("npm install axe-core: %v\n%s", err, out)
	}
	script, err := os.ReadFile(filepath.Join(dir, "node_modules/axe-core/axe.min.js"))
	if err != nil {
		t.Fatal(err)
	}
	return string(script)
}

// screen is a viewport width and a color scheme.
type screen struct {
	width  int64
	scheme string
}

var allScreens = []screen{{1280, "light"}, {360, "dark"}, {360, "light"}, {1280, "dark"}}

// seriousViolations is a script that runs axe-core with its default rules on the whole document,
// and describes the serious and critical violations. Frames must be checked separately.
const seriousViolations = `axe.run(document, {resultTypes: ["violations"], iframes: false}).then(({violations}) => violations
	.filter(v => ["serious", "critical"].includes(v.impact))
	.map(v => v.id + ": " + v.nodes.slice(0, 5).map(n => n.html.slice(0, 200) + " " + n.failureSummary).join(" ")).join("\n"))`

func (v *visitor) emulate(s screen) {
	v.t.Helper()
	v.do(chromedp.EmulateViewport(s.width, 740), chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: s.scheme}}}
		_, err := cdp.Call(ctx, tab, emulation.SetEmulatedMedia, media)
		return err
	}))
}

// checkAccessibility verifies that the current page fits each screen and has no serious violation
// there. The argument script is the result of [axe].
func (v *visitor) checkAccessibility(script, name string, screens ...screen) {
	v.t.Helper()
	if v.run("typeof axe") == "undefined" {
		v.run("(() => {" + script + "})()")
	}
	for _, s := range screens {
		v.emulate(s)
		if over := v.run(`document.documentElement.scrollWidth <= innerWidth ? "" : [...document.querySelectorAll("body *")].filter(e => e.getBoundingClientRect().right > innerWidth).map(e => e.outerHTML.slice(0, 150)).slice(0, 5).join("\n")`); over != "" {
			v.t.Errorf("%s is wider than %d: %s", name, s.width, over)
		}
		if found := v.run(seriousViolations); found != "" {
			v.t.Errorf("%s, %v: %s", name, s, found)
		}
	}
}

// markup is a script injection payload that the portal must never execute. It starts with quotation
// marks so that it breaks out of any HTML attribute in which it appears unescaped.
const markup = `"'><img src=x onerror="window.ran=1"><script>window.ran=1</script>${7*7}`

// TestBrowserPortalViews opens every page with data that contains markup, and submits markup
// through every form. It verifies that no injected script runs, that axe-core reports no serious
// violations in either color scheme, and that every page fits a small phone screen.
func TestBrowserPortalViews(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	quoted, err := json.Marshal(markup)
	if err != nil {
		t.Fatal(err)
	}
	put := func(path, body string) {
		t.Helper()
		admin.OK("POST", path, strings.ReplaceAll(body, "$", string(quoted)))
	}
	put("/items", `[{"name": $, "title": $, "list": [$], "inner": {"text": $}, "location": {"latitude": 52.5, "longitude": 13.4}}, {"name": "plain", "on": true}]`)
	put("/users", `{"username": "lee", "name": $, "email": "lee@example.test", "password": "lee-secret"}`)
	put("/groups", `{"path": "staff", "title": $}`)
	put("/roles", `{"name": "editor", "title": $}`)
	put("/notifiers", `{"name": "tests", "provider": "noop", "environment": $}`)
	put("/users/lee/devices", `{"name": $, "tests.notifier.id": "abc"}`)
	put("/users/lee/notifications", `{"payloads": {"tests": $}, "debug": true}`)
	put("/events", `{"timestamp": 0, "counters": {$: 3}}`)
	put("/users/lee/likes/items/plain", "")

	v := visit(t, s.URL)
	v.signIn(apitest.SuperuserName, apitest.SuperuserPassword)
	app := "#" + s.App
	// Take the pages from the portal's own tables, so that a new page is always included.
	views := strings.Fields(v.run(`import("/portal/pages.js").then(({systemPages, applicationPages}) => [
		...Object.keys(systemPages).map(name => "#" + name), ...Object.keys(applicationPages).map(name => "` + app + `/" + name)].join(" "))`))
	views = append(views, "#/", "#/acme", "#none", app+"/design/users", app+"/design/items", app+"/users/lee")
	views = append(views, app+"/design/users?tab=rules", app+"/design/users?tab=indexes")
	for _, collection := range []string{"items", "users", "groups", "roles", "notifiers", "devices", "notifications"} {
		views = append(views, app+"/data/"+collection)
	}
	// Each entry describes how to open a dialog: the page to visit, followed by the labels of the
	// controls to click.
	opened := [][]string{
		{"#/", "New organization"}, {"#security", "Set up authenticator app"}, {"#/acme", "New application"}, {"#/acme", "Add member"}, {app + "/settings", "Delete sandbox …"},
		{app + "/data/items", "New"}, {app + "/data/items", "Edit all …"}, {app + "/data/items", "Import"}, {app + "/data/items", "Download"}, {app + "/data/items", "Code"},
		{app + "/data/items", "plain"}, {app + "/data/items", "plain", "JSON"}, {app + "/data/items", "plain", "Referenced by"},
		{app + "/data/items", "plain", "Connections"}, {app + "/data/items", "plain", "File"},
		{app + "/data/users", "lee", "Account"}, {app + "/data/groups/staff", "Members"},
	}
	for _, view := range views {
		opened = append(opened, []string{view})
	}
	loaded := func() {
		t.Helper()
		v.run(`(async () => { for (let quiet = 0; quiet < 3; quiet = /Loading …/.test(document.body.innerText) || document.querySelector("main .busy, form button:disabled") ? 0 : quiet + 1) await new Promise(done => setTimeout(done, 50)) })()`)
	}
	visitAll := func(inspect func(name string)) {
		t.Helper()
		for _, steps := range opened {
			v.open(steps[0])
			for _, text := range steps[1:] {
				v.click(text)
			}
			loaded()
			inspect(strings.Join(steps, " > "))
		}
	}

	// Submit the script injection payload through every form. An administrator could otherwise
	// store markup that runs in the browsers of other administrators.
	visitAll(func(name string) {
		v.run(`(async () => {
			for (const summary of document.querySelectorAll("main details:not([open]) > summary")) summary.click()
			const markup = ` + string(quoted) + `
			for (const form of document.querySelectorAll("main form, dialog form")) {
				if (form.querySelector("[type=file]:not([name=attachment])")) continue
				form.noValidate = true
				for (const field of form.querySelectorAll("input, textarea")) {
					if (["checkbox", "radio", "number", "file"].includes(field.type)) continue
					field.value = markup
					field.dispatchEvent(new Event("input", {bubbles: true}))
				}
				form.requestSubmit()
				await new Promise(done => setTimeout(done, 20))
			}
		})()`)
		loaded()
		if ran := v.run("window.ran"); ran != "" {
			t.Errorf("%s: a script ran", name)
		}
	})
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}

	// The remaining views need data that the forms above would have changed.
	m := &appManager{v, admin}
	const shop = "/management/orgs/acme/apps/shop"
	m.call("POST", "/management/orgs/acme/apps", `{"name":"shop","access":"owner"}`)
	m.call("PUT", shop+"/config", `{"version":1,"access":"owner","teams":{"invitationUrl":"https://app.example/join"}}`)
	m.call("PUT", shop+"/functions", `{"code":"import { mutation } from 'trellis'; export const yearly = mutation({ cron: '0 3 1 1 *' }, () => 1)"}`)
	m.call("POST", "/acme/shop/_functions/yearly", "{}")
	m.call("POST", "/acme/shop/_teams", `{"name":"Design"}`)
	opened = append(opened, []string{"#/acme/shop"}, []string{"#/acme/shop/functions"}, []string{"#/acme/shop/functions", "Run …"},
		[]string{"#/acme/shop/teams"}, []string{"#/acme/shop/teams", "Design"})

	script := axe(t)
	visitAll(func(name string) {
		v.checkAccessibility(script, name, allScreens...)
		if strings.Contains(name, "?tab=") || strings.Count(name, " > ") > 1 {
			return // Another view has the same tabs.
		}
		const tabs = `(document.querySelector("dialog[open]") ?? document).querySelectorAll("[role=tab]")`
		for i := 1; v.run(fmt.Sprintf(`%s[%d]?.click() ?? %[1]s.length > %[2]d`, tabs, i)) == "true"; i++ {
			loaded()
			v.checkAccessibility(script, fmt.Sprintf("%s > tab %d", name, i+1), allScreens...)
		}
	})
	v.open("")
	v.click("Sign out")
	v.see(`//button[.="Email me a code"]`)
	v.checkAccessibility(script, "sign-in", allScreens...)
	v.click("Email me a code")
	v.see(`//button[.="Back to sign-in"]`)
	v.checkAccessibility(script, "sign-in by email", allScreens...)
	empty := startEmptyServer(t)
	v = visit(t, empty.URL)
	v.startSetup(empty)
	v.checkAccessibility(script, "welcome", allScreens...)
}

// TestBrowserPortalByKeyboard finds an application, creates an entity and edits it using only the
// keyboard.
func TestBrowserPortalByKeyboard(t *testing.T) {
	s := apitest.Start(t)
	v := visit(t, s.URL)
	press := func(keys string) { t.Helper(); v.do(chromedp.KeyEvent(keys)) }
	// reach presses Tab until the element with the given text or label has the focus.
	reach := func(text string) {
		t.Helper()
		var passed []string
		for range 80 {
			name := v.run(`(e => (e.ariaLabel || e.labels?.[0]?.querySelector("span")?.textContent || e.textContent).trim())(document.activeElement)`)
			if name == text {
				return
			}
			passed = append(passed, name)
			press(kb.Tab)
		}
		t.Fatalf("cannot reach %q with Tab; visited %q", text, passed)
	}
	// enter focuses the element with the given text, presses Enter and waits for the expected
	// element to appear. It retries, because content that is still loading can steal the focus
	// before the key is pressed.
	enter := func(text, then string) {
		t.Helper()
		for range 10 {
			reach(text)
			// Send the key press as a single event, as a keyboard does. chromedp.KeyEvent sends a
			// second event for the typed character, which could reach the dialog that the first
			// event opened.
			v.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
				var key cdpinput.DispatchKeyEventParams
				err := json.Unmarshal([]byte(`{"type":"keyDown","key":"Enter","text":"\r","windowsVirtualKeyCode":13}`), &key)
				if err == nil {
					_, err = cdp.Call(ctx, tab, cdpinput.DispatchKeyEvent, key)
				}
				return err
			}))
			if v.run(`(async () => {
				for (let i = 0; i < 200; i++) {
					if (document.evaluate('boolean(`+then+`)', document, null, XPathResult.BOOLEAN_TYPE).booleanValue) return true
					await new Promise(done => setTimeout(done, 50))
				}
				return false
			})()`) == "true" {
				return
			}
		}
		t.Fatalf("pressing Enter on %q has no effect", text)
	}
	const dialog = `//dialog[@open]`
	v.open("")
	reach("Username or email address")
	press("dana")
	press(kb.Tab)
	press("dana-secret" + kb.Enter)
	v.see(`//a[.="sandbox Open to anyone"]`)
	enter("sandbox Open to anyone", `//h1[text()="sandbox"]`)
	enter("Overview", `//button[@aria-expanded="true"]`) // The menu is collapsed on small screens.
	enter("New collection", `//h1[.="New collection"]`)
	reach("Name")
	press("teas" + kb.Enter)
	v.see(`//h2[.="Properties"]`)
	enter("Browse data", `//main[not(.//div[@class="design"])]`)
	v.see(`//p[contains(., "No entities yet")]`)
	enter("New", dialog)
	reach("Name")
	press("origin")
	enter("Add", `//dialog//label[contains(., "origin")]`)
	reach("name")
	press("assam" + kb.Enter)
	v.see(`//td/a[text()="assam"]`)
	enter("assam", `//dialog//label[contains(., "name")]`)
	reach("name")
	press(kb.End + " black" + kb.Enter)
	v.see(`//td/a[text()="assam black"]`)
	enter("assam black", dialog)
	press(kb.Escape)
	v.do(chromedp.WaitNotPresent(chromedp.CSS("dialog")))
}

// TestBrowserPortalSurvivesNodeFailure starts with an empty cluster and uses only the portal to
// find, edit, export and restore an entity, while one of the three nodes fails.
func TestBrowserPortalSurvivesNodeFailure(t *testing.T) {
	cluster := apitest.StartCluster(t)
	s := cluster.Servers[0]
	v := visit(t, s.URL)
	v.setUpShop(s, `{"name": "tea", "price": 3}`)
	v.see(`//td/a[text()="tea"]`)

	die := leader(t, cluster)
	t.Logf("node %d dies", die+1)
	if err := cluster.Servers[die].Close(); err != nil {
		t.Fatal(err)
	}
	cluster.Servers[die] = nil

	v.fill("[aria-label=Query]", "price < 5")
	v.click("Search")
	v.see(`//code[contains(., "price")]|//td/a[text()="tea"]`)
	v.click("tea")
	v.see(`//dialog//label[contains(., "price")]`)
	v.fill("dialog .property:nth-of-type(2) input", "4")
	v.click("Save")
	v.see(`//td[text()="4"]`)

	dir := v.enableDownloads()
	v.open("#/acme/shop/transfer")
	v.click("Export")
	file := v.waitForDownload(dir + "/acme_shop_*.ndjson")

	v.open("#/acme/shop/data/items")
	v.click("tea")
	v.see(`//dialog//label[contains(., "price")]`)
	v.click("Delete")
	v.see(`//p[contains(., "No entities yet")]`)
	v.open("#/acme/shop/transfer")
	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{file}))
	v.click("Import")
	// The application is in use, so the import keeps its three roles.
	v.see(`//span[starts-with(., "1 entities imported, 3 already existed")][contains(., "connections.")]`)
	v.open("#/acme/shop/data/items")
	v.see(`//tr[contains(., "tea")]/td[text()="4"]`)

	v.open("#cluster")
	v.see(`//td[.="unreachable"]`)
	v.see(`//p[span="degraded"][contains(., "no redundancy")]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// leader returns the index of a node, other than the first, that leads a partition.
func leader(t *testing.T, cluster *apitest.Cluster) int {
	t.Helper()
	s := cluster.Servers[0]
	a, err := s.Do("POST", "/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword))
	if err != nil {
		t.Fatal(err)
	}
	token, _ := a.Fields["access_token"].(string)
	if a, err = s.Do("GET", "/system/cluster", token, ""); err != nil {
		t.Fatal(err)
	}
	var view struct {
		Data struct {
			Nodes []struct {
				ID, Name string
				Leads    int
			}
		}
	}
	if err := json.Unmarshal([]byte(a.Body), &view); err != nil {
		t.Fatal(err)
	}
	names := []string{"n1", "n2", "n3"}
	for _, n := range view.Data.Nodes {
		if i := slices.Index(names, n.Name); i > 0 && n.Leads > 0 {
			return i
		}
	}
	return 1
}
