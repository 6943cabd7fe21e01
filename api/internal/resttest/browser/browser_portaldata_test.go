//go:build browser

package browser_test

import (
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestBrowserPortalFiles exports and reimports a collection as JSON Lines, as a JSON array and as
// CSV.
func TestBrowserPortalFiles(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	const all = 600
	lines := make([]string, all)
	for i := range lines {
		lines[i] = fmt.Sprintf(`{"name":"n%04d","price":%d,"text":"=\"[{,\\ %d","list":[{"a":[1,2]},"]"]}`, i, i%10, i)
	}
	dir := t.TempDir()
	write := func(name, text string) string {
		t.Helper()
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	saves := v.enableDownloads()
	load := func(collection, file, wantText string) {
		t.Helper()
		v.open("#" + s.App + "/data/" + collection)
		v.click("Import")
		v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{file}))
		v.do(chromedp.Click(chromedp.CSS("dialog button.primary")))
		v.see(fmt.Sprintf(`//dialog//span[@role="status"][.=%q]`, wantText))
	}
	load("lines", write("lines.jsonl", strings.Join(lines, "\n")), "600 imported.")
	load("arrays", write("array.json", "[\n"+strings.Join(lines, ",\n")+",\n {\"name\": three}, 7]"), "600 imported, 2 skipped.")
	v.see(`//dialog//td[.="601"]`)

	// Each question takes one step to answer, and the preview follows the user's changes.
	v.open("#" + s.App + "/data/prices")
	v.click("Import")
	prices := write("prices.csv", "name;Preis;day;note\nK\xe4se;1,5;01.02.2026;x\n")
	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=file]"), []string{prices}))
	v.see(`//dialog//p[@role="alert"][starts-with(., "line 2 is not valid UTF-8")]`)
	v.do(chromedp.SetValue(chromedp.CSS(".question [name=encoding]"), "windows-1252"))
	v.click("Day, month, year")
	v.see(`//dialog//td[.='"2026-02-01"']`)
	v.do(chromedp.SetValue(chromedp.CSS(`[aria-label="Property for Preis"]`), "price"))
	v.see(`//dialog//th[.="price"]`)
	v.do(chromedp.Click(chromedp.Search(`//dialog//label[contains(., "note")]/input`)))
	v.see(`//dialog//td[.="skipped"]`)
	v.do(chromedp.Click(chromedp.CSS("dialog button.primary")))
	v.see(`//dialog//span[@role="status"][.="1 imported."]`)
	if got := apitest.Props(admin.OK("GET", "/prices", "").Entity()); got != `{"day":"2026-02-01","name":"Käse","price":1.5}` {
		t.Errorf("imported %s", got)
	}

	v.open("#" + s.App + "/data/lines")
	v.click("Download")
	v.click("CSV")
	table := v.waitForDownload(saves + "/lines.csv")
	v.click("JSON Lines")
	if text, err := os.ReadFile(v.waitForDownload(saves + "/lines.jsonl")); err != nil || strings.Count(string(text), "\n") != all {
		t.Errorf("%v, lines.jsonl has %d lines", err, strings.Count(string(text), "\n"))
	}
	text, err := os.ReadFile(table)
	if err != nil {
		t.Fatal(err)
	}
	if rows, err := csv.NewReader(strings.NewReader(string(text))).ReadAll(); err != nil || len(rows) != all+1 {
		t.Errorf("%v, lines.csv has %d rows", err, len(rows))
	}
	load("tables", table, "600 imported.")
	for _, collection := range []string{"lines", "arrays", "tables"} {
		a := admin.OK("GET", "/"+collection+"/n0599", "")
		if got := apitest.Props(a.Entity()); !strings.Contains(got, `"price":9`) || !strings.Contains(got, `"text":"=\"[{,\\ 599"`) || !strings.Contains(got, `"list":[{"a":[1,2]},"]"]`) {
			t.Errorf("%s: %s", collection, got)
		}
	}

	if err := os.Remove(table); err != nil { // Remove the downloaded file, because the next download has the same name.
		t.Fatal(err)
	}
	v.open("#" + s.App + "/data/lines?ql=price%20%3D%203")
	v.click("Download")
	v.click("CSV")
	if text, err := os.ReadFile(v.waitForDownload(saves + "/lines.csv")); err != nil || strings.Count(string(text), "\n") != all/10+1 {
		t.Errorf("download of a query: error %v, lines.csv has %d rows", err, strings.Count(string(text), "\n"))
	}

	// Run the export as a background task, and download the result from the portal's transfer page.
	v.open("#" + s.App + "/data/tables")
	v.click("Download")
	v.do(chromedp.Click(chromedp.CSS("[name=task]")))
	v.click("CSV")
	v.see(`//dialog//h3[starts-with(., "tables.csv")]`)
	v.open("#" + s.App + "/transfer")
	v.see(`//span[@role="status"][starts-with(., "600 entities, ")]`)
	v.click("Save")
	if text, err := os.ReadFile(v.waitForDownload(saves + "/tables.csv")); err != nil || strings.Count(string(text), "\n") != all+1 {
		t.Errorf("%v, tables.csv has %d rows", err, strings.Count(string(text), "\n"))
	}

	// An incomplete upload can be canceled.
	if a, err := s.Do("POST", "/management/orgs/acme/apps/sandbox/imports", s.Admin, `{"collection":"lines","format":"csv","size":2048,"fileName":"<img src=x onerror=alert(1)>"}`); err != nil || a.Status != 200 {
		t.Fatal(err, a.Body)
	}
	v.open("#" + s.App + "/data/lines")
	v.see(`//main//h3[starts-with(., "<img src=x")]/following::span[.="0 bytes of 2 KiB uploaded …"]`)
	v.click("Stop")
	v.click("Import")
	v.see(`//dialog//p[.="cancelled"]`)

	v.open("#" + s.App + "/data/lines?ql=select%20name,name")
	v.click("Download")
	v.click("CSV")
	v.see(`//dialog//div[@role="alert"][starts-with(., "export has two columns")]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalTable pages through the portal's entity table, starting from both the first and
// the last page, and then changes entities while the table is open. The table must redraw only the
// changed rows, and must eventually show every change, no matter how many entities change
// concurrently.
func TestBrowserPortalTable(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	var list []string
	for i := range 120 {
		list = append(list, fmt.Sprintf(`{"name":"n%03d","price":1}`, i))
	}
	admin.OK("POST", "/items", "["+strings.Join(list, ",")+"]")
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/items")
	// page checks the first and last rows of the table and the current page number.
	page := func(first, last, number string) {
		t.Helper()
		v.see(fmt.Sprintf(`//nav[@aria-label="Pages"]/button[@aria-current][.=%q]`, number))
		v.see(fmt.Sprintf(`//tbody[tr[1]//a=%q][tr[last()]//a=%q]`, first, last))
	}
	turn := func(label string) {
		t.Helper()
		v.do(chromedp.Click(chromedp.CSS(fmt.Sprintf(`[aria-label=%q]:enabled`, label))))
	}
	page("n119", "n070", "1")
	turn("Page 3")
	page("n019", "n000", "3")
	turn("Previous page")
	page("n069", "n020", "2")
	turn("Next page")
	page("n019", "n000", "3")
	turn("Page 1")
	page("n119", "n070", "1")
	turn("Next page")
	page("n069", "n020", "2")
	v.fill(`input[aria-label="Go to page"]`, "3")
	page("n019", "n000", "3")
	turn("Page 1")
	page("n119", "n070", "1")

	v.do(chromedp.Click(chromedp.Search(`//label[contains(., "Live")]/input`)))
	v.run(`(() => {
		window.drawn = new Set()
		const row = node => (node instanceof Element ? node : node.parentElement).closest("tr")
		new MutationObserver(changes => changes.forEach(({target}) => drawn.add(row(target)?.querySelector("a").textContent)))
			.observe(document.querySelector("tbody"), {subtree: true, childList: true, characterData: true})
	})()`)
	admin.OK("PUT", "/items/n100", `{"price":2}`)
	v.see(`//tr[.//a="n100"]/td[.="2"]`)
	if drawn := v.run(`[...drawn].join()`); drawn != "n100" {
		t.Errorf("redrawn rows = %s, want only n100", drawn)
	}
	for price := 3; price <= 40; price++ {
		admin.OK("PUT", "/items?limit=1000", fmt.Sprintf(`{"price":%d}`, price))
	}
	waittest.Until(t, "the table has the last change", func() bool {
		return v.run(`[...document.querySelectorAll("tbody tr")].filter(tr => tr.children[2].textContent === "40").length`) == "50"
	})
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalBulkOperations counts and deletes the results of a query.
func TestBrowserPortalBulkOperations(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	admin.OK("POST", "/items", `[{"price":1},{"price":2},{"price":3}]`)
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/items?ql=price%3C3%20limit%202")
	v.click("Edit all matching …")
	v.see(`//dialog[contains(., "must not have a limit")][not(.//button[.="Delete all"])]`)
	v.open("#" + s.App + "/data/items?ql=price%3C3")
	v.click("Edit all matching …")
	v.see(`//dialog//b[.="2"]`)
	v.click("Delete all")
	v.see(`//p[.="No matching entities."]`)
	v.open("#" + s.App + "/data/items")
	v.click("Edit all …")
	v.see(`//dialog//b[.="1"]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}
