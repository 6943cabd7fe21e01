//go:build browser

package browser_test

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestBrowserPortalImportRetriesReferences(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	keeper, zoo := admin.OK("POST", "/users", `{"username":"ana"}`).Entity()["uuid"], admin.OK("POST", "/groups", `{"path":"zoo"}`).Entity()["uuid"]
	admin.OK("POST", "/groups/zoo/users/ana", "")
	admin.OK("POST", "/cats", fmt.Sprintf(`[{"name":"a","keeper":%q,"zoo":%q},{"name":"dangling","zoo":%[1]q}]`, keeper, zoo))
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	dir := v.enableDownloads()
	v.open("#" + s.App + "/transfer")
	v.click("Export")
	file := v.waitForDownload(dir + "/*.ndjson")
	for _, path := range []string{"/cats/a", "/cats/dangling", "/users/ana"} {
		admin.OK("DELETE", path, "")
	}
	admin.OK("PUT", "/cats/_settings", `{"references":{"zoo":{"collection":"groups"},"keeper":{"collection":"users","memberOf":"zoo"}}}`)

	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{file}))
	v.click("Import")
	v.see(`//span[starts-with(., "2 entities imported")][contains(., "1 connections, 1 lines failed.")]`)
}
