//go:build browser

package browser_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/browsertest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// visitor drives the portal in a browser. It accepts all confirmation prompts and records the
// browser's console errors.
type visitor struct {
	t   *testing.T
	ctx context.Context
	url string // base URL of the server

	mu           sync.Mutex
	requestCount int      // number of requests sent
	complaints   []string // script errors, policy violations and other console messages
	externalURLs []string // requested URLs that belong to other servers
}

func visit(t *testing.T, url string, options ...chromedp.ExecAllocatorOption) *visitor {
	t.Helper()
	v := &visitor{t: t, ctx: browsertest.Start(t, options...), url: url}
	if err := chromedp.Listen(v.ctx, v.handleEvent); err != nil {
		t.Fatal(err)
	}
	v.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: "window.confirm = question => { window.question = question; return true }"})
		return err
	}))
	return v
}

func (v *visitor) handleEvent(event any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch e := event.(type) {
	case *log.EventEntryAdded:
		hint := e.Entry.Level == log.EntryLevelInfo || e.Entry.Level == log.EntryLevelVerbose
		// Ignore network messages, because the browser logs even expected HTTP errors, such as 409
		// Conflict.
		if !hint && e.Entry.Source != log.EntrySourceNetwork {
			v.complaints = append(v.complaints, e.Entry.Text)
		}
	case *runtime.EventExceptionThrown:
		v.complaints = append(v.complaints, e.ExceptionDetails.Text)
	case *runtime.EventConsoleAPICalled:
		for _, takeComplaints := range e.Args {
			v.complaints = append(v.complaints, fmt.Sprintf("%s: %s %s", e.Type, takeComplaints.Value, takeComplaints.Description))
		}
	case *network.EventRequestWillBeSent:
		v.requestCount++
		if url := e.Request.URL; !strings.HasPrefix(url, v.url+"/") && !strings.HasPrefix(url, "blob:"+v.url) && !strings.HasPrefix(url, "data:") {
			v.externalURLs = append(v.externalURLs, url)
		}
	}
}

// takeComplaints returns the console messages recorded since the previous call.
func (v *visitor) takeComplaints() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	takeComplaints := v.complaints
	v.complaints = nil
	return takeComplaints
}

func (v *visitor) do(actions ...chromedp.Action[chromedp.Void]) {
	v.t.Helper()
	for _, action := range actions {
		ctx, cancel := context.WithTimeout(v.ctx, time.Minute)
		err := chromedp.Do(ctx, action)
		cancel()
		if err != nil {
			// Ignore the error, because the page text is needed only to add detail to the failure
			// message.
			text, _ := chromedp.Run(v.ctx, chromedp.Evaluate[string]("location.href + ' ' + document.body.innerText"))
			v.t.Fatalf("%v, at %s", err, text)
		}
	}
}

func (v *visitor) see(xpath string) {
	v.t.Helper()
	v.do(chromedp.WaitVisible(chromedp.Search(xpath)))
}

// click clicks the element with the given text, within the open dialog if there is one.
func (v *visitor) click(text string) {
	v.t.Helper()
	v.do(chromedp.Click(chromedp.Search(fmt.Sprintf(`(//dialog[@open]|//body[not(.//dialog[@open])])//*[self::button or self::a][normalize-space()=%q]`, text))))
}

// fill sets the value of a form field.
func (v *visitor) fill(selector, value string) {
	v.t.Helper()
	v.do(chromedp.WaitVisible(chromedp.CSS(selector)))
	script, err := json.Marshal([]string{selector, value})
	if err != nil {
		v.t.Fatal(err)
	}
	v.run(`(([selector, value]) => { const e = document.querySelector(selector); e.value = value; for (const kind of ["input", "change"]) e.dispatchEvent(new Event(kind, {bubbles: true})) })(` + string(script) + `)`)
}

// open opens a page of the portal.
func (v *visitor) open(hash string) {
	v.t.Helper()
	v.do(chromedp.Navigate("about:blank"), chromedp.Navigate(v.url+"/portal/"+hash), chromedp.WaitVisible(chromedp.CSS("main h1")))
}

func (v *visitor) signIn(name, password string) {
	v.t.Helper()
	v.open("")
	v.fill("[name=username]", name)
	v.fill("[name=password]", password)
	v.click("Sign in")
	v.do(chromedp.WaitVisible(chromedp.CSS(".top")))
}

// enableDownloads allows the browser to download files and returns the download directory.
func (v *visitor) enableDownloads() string {
	v.t.Helper()
	dir := v.t.TempDir()
	v.do(chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		_, err := cdp.Call(ctx, tab, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{Behavior: browser.SetDownloadBehaviorBehaviorAllow, DownloadPath: dir})
		return err
	}))
	return dir
}

// waitForDownload waits for a file that matches a glob pattern and returns its path.
func (v *visitor) waitForDownload(pattern string) (file string) {
	v.t.Helper()
	waittest.Until(v.t, "the browser saves "+pattern, func() bool {
		files, err := filepath.Glob(pattern) // The browser uses a temporary file name until the download is complete.
		if err != nil {
			v.t.Fatal(err)
		}
		if len(files) == 0 {
			return false
		}
		file = files[0]
		info, err := os.Stat(file) // The browser may reserve the final name with an empty file.
		return err == nil && info.Size() > 0
	})
	return file
}

// run evaluates a script, awaits its promise and returns the result as a string.
func (v *visitor) run(script string) string {
	v.t.Helper()
	text, err := chromedp.Run(v.ctx, chromedp.Evaluate[*string]("(async () => { const said = await ("+script+"); return said === undefined ? null : String(said) })()", chromedp.EvalAwaitPromise))
	if err != nil {
		v.t.Fatal(err)
	}
	if text == nil {
		return ""
	}
	return *text
}
