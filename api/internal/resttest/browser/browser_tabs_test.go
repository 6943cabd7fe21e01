//go:build browser

package browser_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/browsertest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// notesPage shows the number of notes, and adds one when its button is clicked. It records every
// result and error in the variable "seen".
const notesPage = `<!doctype html>
<button id="add">Add</button> <span id="count">no result</span>
<script type="module">
  import { App } from '{server}/client.js'
  window.seen = []
  window.app = new App('{server}/acme/sandbox')
  const notes = app.collection('notes')
  notes.live(all => seen.push(count.textContent = all.length), error => seen.push(error))
  add.onclick = () => notes.create({ n: 1 }).catch(error => seen.push(error))
</script>`

// tabGroup is a browser whose tabs show notesPage.
type tabGroup struct {
	tabs  []*visitor
	notes int // number of notes that were added

	mu        sync.Mutex
	streaming map[*visitor]string // HTTP version of the last stream that each tab opened
	openers   []*visitor          // tab that opened each stream, oldest first
}

func openTabs(t *testing.T, serverURL, html string, n int) *tabGroup {
	t.Helper()
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		if r.URL.Path == "/" {
			fmt.Fprint(w, strings.ReplaceAll(html, "{server}", serverURL))
		}
	}))
	t.Cleanup(site.Close)
	// Give each tab its own process, so that blocking one tab does not block others.
	browser := browsertest.Start(t, chromedp.Flag("ignore-certificate-errors", true), chromedp.Flag("renderer-process-limit", "100"),
		chromedp.Flag("disable-features", "Translate,ProcessPerSiteUpToMainFrameThreshold"))
	g := &tabGroup{streaming: map[*visitor]string{}}
	for range n {
		tab := newTab(browser, t, strings.Replace(site.URL, "127.0.0.1", "localhost", 1))
		err := chromedp.Listen(tab.ctx, func(event any) {
			if e, ok := event.(*network.EventResponseReceived); ok && e.Response.MimeType == "text/event-stream" {
				g.mu.Lock()
				defer g.mu.Unlock()
				g.streaming[tab], g.openers = e.Response.Protocol, append(g.openers, tab)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		tab.do(chromedp.Navigate(tab.url))
		tab.await(`window.seen?.join()`, "0")
		g.tabs = append(g.tabs, tab)
	}
	return g
}

// newTab opens an empty tab in a browser.
func newTab(browser context.Context, t *testing.T, url string) *visitor {
	t.Helper()
	ctx, cancel := chromedp.NewContext(browser)
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	return &visitor{t: t, ctx: ctx, url: url}
}

// await waits until a script returns the given string.
func (v *visitor) await(script, want string) {
	v.t.Helper()
	var last strings.Builder
	waittest.Until(v.t, script+" returns "+want, func() bool {
		last.Reset()
		last.WriteString(v.run(script))
		return last.String() == want
	}, &last)
}

// add adds a note in one tab, and waits until each tab has seen each count exactly once.
func (g *tabGroup) add(writer *visitor) {
	writer.t.Helper()
	writer.run(`add.click()`)
	g.notes++
	want := "0"
	for i := range g.notes {
		want += fmt.Sprintf(",%d", i+1)
	}
	for _, tab := range g.tabs {
		tab.await(`seen.join()`, want)
	}
}

// removeOwner removes the tab that holds the stream from the group, and returns that tab. It
// ignores tabs that it has already removed, because a resumed tab takes over if the machine stalls.
func (g *tabGroup) removeOwner() *visitor {
	var owner *visitor
	waittest.Until(g.tabs[0].t, "a remaining tab has opened a stream", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		for _, tab := range g.openers {
			if slices.Contains(g.tabs, tab) {
				owner = tab
			}
		}
		return owner != nil
	})
	g.tabs = slices.DeleteFunc(g.tabs, func(tab *visitor) bool { return tab == owner })
	return owner
}

// wantProtocol checks that every stream has used the given HTTP version.
func (g *tabGroup) wantProtocol(t *testing.T, want string) {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.streaming) == 0 {
		t.Error("no tab has opened a stream")
	}
	for _, protocol := range g.streaming {
		if protocol != want {
			t.Errorf("a stream used %s, want %s", protocol, want)
		}
	}
}

func setLifecycle(state page.SetWebLifecycleStateState) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, page.SetWebLifecycleState, page.SetWebLifecycleStateParams{State: state})
		return err
	})
}

