//go:build browser

package browser_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// player is a JavaScript expression for the audio or video element in the open dialog.
const player = `document.querySelector("dialog :is(audio, video)")`

// openClip signs in and opens the editor of a new entity without a file.
func openClip(t *testing.T, s *apitest.Server) *visitor {
	t.Helper()
	(&apitest.Rest{T: t, Server: s, Token: s.Admin}).OK("POST", "/clips", `{"name":"first"}`)
	v := visit(t, s.URL, chromedp.Flag("autoplay-policy", "no-user-gesture-required"))
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/clips/first")
	return v
}

// startUpload uploads a file on the entity's File tab.
func (v *visitor) startUpload(file string) {
	v.t.Helper()
	file, err := filepath.Abs(file)
	if err != nil {
		v.t.Fatal(err)
	}
	v.click("File")
	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{file}))
	v.click("Upload")
}

// attachAndShow uploads a file, and returns to the entity's form.
func (v *visitor) attachAndShow(file string) {
	v.t.Helper()
	v.startUpload(file)
	v.see(fmt.Sprintf(`//dialog//p[starts-with(., %q)]`, filepath.Base(file)))
	v.click("Form")
	v.see(`//dialog//figcaption`)
}

// waitUntil waits until a JavaScript condition is true.
func (v *visitor) waitUntil(condition string) {
	v.t.Helper()
	waittest.Until(v.t, condition, func() bool { return v.run(condition) == "true" })
}

// writeLongAudio writes 750 seconds of silence, which is more than a browser buffers, and returns
// the path of the file.
func writeLongAudio(t *testing.T) string {
	t.Helper()
	frame := make([]byte, 384)
	copy(frame, "\xff\xfb\x94\x00") // MP3, 128 kbit/s, 48 kHz
	file := filepath.Join(t.TempDir(), "long.mp3")
	if err := os.WriteFile(file, bytes.Repeat(frame, 31_250), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// TestBrowserPortalPreviews replaces an entity's file with each kind of media, and removes it.
func TestBrowserPortalPreviews(t *testing.T) {
	v := openClip(t, apitest.Start(t))
	v.attachAndShow("testdata/photo.png")
	v.waitUntil(`document.querySelector("figure img[src*='signature=']")?.naturalWidth === 320`)
	v.checkScreen("preview-image")
	described := v.run(`import("./preview.js").then(m => m.describeFile({"content-type": "image/png", width: 4, height: 3}))`)
	if described != "image/png, 4 × 3" {
		t.Errorf("description = %q, want the type and the dimensions", described)
	}

	for _, file := range []string{"clip.webm", "tone.ogg"} {
		v.attachAndShow("testdata/" + file)
		v.waitUntil(player + `?.readyState > 0`)
		v.checkScreen("preview-" + file)
		if v.run(player+`.played.length`) != "0" {
			t.Errorf("%s plays automatically", file)
		}
		v.run(player + `.play()`)
		v.waitUntil(player + `.currentTime > 0`)
	}

	v.attachAndShow("testdata/unsupported.avi")
	v.see(`//figure//div[@role="alert"][contains(., "cannot play this video/x-msvideo file")]`)
	v.checkScreen("preview-unsupported")
	dir := v.enableDownloads()
	v.click("File")
	v.click("Download")
	v.waitForDownload(dir + "/unsupported.avi")

	v.click("Remove file")
	v.see(`//dialog//p[.="No file attached."]`)
	v.click("Form")
	v.see(`//dialog[not(.//figure)]//form`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalLongAudio cancels and repeats a large upload, and plays the file after its
// signed URL has expired.
func TestBrowserPortalLongAudio(t *testing.T) {
	t.Run("cluster", func(t *testing.T) {
		s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Uploads.FileBytes = 20 << 20 }})
		playLongAudio(t, s, "media-src 'self';")
	})
	t.Run("redirect", func(t *testing.T) {
		store := objectstest.Start(t, "data")
		bucket, err := objects.Open(store.Config("data"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(bucket.Close)
		s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
			c.Uploads.FileBytes = 20 << 20
			c.Objects = assets.Bucket{Client: bucket}
			c.NewObjects = true
			c.Bucket.Redirect = true
		}})
		playLongAudio(t, s, "media-src 'self' "+store.URL+";")
	})
}

func playLongAudio(t *testing.T, s *apitest.Server, wantPolicy string) {
	t.Helper()
	_, header, _ := (&apitest.Rest{T: t, Server: s}).Exchange("GET", "/portal/", "")
	if policy := header.Get("Content-Security-Policy"); !strings.Contains(policy, wantPolicy) {
		t.Errorf("policy = %q, want it to contain %q", policy, wantPolicy)
	}
	v := openClip(t, s)
	file := writeLongAudio(t)
	// Stall the first request with a body until it is aborted.
	v.run(`(send => {
		XMLHttpRequest.prototype.send = function () {
			XMLHttpRequest.prototype.send = send
			this.abort = () => this.onabort()
			this.upload.onprogress({loaded: 3 << 20, total: 12e6})
		}
	})(XMLHttpRequest.prototype.send)`)
	v.startUpload(file)
	v.see(`//dialog//div[progress]/small[starts-with(., "3 MiB of")]`)
	v.checkScreen("upload")
	v.click("Form") // The upload continues in the background.
	v.click("File")
	v.click("Cancel upload")
	v.see(`//dialog[.//p="No file attached."]//div[@role="alert"][contains(., "canceled")]`)
	v.attachAndShow(file)

	for name, setClock := range map[string]string{
		"the page notices the expiry": "0",
		"the server rejects the URL":  "void (now => Date.now = () => now)(Date.now())",
	} {
		t.Log(name)
		v.open("#" + s.App + "/data/clips/first")
		v.click("JSON")
		v.run(setClock)
		v.run(`(send => {
			window.ttl = 3
			window.fetch = (url, options) => send(/_fileurls/.test(url) ? url + "&ttl=" + ttl : url, options)
		})(fetch)`)
		v.click("Form")
		v.waitUntil(player + `?.readyState > 0`)
		v.run(`(window.ttl = 600, ` + player + `.playbackRate = 1.5, ` + player + `.play().catch(() => {}))`)
		expired := v.run(player + `.src`)
		v.waitUntil(fmt.Sprintf(`fetch(%q, {headers: {Range: "bytes=0-0"}, redirect: "manual", cache: "no-store"}).then(r => r.status === 403)`, expired))
		v.run(player + `.currentTime = 600`)
		v.waitUntil(fmt.Sprintf(`(p => p?.src !== %q && p?.currentTime > 600.1)(%s)`, expired, player))
		state := v.run(`(p => [p.paused, p.playbackRate, p.currentTime < 749])(` + player + `)`)
		if state != "false,1.5,true" {
			t.Errorf("%s: paused, rate and position = %s, want playback to continue unchanged", name, state)
		}
	}
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}
