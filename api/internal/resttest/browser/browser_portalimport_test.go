//go:build browser

package browser_test

import (
	"fmt"
	"os"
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
	v.run(`document.querySelector("[name=allowWidening]").click()`) // The user was deleted.
	v.click("Import")
	v.see(`//span[starts-with(., "2 entities imported")][contains(., "1 connections, 1 lines failed.")]`)
}

func TestBrowserPortalEditsATable(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	admin.OK("POST", "/prices", `{"name":"tea","cents":300,"origin":"Assam"}`)
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	dir := v.enableDownloads()
	v.open("#" + s.App + "/data/prices?ql=cents%20%3E%201")
	v.click("Download")
	v.do(chromedp.SendKeys(chromedp.CSS("[name=columns]"), "name, cents"))
	v.click("CSV")
	file := v.waitForDownload(dir + "/*.csv")
	text, err := os.ReadFile(file)
	if err != nil || string(text) != "name,cents\ntea,300\n" {
		t.Fatalf("got file %q, %v", text, err)
	}
	if err := os.WriteFile(file, []byte("name,cents\ntea,350\ncocoa,420\njam,free\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	v.open("#" + s.App + "/data/prices")
	v.click("Import")
	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{file}))
	v.do(chromedp.SendKeys(chromedp.CSS("[name=key]"), "Update the entity with the same n"))
	v.do(chromedp.Click(chromedp.CSS("dialog button.primary")))
	v.see(`//span[.="1 created, 1 updated, 1 skipped."]`)
}

func TestBrowserPortalImportUndoesLaterChangesOnRequest(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	admin.OK("POST", "/prices", `[{"name":"tea","cents":300},{"name":"jam","cents":200}]`)
	file := t.TempDir() + "/prices.csv"
	if err := os.WriteFile(file, []byte(admin.Request("GET", "/export?format=csv&collection=prices", "").Body), 0o600); err != nil {
		t.Fatal(err)
	}
	admin.OK("PUT", "/prices/tea", `{"cents":350}`)
	admin.OK("DELETE", "/prices/jam", "")

	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/prices")
	v.click("Import")
	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{file}))
	v.do(chromedp.SendKeys(chromedp.CSS("[name=key]"), "Update the entity with the same u"))
	v.do(chromedp.Click(chromedp.CSS("[name=allowRecreate]")))
	v.do(chromedp.Click(chromedp.CSS("[name=allowStale]")))
	v.do(chromedp.Click(chromedp.CSS("dialog button.primary")))
	v.see(`//span[.="1 created, 1 updated."]`)
}
