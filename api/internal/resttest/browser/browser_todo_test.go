//go:build browser

package browser_test

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/browsertest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// openExample opens a page from examples in a browser, as a local file. The addresses are
// pairs of old and new strings to replace in the page first.
func openExample(t *testing.T, name string, addresses ...string) (do func(...chromedp.Action[chromedp.Void])) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("../../../../examples", name))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(addresses); i += 2 {
		if !strings.Contains(string(page), addresses[i]) {
			t.Fatalf("%s does not name %s", name, addresses[i])
		}
	}
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(strings.NewReplacer(addresses...).Replace(string(page))), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx := browsertest.Start(t)
	do = func(actions ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(ctx, actions...); err != nil {
			t.Fatal(err)
		}
	}
	do(chromedp.Navigate("file://" + file))
	return do
}

// TestTodoPageInBrowser opens examples/todo.html for two users, each in a separate browser
// that is connected to a different node. The page must keep working after one of the nodes stops.
func TestTodoPageInBrowser(t *testing.T) {
	cluster := apitest.StartCluster(t)
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	resttest.NewTodo(t, org)
	open := func(node int) func(...chromedp.Action[chromedp.Void]) {
		return openExample(t, "todo.html", "http://localhost:8080", cluster.Servers[node].URL, "/acme/todo'", "/org1/todo'",
			"App(url)", "App(url, { nodes: ['"+cluster.Servers[2].URL+"'] })")
	}
	ana, bo := open(0), open(1)
	// waitForItems waits until the page displays exactly these items.
	waitForItems := func(want ...string) chromedp.Action[chromedp.Void] {
		items := "count(li)=" + string(rune('0'+len(want)))
		for i, text := range want {
			items += " and li[" + string(rune('1'+i)) + `]/span="` + text + `"`
		}
		return chromedp.WaitReady(chromedp.Search(`//ul[` + items + `]`))
	}
	enter := func(name, password, button string) []chromedp.Action[chromedp.Void] {
		return []chromedp.Action[chromedp.Void]{
			chromedp.SetValue(chromedp.CSS(`[name="username"]`), name), chromedp.SetValue(chromedp.CSS(`[name="password"]`), password),
			chromedp.Click(chromedp.CSS(`[value="` + button + `"]`)),
		}
	}
	waitForText := func(text string) chromedp.Action[chromedp.Void] {
		return chromedp.WaitVisible(chromedp.Search(`//p[@id="message"][text()="` + text + `"]`))
	}
	add := func(text string) []chromedp.Action[chromedp.Void] {
		return []chromedp.Action[chromedp.Void]{chromedp.SetValue(chromedp.CSS(`[name="text"]`), text), chromedp.Click(chromedp.CSS(`#add button`))}
	}
	ana(append(enter("ana", "sunny-day-1", "up"), chromedp.WaitVisible(chromedp.CSS("#out")))...)
	ana(append(add("milk"), waitForItems("milk"))...)
	bo(append(enter("bo", "sunny-day-1", "up"), chromedp.WaitVisible(chromedp.CSS("#out")))...)
	bo(append(add("bread"), waitForItems("bread"))...)

	// An item that one user shares appears on the other user's page with its image. Markup is
	// displayed as plain text.
	pixel, err := base64.StdEncoding.DecodeString("iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "cake.png")
	if err := os.WriteFile(file, pixel, 0o600); err != nil {
		t.Fatal(err)
	}
	const party = "<b>party</b>"
	ana(chromedp.Click(chromedp.CSS(`[name="shared"]`)), chromedp.SetUploadFiles(chromedp.CSS(`[name="picture"]`), []string{file}))
	ana(append(add(party), waitForItems(party, "milk"))...)
	bo(waitForItems(party, "bread"), chromedp.WaitReady(chromedp.Search(`//li[span="`+party+`"]/img[contains(@src, "/_file/cake.png?signature=")]`)),
		chromedp.WaitNotPresent(chromedp.Search(`//li[span="`+party+`"]/button`)))
	ana(chromedp.Click(chromedp.Search(`//li[span="` + party + `"]/button[text()="Done"]`)))
	bo(chromedp.WaitReady(chromedp.Search(`//li/span[@class="done"][text()="` + party + `"]`)))
	ana(chromedp.Click(chromedp.Search(`//li[span="`+party+`"]/button[text()="Remove"]`)), waitForItems("milk"))
	bo(waitForItems("bread"))

	ana(chromedp.Reload(), waitForItems("milk")) // The user is still signed in after the reload.
	ana(chromedp.Click(chromedp.CSS("#out")), waitForItems())
	ana(append(enter("ana", "wrong", "in"), waitForText("invalid username or password"))...)
	ana(append(enter("ana", "sunny-day-1", "in"), waitForItems("milk"))...)

	if err := cluster.Servers[0].Close(); err != nil {
		t.Fatal(err)
	}
	cluster.Servers[0] = nil
	ana(chromedp.Click(chromedp.Search(`//button[text()="Remove"]`)), waitForItems(), chromedp.Click(chromedp.CSS(`[name="shared"]`)))
	bo(chromedp.Click(chromedp.Search(`//button[text()="Remove"]`)), waitForItems(), chromedp.Click(chromedp.CSS(`[name="shared"]`)))
	bo(append(add("eggs"), waitForItems("eggs"))...)
	ana(append(add("salt"), waitForItems("salt", "eggs"))...)
	bo(waitForItems("salt", "eggs"))
}
