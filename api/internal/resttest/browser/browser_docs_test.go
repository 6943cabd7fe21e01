//go:build browser

package browser_test

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const sampleGuide = `# Fruit

| Name | Price |
| --- | ---: |
| Apple | 1 |

## Deleting apples

~~~js
const markup = '<img src=x>'
~~~

~~~console
$ curl -d '{
  "a": 1}' \
  localhost
it's output
$ cat <<'END'
it's input
END
more output
~~~
`

// viewerProbe runs in every frame. In the API viewer, it reports the displayed text, or attempts
// what a script would do that a tenant had managed to inject. It also records all messages, and
// runs axe-core on request.
const viewerProbe = `if (parent !== window) addEventListener('message', async ({data, ports: [port]}) => {
	const text = n => n.nodeType === 3 ? n.data : [...(n.shadowRoot ?? n).childNodes].map(text).join('');
	const all = n => [...(n.shadowRoot ?? n).children].flatMap(c => [c, ...all(c)]);
	(window.received ??= []).push(data)
	if (data === 'received') port.postMessage(JSON.stringify(received))
	if (data === 'theme') port.postMessage(document.querySelector('rapi-doc').getAttribute('color-scheme'))
	if (data === 'axe') port.postMessage(await ` + seriousViolations + `)
	if (data.click) {
		const buttons = all(document.body).filter(e => e.matches('button') && RegExp(data.click, 'i').test(e.textContent.trim()))
		buttons.forEach(b => b.click())
		port.postMessage(buttons.length)
	}
	if (data === 'transformed') {
		const texts = all(document.body).filter(e => getComputedStyle(e).textTransform !== 'none').map(e => e.textContent.trim())
		port.postMessage(texts.filter(text => !/^(get|head|post|put|patch|delete|options)$/i.test(text)).join())
	}
	if (data === 'text') port.postMessage(text(document.body))
	if (data === 'escape') {
		const attempts = [() => localStorage.length, () => parent.document, () => fetch('/status', {mode: 'no-cors'})]
		port.postMessage((await Promise.allSettled(attempts.map(async f => f()))).map(r => r.status).join())
	}
})
window.probe = message => new Promise(resolve => {
	const {port1, port2} = new MessageChannel()
	port1.onmessage = e => resolve(e.data)
	frames[0].postMessage(message, '*', [port2])
})`

// visitWithScript starts a browser that runs a script in every page and frame.
func visitWithScript(t *testing.T, url, script string) *visitor {
	t.Helper()
	// The visitor receives the events of a frame only if it shares the page's process.
	v := visit(t, url, chromedp.Flag("disable-site-isolation-trials", true))
	v.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: script})
		return err
	}))
	return v
}

// openReference loads the API reference, and waits until the viewer displays the given text.
func (v *visitor) openReference(suffix, text string) {
	v.t.Helper()
	v.do(chromedp.Navigate(v.url + "/docs/api" + suffix))
	v.see(`//main[p[not(node())]]/iframe`)
	v.seeInViewer(text)
}

func (v *visitor) seeInViewer(text string) {
	v.t.Helper()
	waittest.Until(v.t, "the viewer displays "+text, func() bool { return strings.Contains(v.run("probe('text')"), text) })
}

// tryOperation selects an operation in the viewer, and opens the form that sends it.
func (v *visitor) tryOperation(anchor, title string) {
	v.t.Helper()
	v.run("location.hash = '" + anchor + "'")
	waittest.Until(v.t, "the form is titled "+title, func() bool {
		return v.run(`(document.querySelector(".request").close(), document.querySelector("[name=try]").click(), requestTitle.textContent)`) == title
	})
}