// TestTwentyTabsInBrowser verifies that twenty tabs can read and write over HTTP/1.1, and that
// another tab takes over in each way in which the owner of the stream can stop working.
func TestTwentyTabsInBrowser(t *testing.T) {
	s := apitest.Start(t)
	g := openTabs(t, s.URL, notesPage, 20)
	for _, tab := range g.tabs {
		g.add(tab)
	}

	// Together, these queries would need seven streams. They stay active during the handovers.
	for i, tab := range g.tabs {
		tab.run(fmt.Sprintf("(window.sizes = [], Array.from({length: 10}, (_, j) => "+
			"app.collection('notes').find`n < ${%d + j}`.live(all => sizes[j] = all.length)))", 10*i+2))
	}
	g.tabs[7].run("app.collection('notes').find`n <`.live(() => {}, error => window.failure = error.name)")
	g.tabs[7].await(`window.failure`, "InvalidError")
	g.add(g.tabs[19])
	for _, tab := range g.tabs {
		tab.await(`sizes.join('')`, strings.Repeat("21", 10))
	}

	if err := chromedp.Cancel(g.removeOwner().ctx); err != nil {
		t.Fatal(err)
	}
	g.add(g.tabs[0])

	frozen := g.removeOwner()
	frozen.do(setLifecycle(page.SetWebLifecycleStateStateFrozen))
	g.add(g.tabs[0])
	frozen.do(setLifecycle(page.SetWebLifecycleStateStateActive))
	frozen.await(`count.textContent`, fmt.Sprint(g.notes))
	if err := chromedp.Cancel(frozen.ctx); err != nil {
		t.Fatal(err)
	}

	left := g.removeOwner()
	left.do(chromedp.Navigate(left.url + "/other"))
	g.add(g.tabs[0])
	left.run(`void setTimeout(() => history.back())`)
	waittest.Until(t, "the restored page catches up", func() bool {
		count, err := chromedp.Run(left.ctx, chromedp.Evaluate[string](`count.textContent`))
		return err == nil && count == fmt.Sprint(g.notes)
	})
	if err := chromedp.Cancel(left.ctx); err != nil {
		t.Fatal(err)
	}

	// A synchronous request blocks the tab as a dialog does, without an event.
	blocker := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }))
	t.Cleanup(blocker.Close)
	g.removeOwner().run(`void setTimeout(() => { const r = new XMLHttpRequest(); r.open('GET', '` + blocker.URL + `', false); r.send() })`)
	g.add(g.tabs[0])
	g.add(g.tabs[1])
	g.wantProtocol(t, "http/1.1")
}

// TestTwentyTabsInBrowserOverHTTP2 verifies that twenty tabs work over TLS, both with a shared
// stream and with one stream each.
func TestTwentyTabsInBrowserOverHTTP2(t *testing.T) {
	t.Setenv("APITEST_HTTP2", "1")
	const withoutLocks = `<script>delete Navigator.prototype.locks</script>`
	for streams, html := range map[int]string{1: notesPage, 20: notesPage + withoutLocks} {
		t.Run(fmt.Sprint(streams, " streams"), func(t *testing.T) {
			g := openTabs(t, apitest.Start(t).URL, html, 20)
			g.add(g.tabs[0])
			g.add(g.tabs[19])
			g.wantProtocol(t, "h2")
			g.mu.Lock()
			defer g.mu.Unlock()
			// On a busy machine, a tab may take over a shared stream.
			if got := len(g.streaming); (got == 20) != (streams == 20) {
				t.Errorf("%d tabs opened a stream, want %d", got, streams)
			}
		})
	}
}

// TestBrowserPortalInSevenTabs verifies that live tables do not use up the browser's connections.
func TestBrowserPortalInSevenTabs(t *testing.T) {
	s := apitest.Start(t)
	put := func(color string) {
		if a, err := s.Do("PUT", s.App+"/items/pen", s.Admin, `{"color":"`+color+`"}`); err != nil || a.Status != 200 {
			t.Fatalf("%v %s", err, a.Body)
		}
	}
	put("red")
	first := visit(t, s.URL)
	first.signIn(apitest.SuperuserName, apitest.SuperuserPassword)
	var tabs []*visitor
	for range 7 {
		tab := newTab(first.ctx, t, s.URL)
		tab.open("#/acme/sandbox/data/items")
		tab.await(`document.body.innerText.includes('red')`, "true")
		// The text can also match a word such as "Credentials" before the table is rendered.
		const live = `[...document.querySelectorAll('label')].find(label => label.textContent.includes('Live'))`
		tab.await(`!!`+live, "true")
		tab.run(live + `.click()`)
		tabs = append(tabs, tab)
	}
	// Long polls would stay pending, because nothing changes.
	for _, tab := range tabs {
		tab.await(`performance.getEntriesByType('resource').filter(r => r.name.includes('/_changes')).length > 4`, "true")
	}
	put("blue")
	for _, tab := range tabs {
		tab.await(`document.body.innerText.includes('blue')`, "true")
	}
}
