//go:build browser

// Package browsertest starts a headless browser for tests of HTML pages. It is available only with
// the "browser" build tag.
package browsertest

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// Start starts a headless browser that can connect only to localhost. The browser is closed when
// the test finishes, and the returned context expires after 30 minutes. The extra options are
// added to the defaults.
func Start(t *testing.T, extra ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]),
		chromedp.ExecPath(executable(t)),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost"),
	)
	options = append(options, extra...)
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chromium's sandbox does not support running as root.
	}
	allocator, end := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(end)
	browser, closeBrowser := chromedp.NewContext(allocator)
	t.Cleanup(closeBrowser)
	if err := chromedp.Do(browser); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(browser, 30*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// executable returns the path of an installed Chromium or Chrome binary. It prefers Chrome, because
// AppArmor on Ubuntu 24.04 denies Chromium its sandbox.
func executable(t *testing.T) string {
	t.Helper()
	for _, name := range []string{"google-chrome", "google-chrome-stable", "chromium", "chromium-browser"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Fatal("none of chromium, chromium-browser or google-chrome was found in PATH")
	return ""
}
