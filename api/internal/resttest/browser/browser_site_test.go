//go:build browser

package browser_test

import (
	"archive/tar"
	"bytes"
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/browsertest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestTodoPageAsSiteInBrowser deploys examples/todo.html, which then calls the API on another
// host name. It also verifies that a service worker does not survive the removal of the site.
func TestTodoPageAsSiteInBrowser(t *testing.T) {
	s := apitest.Start(t)
	resttest.NewTodo(t, s)
	page, err := os.ReadFile("../../../../examples/todo.html")
	if err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for name, text := range map[string]string{
		"index.html":  string(page),
		"worker.html": `<script>navigator.serviceWorker.register("sw.js"); navigator.serviceWorker.ready.then(() => location = "/trapped")</script>`,
		"sw.js": `onfetch = e => e.respondWith(new Response('<p id="trapped">x<script>setTimeout(() => navigator.serviceWorker.getRegistration()` +
			`.then(r => r?.update()).finally(() => location.reload()), 300)</script>', {headers: {"Content-Type": "text/html"}}))`,
	} {
		if err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(text))}); err != nil {
			t.Fatal(err)
		}
		_, _ = w.Write([]byte(text))
	}
	_ = w.Close()
	manage := func(method, body string) {
		t.Helper()
		if a, err := s.Do(method, "/management/orgs/acme/apps/todo/site", s.Admin, body); err != nil || a.Status != 200 {
			t.Fatalf("%s: %v %s", method, err, a.Body)
		}
	}
	manage("PUT", archive.String())

	ctx := browsertest.Start(t, chromedp.Flag("host-resolver-rules", "MAP todo.acme.localhost 127.0.0.1, MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))
	site := strings.Replace(s.URL, "127.0.0.1", "todo.acme.localhost", 1)
	do := func(actions ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(ctx, actions...); err != nil {
			t.Fatal(err)
		}
	}
	do(chromedp.Navigate(site+"/a/route"),
		chromedp.SetValue(chromedp.CSS(`[name="username"]`), "ana"), chromedp.SetValue(chromedp.CSS(`[name="password"]`), "sunny-day-1"),
		chromedp.Click(chromedp.CSS(`[value="up"]`)), chromedp.WaitVisible(chromedp.CSS("#out")),
		chromedp.SetValue(chromedp.CSS(`[name="text"]`), "milk"), chromedp.Click(chromedp.CSS(`#add button`)),
		chromedp.WaitReady(chromedp.Search(`//li/span[text()="milk"]`)))

	// The page keeps reloading, and Chromium may never answer a command that a reload interrupts.
	await := func(condition string) {
		t.Helper()
		waittest.Until(t, condition, func() bool {
			attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			holds, err := chromedp.Run(attempt, chromedp.Evaluate[bool](condition))
			return err == nil && holds
		})
	}
	do(chromedp.Navigate(site + "/worker"))
	await(`document.getElementById("trapped") !== null`)
	manage("DELETE", "")
	await(`document.body.innerText.startsWith("Not Found")`)
}