// TestBrowserDocs uses the documentation site and the API viewer. It fails on a violation of a
// content security policy, and on a request to another server.
func TestBrowserDocs(t *testing.T) {
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Docs = fstest.MapFS{
			"docs/README.md":       {Data: []byte("# Start\n## Guides\n- [Fruit](guides/fruit.md)")},
			"docs/guides/fruit.md": {Data: []byte(sampleGuide)},
		}
	}})
	v := visitWithScript(t, s.URL, viewerProbe)
	want := func(script, result string) {
		t.Helper()
		if got := v.run(script); got != result {
			t.Errorf("%s = %q, want %q", script, got, result)
		}
	}

	v.do(chromedp.EmulateViewport(360, 700), chromedp.Navigate(s.URL+"/docs"))
	// The button must not get the focus, because KeyEvent would later also send Enter to it.
	v.run("document.querySelector('.theme').click()")
	v.do(chromedp.KeyEvent("/"))
	v.fill("dialog input", "delete an appel")
	v.see(`//a[@aria-selected="true"]//mark[.="apples"]`)
	v.do(chromedp.KeyEvent(kb.Enter))
	v.see(`//pre[button]//span[@class="hljs-string"][contains(., "<img")]`)
	want("location.hash", "#deleting-apples")
	want("getComputedStyle(document.body).colorScheme", "dark")
	want("document.documentElement.scrollWidth <= innerWidth", "true")
	want("new Promise(resolve => { navigator.clipboard.writeText = resolve; document.querySelector('pre + pre button').click() })",
		"curl -d '{\n  \"a\": 1}' \\\n  localhost\ncat <<'END'\nit's input\nEND")
	v.do(chromedp.Click(chromedp.CSS(".open-menu")))
	v.see(`//a[@aria-current="page"][.="Fruit"]`)
	v.openReference("", "Rename a passkey")
	v.seeInViewer("/{org}/{app}/users?limit=10")

	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	if a, err := s.Do("POST", "/management/orgs/acme/apps", s.Admin, `{"name":"shop"}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	admin.App = "/acme/shop"
	admin.OK("PUT", "/items/_settings", `{"schema":{"properties":{"price":{"type":"number",
		"description":"Hostile text <img src='http://localhost:1/pixel' onerror='document.body.remove()'>"}}}}`)
	v.signIn("dana", "dana-secret")
	v.open("#/acme/shop/webhooks")
	v.see(`//a[.="Guide"][@href="` + s.URL + `/docs/guides/webhooks"]`)
	v.openReference("?app=acme/shop", "/items") // Only the portal's session can reveal this collection.
	if complaints := v.takeComplaints(); len(complaints) > 0 || len(v.externalURLs) > 0 {
		t.Errorf("console errors %q, external requests %q", complaints, v.externalURLs)
	}

	v.run("location.hash = 'post-items'")
	v.seeInViewer("Hostile text")
	want("probe('transformed')", "") // Only HTTP methods change their case.
	want("probe('escape')", "rejected,rejected,rejected")
	waittest.Until(t, "the visitor receives the frame's violation", func() bool {
		return slices.ContainsFunc(v.takeComplaints(), func(c string) bool { return strings.Contains(c, "Content Security Policy") })
	})
}

