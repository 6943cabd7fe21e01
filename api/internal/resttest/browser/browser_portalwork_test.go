//go:build browser

package browser_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// failingSender is an email sender that can be set to reject all messages.
type failingSender struct {
	email.Sender
	refuses atomic.Bool
}

func (r *failingSender) Send(ctx context.Context, m *email.Message) error {
	if r.refuses.Load() {
		return errors.New("no such mailbox")
	}
	return r.Sender.Send(ctx, m)
}

// TestBrowserPortalMonitoring checks the pages that show an application's activity: a notification
// and its receipts, an email that fails and is retried, and the charts of counters, locations and
// times.
func TestBrowserPortalMonitoring(t *testing.T) {
	post := &failingSender{}
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		post.Sender, c.EmailSender, c.Query.SlowAfter = c.EmailSender, post, time.Nanosecond
		c.CheckPush = nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	v := visit(t, s.URL)
	v.signIn(apitest.SuperuserName, apitest.SuperuserPassword)

	admin.OK("POST", "/notifiers", `{"name":"bell","provider":"noop"}`)
	admin.OK("POST", "/devices", `[{"bell.notifier.id":"first"},{"bell.notifier.id":"second"}]`)
	v.open("#" + s.App + "/push")
	v.fill("[name=to]", "devices")
	v.fill("[name=title]", "Tea is ready")
	v.fill("[name=body]", "Come down")
	v.click("Send")
	v.see(`//tr[td/div="Tea is ready"][td[2]="finished"][td[4]="2"][td[5]="0"]`)
	v.see(`//tbody[.//code="first"][.//code="second"]`)

	admin.OK("POST", "/users", `{"username":"lee","email":"lee@example.test","activated":false}`)
	post.refuses.Store(true)
	if a := admin.Request("GET", "/users/lee/reactivate", ""); a.Status != 200 {
		t.Fatal(a.Body)
	}
	v.open("#" + s.App + "/tasks")
	v.see(`//h2[starts-with(., "Email queue")]/following::tr[td="failed"][contains(., "no such mailbox")]`)
	post.refuses.Store(false)
	sent := len(s.Emails.All())
	v.click("server tasks")
	v.do(chromedp.Click(chromedp.Search(`//tr[td="failed"]//button[.="Retry"]`)))
	waittest.Until(t, "the mail is sent", func() bool { return len(s.Emails.All()) > sent })

	for _, event := range []struct {
		ago  time.Duration
		sold int
	}{{3 * time.Hour, 3}, {time.Hour, 6}, {72 * time.Hour, 100}} {
		admin.OK("POST", "/events", fmt.Sprintf(`{"timestamp":%d,"counters":{"sold":%d}}`, time.Now().Add(-event.ago).UnixMilli(), event.sold))
	}
	v.open("#" + s.App + "/counters")
	v.see(`//figcaption[normalize-space()="sold 9"]`)
	if bars := v.run(`[...document.querySelectorAll('[aria-label^="sold:"] rect')].sort((a, b) => a.x.baseVal.value - b.x.baseVal.value).map(bar => bar.height.baseVal.value)`); bars != "10,20" {
		t.Errorf("bar heights for counts 3 and 6 = %s, want 10,20", bars)
	}
	v.fill("main select", "last month")
	v.see(`//figcaption[normalize-space()="sold 109"]`)

	admin.OK("POST", "/shops", `[{"name":"Oslo","location":{"latitude":59.9,"longitude":10.8}},{"name":"Lima","location":{"latitude":-12,"longitude":-77}}]`)
	v.open("#" + s.App + "/data/shops")
	v.do(chromedp.Click(chromedp.CSS(".places summary")))
	if v.run(`((oslo, lima) => oslo.x > lima.x && oslo.y < lima.y)(...["Oslo", "Lima"].map(name => document.querySelector("circle[aria-label=" + name + "]").getBoundingClientRect()))`) != "true" {
		t.Error("Oslo is not north-east of Lima")
	}
	v.do(chromedp.Click(chromedp.CSS("circle[aria-label=Lima]")))
	v.see(`//dialog//h2[.="Lima"]`)

	admin.OK("GET", "/shops?ql=name%3D'Lima'", "")
	v.open("#performance")
	v.see(`//h2[.="Slow queries"]/following::tr[td="shops"][contains(., "name = ?")]`)
	waittest.Until(t, "three plots show the times of requests", func() bool {
		admin.OK("GET", "/shops/Lima", "")
		return v.run(`document.querySelectorAll(".plots svg:has(rect)").length`) == "3"
	})
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalKeepsEdits verifies that an unsaved edit of an entity survives attaching a file,
// removing the file and declining to close the editor.
func TestBrowserPortalKeepsEdits(t *testing.T) {
	s := apitest.Start(t)
	(&apitest.Rest{T: t, Server: s, Token: s.Admin}).OK("POST", "/items", `{"name":"tea","price":3}`)
	file := filepath.Join(t.TempDir(), "notes.txt")
	if err := os.WriteFile(file, []byte("smoky"), 0o600); err != nil {
		t.Fatal(err)
	}
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/items/tea")
	v.fill("dialog .property:nth-of-type(2) input", "4")
	v.click("File")
	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{file}))
	v.run(`document.querySelector("[name=file]").dispatchEvent(new Event("cancel", {bubbles: true}))`) // Simulate dismissing the file picker.
	v.click("Upload")
	v.see(`//dialog//pre[.="smoky"]`)
	v.click("Remove file")
	v.see(`//dialog//p[.="No file attached."]`)

	v.run(`void (window.confirm = question => { window.declined = question; return false })`)
	v.do(chromedp.KeyEvent(kb.Escape))
	waittest.Until(t, "the portal prompts before closing", func() bool { return strings.Contains(v.run("window.declined"), "unsaved changes") })
	v.click("Form")
	v.click("Save")
	v.see(`//td[.="4"]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalCancelsOperations stops a bulk update after its second request, and cancels a
// task.
func TestBrowserPortalCancelsOperations(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	for range 5 {
		admin.OK("POST", "/items", "["+strings.Repeat(`{"price":1},`, 499)+`{"price":1}]`)
	}
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/items")
	v.run(`(send => {
		window.puts = window.answers = 0
		const stopped = new Promise(done => { window.goOn = done })
		window.fetch = async (url, options) => {
			if (options.method !== "PUT") return send(url, options)
			if (++puts === 2) await stopped
			return send(url, options).finally(() => answers++)
		}
	})(fetch)`)
	v.click("Edit all …")
	v.see(`//dialog//b[translate(., ",. ", "")="2500"]`)
	v.fill("dialog textarea", `{"price": 2}`)
	v.click("Update all")
	v.see(`//dialog//p[@role="status"][progress/@value="1000"]`)
	v.click("Stop")
	v.do(chromedp.WaitNotPresent(chromedp.CSS("dialog")))
	v.run(`goOn()`)
	waittest.Until(t, "the second request completes", func() bool { return v.run("answers >= 2") == "true" })
	v.fill("[aria-label=Query]", "price = 1")
	v.click("Search")
	v.click("Edit all matching …")
	v.see(`//dialog//b[.="500"]`)
	if puts := v.run("puts"); puts != "2" {
		t.Errorf("%s requests have changed entities", puts)
	}

	if a, err := s.Do("POST", "/management/orgs/acme/apps/sandbox/imports", s.Admin, `{"collection":"items","format":"csv","size":2048}`); err != nil || a.Status != 200 {
		t.Fatal(err, a.Body)
	}
	v.open("#" + s.App + "/tasks")
	v.see(`//tr[starts-with(td, "import-file")]`)
	v.click("Cancel")
	v.do(chromedp.WaitNotPresent(chromedp.Search(`//tr[starts-with(td, "import-file")]`)))
	v.open("#" + s.App + "/transfer")
	v.see(`//p[.="cancelled"]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

func TestBrowserUploadsRunNoScriptInThePortal(t *testing.T) {
	s := apitest.Start(t)
	r := &apitest.Rest{T: t, Server: s}
	upload := func(path, contentType, content string) {
		if status, _, body := r.Exchange("PUT", path, content, "Content-Type", contentType); status != 200 {
			t.Fatalf("upload %s: %d %s", path, status, body)
		}
	}
	asset, _ := r.OK("POST", "/assets", `{"name":"script","path":"/script","owner":"01a2b3c4-5e11-41e7-8000-0242ac110002"}`).Entity()["uuid"].(string)
	script := s.App + "/assets/" + asset + "/data"
	// Start the script with a shebang line, because the server uses that line to detect the content
	// type.
	upload(script, "text/javascript", "#!/usr/bin/env node\nwindow.ran = true")
	r.OK("POST", "/items", `{"name":"image"}`)
	upload(s.App+"/items/image", "image/svg+xml", `<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"><script>
		try { window.stolen = localStorage.getItem("trellis-portal") } catch { window.stolen = "nothing" }</script></svg>`)
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/items/image")
	v.click("File")
	v.see(`//dialog//img[@class="preview"]`)

	for url, wantType := range map[string]string{script: "text/plain", s.App + "/items?callback=Object": "javascript"} {
		if status, header, _ := r.Exchange("GET", url, ""); status != 200 || !strings.Contains(header.Get("Content-Type"), wantType) {
			t.Fatalf("%s: got %d %s, want 200 %s", url, status, header.Get("Content-Type"), wantType)
		}
		if got := v.run(`import("` + url + `").then(() => "loaded", () => "blocked")`); got != "blocked" {
			t.Errorf("portal %s the uploaded script %s, want it blocked", got, url)
		}
	}

	v.do(chromedp.Navigate(v.run(`document.querySelector("img.preview").src`))) // Simulate "Open image in new tab".
	if origin, stolen := v.run("window.origin"), v.run("window.stolen"); origin != "null" || stolen != "nothing" && stolen != "" {
		t.Errorf("the image has the origin %s and has read %q", origin, stolen)
	}
}
