//go:build browser

package browser_test

import (
	"context"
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
// what a script would do that a tenant had managed to inject.
const viewerProbe = `if (parent !== window) addEventListener('message', async ({data, ports: [port]}) => {
	const text = n => n.nodeType === 3 ? n.data : [...(n.shadowRoot ?? n).childNodes].map(text).join('')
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

// TestBrowserDocs uses the documentation site and the API viewer. It fails on a violation of a
// content security policy, and on a request to another server.
func TestBrowserDocs(t *testing.T) {
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Docs = fstest.MapFS{
			"docs/README.md":       {Data: []byte("# Start\n## Guides\n- [Fruit](guides/fruit.md)")},
			"docs/guides/fruit.md": {Data: []byte(sampleGuide)},
		}
	}})
	// The visitor receives the events of a frame only if it shares the page's process.
	v := visit(t, s.URL, chromedp.Flag("disable-site-isolation-trials", true))
	v.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: viewerProbe})
		return err
	}))
	want := func(script, result string) {
		t.Helper()
		if got := v.run(script); got != result {
			t.Errorf("%s = %q, want %q", script, got, result)
		}
	}
	openReference := func(suffix, text string) {
		t.Helper()
		v.do(chromedp.Navigate(s.URL + "/docs/api" + suffix))
		v.see(`//main[p[not(node())]]/iframe`)
		waittest.Until(t, "the viewer displays "+text, func() bool { return strings.Contains(v.run("probe('text')"), text) })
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
	openReference("", "Renames a passkey")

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
	openReference("?app=acme/shop", "/items") // Only the portal's session can reveal this collection.
	if complaints := v.takeComplaints(); len(complaints) > 0 || len(v.externalURLs) > 0 {
		t.Errorf("console errors %q, external requests %q", complaints, v.externalURLs)
	}

	v.run("location.hash = 'post-items'")
	waittest.Until(t, "the viewer displays the description", func() bool { return strings.Contains(v.run("probe('text')"), "Hostile text") })
	want("probe('escape')", "rejected,rejected,rejected")
	waittest.Until(t, "the visitor receives the frame's violation", func() bool {
		return slices.ContainsFunc(v.takeComplaints(), func(c string) bool { return strings.Contains(c, "Content Security Policy") })
	})
}