// TestBrowserDocsSearch checks the first result for typical queries in the real documentation. To
// fix a failure, improve a heading, a link in docs/README.md or the synonyms in
// web/docs/ranking.js.
func TestBrowserDocsSearch(t *testing.T) {
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Docs = os.DirFS("../../../..") }})
	v := visit(t, s.URL)
	v.do(chromedp.Navigate(s.URL + "/docs"))
	v.see(`//button[@class="theme"][@aria-pressed]`) // The page's script has run.
	v.do(chromedp.KeyEvent("/"))
	v.fill("dialog input", "delete")
	v.see(`//a[@aria-selected="true"]`) // The index is complete, so later results appear immediately.
	for path, queries := range map[string][]string{
		"guides/api-keys":                  {"api key"},
		"guides/constraints":               {"foreign key", "unique"},
		"guides/data-migrations":           {"rename field", "rename a column"},
		"guides/delete-account":            {"delete user"},
		"guides/deploy-settings":           {"drop table"},
		"guides/email-verification":        {"forgot password"},
		"guides/expiring-data":             {"ttl"},
		"guides/files":                     {"video", "image", "resize image", "upload"},
		"guides/filtering":                 {"pagination"},
		"guides/frameworks":                {"next.js"},
		"guides/functions":                 {"cron"},
		"guides/functions-checkout":        {"stripe"},
		"guides/hosting":                   {"cors"},
		"guides/import-export":             {"csv"},
		"guides/offline":                   {"offline"},
		"guides/other-languages":           {"flutter", "android"},
		"guides/passwordless":              {"magic link"},
		"guides/realtime":                  {"realtime", "websocket", "real-time"},
		"guides/relations":                 {"join"},
		"guides/row-level-security":        {"private account", "RLS"},
		"guides/schemas":                   {"validation"},
		"guides/search":                    {"full text search"},
		"guides/sign-in":                   {"login", "logout", "sign in", "log in"},
		"guides/social-login":              {"google login"},
		"guides/transactions":              {"transaction"},
		"guides/two-factor":                {"2fa"},
		"operations/backup":                {"backup"},
		"operations/cluster":               {"high availability"},
		"operations/containers":            {"k8s", "docker"},
		"operations/https":                 {"ssl"},
		"operations/monitoring":            {"metrics"},
		"operations/nodes":                 {"add node"},
		"operations/quotas":                {"rate limit"},
		"operations/runbooks/disk-is-full": {"disk full"},
		"operations/s3":                    {"s3"},
		"operations/troubleshooting":       {"lost quorum"},
		"operations/upgrade":               {"upgrade"},
		"reference/configuration":          {"environment variables"},
	} {
		for _, query := range queries {
			v.fill("dialog input", query)
			if got := v.run(`document.querySelector("#searchResults a")?.pathname`); got != "/docs/"+path {
				t.Errorf("the first result for %q is %q, want /docs/%s", query, got, path)
			}
		}
	}
}

// TestBrowserDocsSendRequests signs in and writes an entity from the API reference. The viewer's
// frame must see neither the token nor a response.
func TestBrowserDocsSendRequests(t *testing.T) {
	s := apitest.Start(t)
	m := &appManager{visitWithScript(t, s.URL, viewerProbe), &apitest.Rest{T: t, Server: s, Token: s.Admin}}
	m.call("PUT", managedSettings+"/access", `{"access":"owner"}`)
	m.call("POST", managedApp+"/users", `{"username":"ann","password":"ann-secret"}`)
	fill := func(label, value string) {
		t.Helper()
		m.run(`[...document.querySelectorAll(".request label")].find(l => l.firstChild.data.trim() === "` + label + `").control.id = "` + label + `"`)
		m.fill("#"+label, value)
	}
	send := func(status, text string) {
		t.Helper()
		m.run(`document.querySelector(".request form").requestSubmit()`)
		m.see(`//dialog[p[contains(., "` + status + `")]][contains(section, '` + text + `')]`)
	}

	m.signIn("dana", "dana-secret") // The form must not use the portal's session.
	m.openReference("?app=acme/sandbox#put-entity", "await items.update('milk'")
	m.tryOperation("put-entity", "Update an entity")
	fill("collection", "items")
	fill("entity", "oat milk")
	send("Status 401", "error_description")

	m.tryOperation("post-token", "Sign in")
	fill("Body", `{"grant_type":"password","username":"ann","password":"ann-secret"}`)
	send("Status 200", "access_token")
	m.click("Use this token")
	token := m.run(`document.querySelector("main [name=token]").value`)
	m.wantStatus(token, "/users/me", 200)

	m.tryOperation("put-entity", "Update an entity")
	fill("Body", `{"note":"<img src=x>","count":9007199254740993}`)
	send("Status 200", `"count": 9007199254740993`)
	m.await(managedApp+"/items", `"oat milk"`, "9007199254740993")
	fill("If-None-Match", "*")
	send("Status 412", "precondition_failed")
	fill("entity", "..")
	send("cannot send", "")

	m.tryOperation("get-collection", "Query entities")
	fill("ql", "select note")
	send("Status 200", "<img src=x>")
	m.tryOperation("get-collection-changes", "Subscribe to a query")
	send("Status 200", "oat milk")

	exposed := m.run(`probe('received').then(messages => messages + location + JSON.stringify([localStorage, sessionStorage]))`)
	if strings.Contains(exposed, token) || strings.Contains(exposed, "oat milk") {
		t.Error("the frame, the URL or the browser's storage contains the token or a response")
	}
	if complaints := m.takeComplaints(); len(complaints) > 0 || len(m.externalURLs) > 0 {
		t.Errorf("console errors %q, external requests %q", complaints, m.externalURLs)
	}
}

