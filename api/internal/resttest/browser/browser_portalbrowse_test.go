//go:build browser

package browser_test

import (
	"bytes"
	"fmt"
	"image"
	"image/png"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// browseBooks creates a collection with a schema, references and two entities, and opens its page.
func browseBooks(t *testing.T) (*visitor, *apitest.Rest) {
	t.Helper()
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	user := admin.OK("POST", "/users", `{"username":"lee"}`).Entity()["uuid"]
	author := admin.OK("POST", "/authors", `[{"name":"Austen"},{"name":"Borges"}]`).Entity()["uuid"]
	admin.OK("PUT", "/books/_settings", `{
		"schema": {"required": ["title", "author"], "additionalProperties": false, "properties": {
			"title": {"type": "string", "minLength": 3},
			"author": {"type": "string"},
			"status": {"enum": ["draft", "in print"]},
			"copies": {"type": "integer", "minimum": 5},
			"published": {"type": "string", "format": "date"}}},
		"references": {"author": {"collection": "authors"}}, "stamp": {"owner": "${user}"},
		"defaults": {"status": "draft"}, "unique": [["title"]], "thumbnails": ["16x16"]}`)
	waittest.Until(t, "the unique key is built", func() bool {
		return strings.Contains(admin.OK("GET", "/books/_settings", "").Body, `"state":"ready"`)
	})
	for _, title := range []string{"Emma", "Pride and Prejudice"} {
		admin.OK("POST", "/books", fmt.Sprintf(`{"title":%q,"author":%q,"owner":%q}`, title, author, user))
	}
	v := visit(t, s.URL)
	t.Cleanup(func() {
		for _, complaint := range v.takeComplaints() {
			t.Errorf("browser console error: %s", complaint)
		}
	})
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/books")
	v.see(`//tr[td/a="Emma"][td/a="Austen"][td/a="lee"][td/span="draft"]`)
	return v, admin
}

// pickEntity searches in an entity picker, and selects the only match.
func (v *visitor) pickEntity(selector, words string) {
	v.t.Helper()
	v.fill(selector, words)
	v.do(chromedp.Click(chromedp.CSS(selector + "-options[aria-busy=false] > li:only-child")))
}

// TestBrowserPortalBrowse sorts and searches a collection while its count is delayed, hides a
// column and follows a reference.
func TestBrowserPortalBrowse(t *testing.T) {
	v, admin := browseBooks(t)
	v.see(`//b[.="2 entities"]`)
	v.click("title")
	v.see(`//table[.//th[@aria-sort="ascending"]]/tbody/tr[1][td/a="Emma"]`)

	v.run(`(send => {
		const released = new Promise(done => { window.release = done })
		window.fetch = async (url, options) => {
			if (url.searchParams.has("total") && url.searchParams.has("ql")) await released
			return send(url, options)
		}
	})(fetch)`)
	v.fill("[aria-label=Query]", "pride and prej")
	v.click("Search")
	v.see(`//tbody[count(tr)=1]//a[.="Pride and Prejudice"]`)
	v.see(`//small[.="Counting …"]`)
	v.run(`release()`)
	v.see(`//b[.="1 entity"]`)

	v.do(chromedp.Click(chromedp.CSS(".column-menu summary")))
	v.do(chromedp.Click(chromedp.Search(`//details//label[.="status"]/input`)))
	v.open("#" + admin.Server.App + "/data/books")
	v.see(`//thead[contains(., "title")][not(contains(., "status"))]`)
	v.click("Austen")
	v.see(`//main[.//h1="authors"]//dialog//h2[.="Austen"]`)
}

// TestBrowserPortalSchemaForm corrects the errors in a form, and retries a failed upload without
// creating the entity twice.
func TestBrowserPortalSchemaForm(t *testing.T) {
	v, admin := browseBooks(t)
	var cover bytes.Buffer
	if err := png.Encode(&cover, image.NewGray(image.Rect(0, 0, 64, 64))); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "Jorge's cover (1).png")
	if err := os.WriteFile(file, cover.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	v.click("New")
	rejected := func(name, value, want string) {
		t.Helper()
		v.fill("#property-"+name, value)
		v.click("Save")
		v.see(fmt.Sprintf(`//small[@id="property-%s-note"][contains(., %q)]`, name, want))
	}
	rejected("title", "", "Enter a value")
	rejected("copies", "many", "Enter a number")
	rejected("author", "nobody", "Select an entity")
	v.pickEntity("#property-author", "bor")
	v.fill("#property-copies", "9007199254740993")
	rejected("title", "F", "at least 3 characters")
	rejected("title", "Emma", "unique")
	v.fill("#property-title", "Ficciones")
	v.fill("#property-status", `"in print"`)
	v.fill("#property-published", "1944-12-04")
	v.do(chromedp.SetUploadFiles(chromedp.CSS("[name=attachment]"), []string{file}))
	v.run(`(open => {
		XMLHttpRequest.prototype.open = function (method) {
			XMLHttpRequest.prototype.open = open
			this.open(method, "/portal/missing.js")
		}
	})(XMLHttpRequest.prototype.open)`)
	v.click("Save")
	v.see(`//dialog//div[@role="alert"][contains(., "saved, but not its file")]`)
	v.click("Save")
	v.see(`//tbody[count(tr)=3]/tr[td/a="Ficciones"][td/a="Borges"][td/time[contains(., "1944")]]//img`)
	got := admin.OK("GET", "/books?limit=1", "").Body
	for _, want := range []string{`:9007199254740993`, `"in print"`, `"1944-12-04"`, `cover (1).png"`} {
		if !strings.Contains(got, want) {
			t.Errorf("the entity lacks %s: %s", want, got)
		}
	}
}

// bundleReact returns a script that renders the List component of a React snippet. It takes React
// from the client's development dependencies, which "make browser" installs.
func bundleReact(t *testing.T, snippet string) string {
	t.Helper()
	dir, err := filepath.Abs("../../../../sdk")
	if err != nil {
		t.Fatal(err)
	}
	source := snippet + `
		import { createRoot } from 'react-dom/client'
		createRoot(document.body).render(<List />)`
	result := esbuild.Build(esbuild.BuildOptions{
		Stdin:  &esbuild.StdinOptions{Contents: source, ResolveDir: dir, Loader: esbuild.LoaderJSX},
		Bundle: true, JSX: esbuild.JSXAutomatic, TsconfigRaw: "{}",
	})
	if len(result.Errors) > 0 {
		t.Fatalf("bundle the React snippet: %s", result.Errors[0].Text)
	}
	return string(result.OutputFiles[0].Contents)
}

// TestBrowserPortalSnippets runs each snippet of a collection twice, as a user.
func TestBrowserPortalSnippets(t *testing.T) {
	v, admin := browseBooks(t)
	v.click("Code")
	v.pickEntity("#snippet-user", "lee")
	snippet := func(marker string) string {
		t.Helper()
		v.see(fmt.Sprintf(`//dialog//pre[contains(., %q)]`, marker))
		return v.run(`document.querySelector("dialog pre").textContent`)
	}
	client := snippet("token:") + "\nexport { total }"
	v.click("curl")
	shell := snippet("TOKEN=")
	v.click("React")
	react := bundleReact(t, snippet("useLiveQuery"))

	// The portal's content security policy would block the snippet, so run it on another page.
	blank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<!doctype html>")
	}))
	t.Cleanup(blank.Close)
	v.do(chromedp.Navigate(blank.URL))
	v.run(`void (console.log = console.info = () => {})`)
	for range 2 {
		total := v.run(fmt.Sprintf(`import(URL.createObjectURL(new Blob([%q], {type: "text/javascript"})))
			.then(module => module.total)`, client))
		if total != "3" {
			t.Errorf("the client snippet counted %s entities, want 3", total)
		}
	}
	for range 2 {
		out, err := exec.CommandContext(t.Context(), "bash", "-ec", shell).CombinedOutput()
		if err != nil || bytes.Contains(out, []byte(`"error"`)) {
			t.Errorf("the curl snippet failed: %v\n%s", err, out)
		}
	}
	if got := admin.OK("GET", "/books?total=true", "").Body; !strings.Contains(got, `"total":4`) {
		t.Errorf("want 4 entities after the curl snippets, got %s", got)
	}
	v.run("(() => {" + react + "})()")
	v.see(`//body[p="Emma"][count(p)=4]`) // The list moves the button when it loads.
	for _, want := range []int{5, 6} {
		v.click("Add")
		v.see(fmt.Sprintf(`//body[p="Emma"][count(p)=%d]`, want))
	}
}
