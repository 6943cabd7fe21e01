//go:build browser

package browser_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/browsertest"
)

// evilPage tries every way in which a page can call the API at {server} without a token. It then
// calls the API with a token, as the browser SDKs do, and finally displays the results.
const evilPage = `<!doctype html><title>page</title><body>
<iframe name="frame"></iframe>
<form id="form" target="frame" method="post" enctype="text/plain" action="{server}/management/orgs/acme/apps"><input name='{"name":"by-form","x":"' value='"}'></form>
<script src="{server}/management/orgs?callback=got"></script>
<script>
var seen = [];
function got(answer) { if (!answer.error) seen.push("script " + JSON.stringify(answer)); }
async function ask(what, target, options) {
	try {
		const r = await fetch("{server}" + target, options);
		if (r.ok) seen.push(what + " " + await r.text());
	} catch (e) { /* the browser keeps the answer from the page */ }
}
(async () => {
	await ask("reads", "/management/orgs", {credentials: "include"});
	await ask("changes", "/management/orgs/acme/apps", {credentials: "include", method: "POST", body: '{"name":"by-fetch"}'});
	await ask("hides", "/management/orgs/acme/apps", {credentials: "include", mode: "no-cors", method: "POST", body: '{"name":"by-no-cors"}'});
	document.getElementById("form").submit();
	await new Promise(done => document.querySelector("iframe").onload = done);
	await ask("token", "/management/orgs/acme?access_token={token}", {credentials: "include"});
	await ask("header", "/acme/sandbox/things", {method: "POST", headers: {"Authorization": "Bearer {token}", "Content-Type": "application/json"}, body: '{"by":"token"}'});
	const p = document.createElement("p");
	p.id = "end";
	p.textContent = seen.join("\n");
	document.body.append(p);
})();
</script>`

// TestBrowserRemembersPassword runs the scenario of TestCachedBasicAuthIsIgnoredCrossOrigin in a
// real browser. A page from another origin must not be able to read or modify data with the
// browser's cached password.
func TestBrowserRemembersPassword(t *testing.T) {
	s := apitest.Start(t)
	evil := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
		out.Header().Set("Content-Type", "text/html")
		// The write fails only if the browser has disconnected.
		_, _ = out.Write([]byte(strings.NewReplacer("{server}", s.URL, "{token}", s.Admin).Replace(evilPage)))
	}))
	t.Cleanup(evil.Close)

	ctx := browsertest.Start(t)
	body := func(url string) string {
		t.Helper()
		if err := chromedp.Do(ctx, chromedp.Navigate(url)); err != nil {
			t.Fatal(err)
		}
		text, err := chromedp.Run(ctx, chromedp.Text(chromedp.CSS("body"), chromedp.NodeVisible))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	withPassword := strings.Replace(s.URL, "http://", "http://"+apitest.SuperuserName+":"+apitest.SuperuserPassword+"@", 1)
	body(withPassword + "/management/orgs")
	if text := body(s.URL + "/management/orgs"); !strings.Contains(text, `"acme"`) {
		t.Fatalf("the browser does not remember the password: %s", text)
	}
	// Load the attacker's page first from another port of the server's host, and then from another
	// host.
	for _, site := range []string{evil.URL, strings.Replace(evil.URL, "127.0.0.1", "localhost", 1)} {
		if err := chromedp.Do(ctx, chromedp.Navigate(site), chromedp.WaitVisible(chromedp.CSS("#end"))); err != nil {
			t.Fatal(err)
		}
		got, err := chromedp.Run(ctx, chromedp.Text(chromedp.CSS("#end"), chromedp.NodeVisible))
		if err != nil || !strings.HasPrefix(got, "token {") || strings.Count(got, "header {") != 1 {
			t.Errorf("%s got %q, %v", site, got, err)
		}
	}
	if a, err := s.Do("GET", "/management/orgs/acme/apps", s.Admin, ""); err != nil || strings.Contains(a.Body, "by-") {
		t.Errorf("want no application to be created with the remembered password: %v %s", err, a.Body)
	}
	if a, err := s.Do("GET", s.App+"/things", s.Admin, ""); err != nil || len(a.Entities()) != 2 {
		t.Errorf("want 2 entities created with a token: %v %s", err, a.Body)
	}
}

// TestBrowserSignsIn tests the example page in docs/guides/social-login.md, which redirects users
// to the server to sign in.
func TestBrowserSignsIn(t *testing.T) {
	s := apitest.Start(t)
	text, err := os.ReadFile("../../../../docs/guides/social-login.md")
	if err != nil {
		t.Fatal(err)
	}
	_, page, _ := strings.Cut(string(text), "```html\n")
	page, _, _ = strings.Cut(page, "```")
	a, err := s.Do("GET", s.App+"/credentials", s.Admin, "")
	if err != nil {
		t.Fatal(err)
	}
	credentials, _ := a.Fields["credentials"].(map[string]any)
	id, _ := credentials["client_id"].(string)
	page = strings.NewReplacer("https://api.example.com/acme/todo", s.URL+s.App, "YXA6…", id).Replace(page)
	site := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
		out.Header().Set("Content-Type", "text/html")
		_, _ = out.Write([]byte(page)) // The write fails only if the browser has disconnected.
	}))
	t.Cleanup(site.Close)
	for path, body := range map[string]string{"": `{"redirect_uris":["` + site.URL + `/"]}`, "/users": `{"username":"ana","password":"sunny-day-1"}`} {
		method := "PUT"
		if path != "" {
			method = "POST"
		}
		if a, err := s.Do(method, s.App+path, s.Admin, body); err != nil || a.Status != 200 {
			t.Fatalf("%v %s", err, a.Body)
		}
	}
	ctx := browsertest.Start(t)
	begin := []chromedp.Action[chromedp.Void]{
		chromedp.Navigate(site.URL), chromedp.Click(chromedp.CSS("#sign-in")), chromedp.WaitVisible(chromedp.CSS("#password")),
	}
	waitForText := func(text string) chromedp.Action[chromedp.Void] {
		return chromedp.WaitVisible(chromedp.Search(`//p[text()="` + text + `"]`))
	}
	if err := chromedp.Do(ctx, append(begin, chromedp.Click(chromedp.CSS("button[name=cancel]")), waitForText("You did not sign in: access_denied"))...); err != nil {
		t.Error(err)
	}
	if err := chromedp.Do(ctx, append(begin, chromedp.SendKeys(chromedp.CSS("#username"), "ana"), chromedp.SendKeys(chromedp.CSS("#password"), "sunny-day-1"),
		chromedp.Click(chromedp.CSS("button[type=submit]")), waitForText("You are ana."))...); err != nil {
		t.Error(err)
	}
	if at, err := chromedp.Run(ctx, chromedp.Location()); err != nil || at != site.URL+"/" {
		t.Errorf("authorization code was not removed from the URL: %s, %v", at, err)
	}
}
