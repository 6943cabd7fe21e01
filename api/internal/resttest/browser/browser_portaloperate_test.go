//go:build browser

package browser_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
)

// TestBrowserPortalInvestigatesAnIncident goes from an application to one of its failed requests,
// and then obtains the commands that restore an earlier time.
func TestBrowserPortalInvestigatesAnIncident(t *testing.T) {
	store := backup.Dir(t.TempDir())
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Backups = &backup.Schedule{Store: store, Interval: time.Hour, Keep: 1}
		c.Node.Archive = &node.ArchiveConfig{Store: store, Interval: 100 * time.Millisecond, HoldBytes: 1 << 30}
	}})
	for _, path := range []string{"/acme/sandbox/teas", "/acme/sandbox/teas/green", "/acme/sandbox/cups/red", "/other/sandbox/teas/black"} {
		w.Request(apitest.Call{Method: "GET", Path: path, Header: map[string]string{"X-Request-Id": "checkout-42"}})
	}
	v := visit(t, w.URL)
	v.signIn(apitest.SuperuserName, apitest.SuperuserPassword)

	v.open("#applications")
	v.do(chromedp.Click(chromedp.Search(`//tr[td[1]="acme/sandbox"]//a[.="Requests"]`)))
	v.fill(`[aria-label="Search requests"]`, "teas")
	v.fill(`[aria-label=Status]`, "errors")
	v.see(`//tbody[count(tr)=1]/tr[td="404"]`)
	v.click("GET /acme/sandbox/teas/green")
	v.see(`//dialog//dd[.="checkout-42"]`)
	v.click("Requests from this address")
	v.see(`//td[.="GET /other/sandbox/teas/black"]`)
	v.fill(`[aria-label="Search requests"]`, "coffee")
	v.see(`//h3[.="No matching requests"]`)

	waittest.Until(t, "a time can be restored", func() bool {
		return w.OK(apitest.Call{Method: "GET", Path: "/system/backups", Token: w.Super}).Get("data", "ranges", 0) != nil
	})
	v.open("#backups")
	v.see(fmt.Sprintf(`//main//pre[starts-with(., "trellis restore")][contains(., %q)]`, store))
	v.click("One application")
	v.fill("[name=org]", "acme")
	v.fill("[name=app]", "a;b")
	v.fill("[name=at]", "2001-01-01T00:00:01")
	v.see(`//main[not(.//pre)]//p[contains(., "outside the restorable ranges")]`)
	v.click("Use nearest time")
	v.see(`//pre[starts-with(., "trellis export")][contains(., "--org acme --app 'a;b'")][not(contains(., "--at 200"))]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}
