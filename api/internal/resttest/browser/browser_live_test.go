//go:build browser

package browser_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/browsertest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestEventSourceInBrowser runs the EventSource client in docs/guides/realtime.md. It breaks the
// client's connection and routes the reconnection to a different node. The client must resume the
// stream where it left off, even if that node is initially at its stream limit.
func TestEventSourceInBrowser(t *testing.T) {
	// One client may use half of the total stream limit, so a limit of two allows each client one
	// stream.
	cluster := apitest.StartCluster(t, func(c *server.Config) { c.API.Streams, c.Changes.KeepAliveInterval = 2, 200*time.Millisecond })
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	doc, err := os.ReadFile("../../../../docs/guides/realtime.md")
	if err != nil {
		t.Fatal(err)
	}
	script := strings.NewReplacer("http://localhost:8080/acme/demo/chores", org.App+"/todos", "&access_token=…", "").Replace(regexp.MustCompile("(?s)with EventSource\n.*?```js(.*?)```").FindStringSubmatch(string(doc))[1])
	var node atomic.Int32         // index of the node to which the test's proxy sends requests
	var completed [3]atomic.Int32 // number of responses that each node has completed cleanly
	address := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/_changes") {
			fmt.Fprintf(w, `<!doctype html><p id="list"></p><p id="resets"></p><script>%s
				feed.addEventListener('message', e => { if (JSON.parse(e.data).reset) resets.append('reset') })
				function render(all) { list.textContent = all.map(todo => todo.name).sort() }</script>`, script)
			return
		}
		n := node.Load()
		(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", cluster.Servers[n].Addr().String()
		}}).ServeHTTP(w, r)
		completed[n].Add(1)
	}))
	t.Cleanup(address.Close)
	move := func(to int32) {
		node.Store(to)
		address.CloseClientConnections()
	}
	put := func(name string, done bool) {
		waittest.Until(t, "the write is taken", func() bool {
			a, err := cluster.Servers[1].Do("PUT", org.App+"/todos/"+name, "", fmt.Sprintf(`{"done":%t}`, done))
			return err == nil && a.Status == 200
		})
	}
	browser := browsertest.Start(t)
	waitForMessages := func(names string, before ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(browser, append(before, chromedp.WaitReady(chromedp.Search(`//body[p[1]="`+names+`" and p[2]="reset"]`)))...); err != nil {
			t.Fatal(err)
		}
	}
	put("milk", false)
	waitForMessages("milk", chromedp.Navigate(address.URL))
	put("bread", false)
	waitForMessages("bread,milk")

	start := time.Now()
	move(1)
	if err := cluster.Servers[0].Close(); err != nil {
		t.Fatal(err)
	}
	cluster.Servers[0] = nil
	put("milk", true)
	waitForMessages("bread")
	t.Logf("right again after %s", time.Since(start))

	req, err := http.NewRequestWithContext(t.Context(), "GET", cluster.Servers[2].URL+org.App+"/todos/_changes", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", "text/event-stream")
	other, err := http.DefaultClient.Do(req) // Open a stream so that this client reaches its limit of one.
	if err != nil {
		t.Fatal(err)
	}
	move(2)
	put("eggs", false)
	waittest.Until(t, "the browser is turned away", func() bool { return completed[2].Load() > 0 })
	other.Body.Close()
	waitForMessages("bread,eggs")
}