// TestBrowserReferenceIsAccessible runs axe-core in the API reference and in its frame.
func TestBrowserReferenceIsAccessible(t *testing.T) {
	s, script := apitest.Start(t), axe(t)
	r := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	r.OK("PUT", "/items/_settings", `{"schema":{"required":["size"],"properties":{"size":{"enum":["S","M"]},
		"price":{"type":"number","minimum":0},"maker":{"anyOf":[{"type":"string"},{"type":"object"}]}}}}`)
	v := visitWithScript(t, s.URL, script+";"+viewerProbe)
	check := func(name string) {
		t.Helper()
		for _, screen := range allScreens {
			v.checkAccessibility(script, name, screen)
			waittest.Until(t, "the viewer has the page's theme", func() bool { return v.run("probe('theme')") == screen.scheme })
			if found := v.run("probe('axe')"); found != "" {
				t.Errorf("viewer, %s, %v: %s", name, screen, found)
			}
		}
	}
	press := func(pattern string) {
		t.Helper()
		waittest.Until(t, "the viewer has a button "+pattern, func() bool { return v.run("probe({click: '"+pattern+"'})") != "0" })
	}

	v.openReference("", "Rename a passkey")
	check("overview")
	v.signIn("dana", "dana-secret")
	v.openReference("?app=acme/sandbox", "/items")
	for _, operation := range []struct{ anchor, title string }{
		{"post-items", "Create an entity"}, {"delete-entity", "Delete an entity"}, {"post-assets-data", "Upload the entity's file"},
		{"put-entity", "Update an entity"}, {"get-collection", "Query entities"},
	} {
		v.tryOperation(operation.anchor, operation.title)
		v.click("Close")
		check(operation.title)
		press("^(curl|example)$")
		check(operation.title + ", examples")
	}
	press("^search$")
	check("search")
	v.tryOperation("get-root", "Get the application and its collections")
	v.run(`document.querySelector(".request form").requestSubmit()`)
	v.see(`//dialog//code[@class="language-json"]`)
	v.run(`document.querySelectorAll(".request details").forEach(d => d.open = true)`)
	v.checkAccessibility(script, "request form", allScreens...)
}

// TestBrowserDocumentationIsAccessible runs axe-core on every page in the menu of the real
// documentation, and on the other kinds of pages.
func TestBrowserDocumentationIsAccessible(t *testing.T) {
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Docs = os.DirFS("../../../..") }})
	v, script := visit(t, s.URL), axe(t)
	open := func(path string) {
		t.Helper()
		v.do(chromedp.Navigate(s.URL + path))
		v.see(`//button[@class="theme"][@aria-pressed]`) // The page's script has run.
	}
	for _, path := range []string{"/docs/none", "/docs/examples/todo.html", "/docs/install", "/docs/guides/crud", "/docs"} {
		open(path)
		v.checkAccessibility(script, path, allScreens...)
	}
	paths := strings.Fields(v.run(`[...document.querySelectorAll("#siteMenu a")].map(a => a.pathname).join(" ")`))
	if len(paths) < 50 {
		t.Fatalf("the menu has only %d pages", len(paths))
	}
	v.do(chromedp.KeyEvent("/"))
	v.fill("dialog input", "delete")
	v.see(`//a[@aria-selected="true"]`)
	v.checkAccessibility(script, "search", allScreens...)
	for _, path := range paths {
		open(path)
		v.checkAccessibility(script, path, allScreens[:2]...) // The pages share one style sheet.
	}
}
