//go:build browser

package browser_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/browsertest"
)

// clientPage signs in through the server and then exercises the browser-specific features of the
// client.
const clientPage = `<!doctype html><meta charset="utf-8"><button id="sign-in">Sign in</button><p id="end"></p>
<script type="module">
import { App } from "{server}/client.js"
const app = new App("{server}{app}")
const end = document.getElementById("end")
document.getElementById("sign-in").onclick = () => app.signInWithRedirect({ client: "{client}" })
try {
	const user = await app.finishSignIn()
	if (user) {
		const items = app.collection("pictures")
		const { uuid } = await items.create({ by: user.username })
		let sent = 0, got = 0
		await items.upload(uuid, new Blob([new Uint8Array(200000)]), { onProgress: ({ loaded }) => sent = loaded })
		const file = await items.download(uuid, { onProgress: ({ loaded }) => got = loaded })
		await items.update(uuid, picture => ({ seen: (picture.seen ?? 0) + 1 }))
		const found = await items.find` + "`by = ${user.username} and seen = ${1}`" + `.first()
		end.textContent = [user.username, sent > 200000, got, file.size, found.uuid === uuid, location.search].join(" ")
	}
} catch (error) {
	end.textContent = String(error)
}
</script>`

// TestClientInBrowser signs in with an authorization code and uploads a file.
func TestClientInBrowser(t *testing.T) {
	s := apitest.Start(t)
	a, err := s.Do("GET", s.App+"/credentials", s.Admin, "")
	if err != nil {
		t.Fatal(err)
	}
	credentials, _ := a.Fields["credentials"].(map[string]any)
	site, do := openPage(t, strings.NewReplacer("{server}", s.URL, "{app}", s.App, "{client}", fmt.Sprint(credentials["client_id"])).Replace(clientPage))
	for path, body := range map[string]string{"": `{"redirect_uris":["` + site + `/"]}`, "/users": `{"username":"ana","password":"sunny-day-1"}`} {
		method := map[string]string{"": "PUT", "/users": "POST"}[path]
		if a, err := s.Do(method, s.App+path, s.Admin, body); err != nil || a.Status != 200 {
			t.Fatalf("%v %s", err, a.Body)
		}
	}
	do(chromedp.Click(chromedp.CSS("#sign-in")), chromedp.WaitVisible(chromedp.CSS("#password")), chromedp.SendKeys(chromedp.CSS("#username"), "ana"),
		chromedp.SendKeys(chromedp.CSS("#password"), "sunny-day-1"), chromedp.Click(chromedp.CSS("button[type=submit]")),
		chromedp.WaitVisible(chromedp.Search(`//p[text()="ana true 200000 200000 true "]`)))
}

// openPage serves a page and opens it in a browser. It returns the page's origin and a function
// that runs browser actions on the page.
func openPage(t *testing.T, page string) (origin string, do func(...chromedp.Action[chromedp.Void])) {
	site := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
		out.Header().Set("Content-Type", "text/html")
		_, _ = out.Write([]byte(page)) // The write fails only if the browser has disconnected.
	}))
	t.Cleanup(site.Close)
	ctx := browsertest.Start(t)
	do = func(actions ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(ctx, actions...); err != nil {
			t.Fatal(err)
		}
	}
	do(chromedp.Navigate(site.URL))
	return site.URL, do
}
