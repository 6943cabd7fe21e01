//go:build browser

package browser_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
)

// designer drives the collection designer of the sandbox application.
type designer struct {
	*visitor
	server *apitest.Server
}

// tap clicks the element that matches a CSS selector.
func (d designer) tap(selector string) {
	d.t.Helper()
	d.do(chromedp.WaitVisible(chromedp.CSS(selector)))
	d.run(fmt.Sprintf(`document.querySelector(%q).click()`, selector))
}

// write replaces the text of a code editor.
func (d designer) write(label, text string) {
	d.t.Helper()
	d.see(fmt.Sprintf(`//div[@aria-label=%q]`, label))
	d.run(fmt.Sprintf(`document.querySelector('div[aria-label=%q]').textContent = %q`, label, text))
	d.see(`//b[.="Unsaved changes"]`)
}

// describe fills in the form for a new collection.
func (d designer) describe(name, preset string) {
	d.t.Helper()
	d.open("#" + d.server.App + "/design")
	d.fill("main [name=name]", name)
	d.tap("button[value=" + preset + "]")
}

// addProperty adds a property. fields contains pairs of a field name and its value.
func (d designer) addProperty(name, kind string, fields ...string) {
	d.t.Helper()
	d.click("Add property")
	d.fill("dialog [name=name]", name)
	d.tap("dialog button[value=" + kind + "]")
	for field := range slices.Chunk(fields, 2) {
		d.fill("dialog [name="+field[0]+"]", field[1])
	}
	d.click("Done")
	d.see(`//button[@title="Edit ` + name + `"]`)
}

func (d designer) apply() {
	d.t.Helper()
	d.tap("dialog .save > button:first-child:enabled")
	d.see(`//span[.="Saved."]`)
}

func (d designer) save() {
	d.t.Helper()
	d.click("Review and save")
	d.apply()
}

// expect compares the settings of a collection in the application's configuration with wantJSON.
func (d designer) expect(collection, wantJSON string) {
	d.t.Helper()
	resp, err := d.server.Do("GET", "/management/orgs/acme/apps/sandbox/config", d.server.Admin, "")
	if err != nil {
		d.t.Fatal(err)
	}
	var got struct {
		Data struct{ Collections map[string]any }
	}
	var want any
	for text, target := range map[string]any{resp.Body: &got, wantJSON: &want} {
		if err := json.Unmarshal([]byte(text), target); err != nil {
			d.t.Fatal(err)
		}
	}
	if !reflect.DeepEqual(got.Data.Collections[collection], want) {
		d.t.Errorf("configuration is %s\nwant %s: %s", resp.Body, collection, wantJSON)
	}
}

func TestBrowserPortalConfirmsWidening(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	admin.OK("POST", "/items", `[{"price":0},{"price":5}]`)
	admin.OK("PUT", "/items/_settings", `{"rules":{"read":"false","update":"false","delete":"false"}}`)
	d := designer{visit(t, s.URL), s}
	d.signIn("dana", "dana-secret")
	d.open("#" + s.App + "/design/items")
	d.click("Rules")
	d.see(`//main//tr[td[1]="items"][td[3]="0 / 0 / 0"]`)

	d.write("read rule", "price = 5")
	d.click("Review and save")
	d.see(`//dialog[.//span[.="Widened: 1"]]//button[.="Apply changes"][@disabled]`)
	d.tap("[name=allowWidening]")
	d.apply()
	d.see(`//main[not(.//dialog[@open])]//tr[td[1]="items"][td[3]="1 / 0 / 0"]`)
	for _, complaint := range d.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalDesignTracker builds the data model of an issue tracker using only the forms.
func TestBrowserPortalDesignTracker(t *testing.T) {
	s := apitest.Start(t)
	d := designer{visit(t, s.URL), s}
	d.signIn("dana", "dana-secret")

	d.describe("Project", "team")
	d.click("Restrict access for teams")
	d.see(`//main[not(.//button[contains(., "Restrict access")])]`)
	d.click("Create collection")
	d.see(`//h1[.="projects"]`)
	d.describe("project", "team")
	d.click("Create collection")
	d.see(`//div[@role="alert"][contains(., "already exists")]`)
	d.fill("main [name=name]", "issues")
	d.click("Create collection")

	d.addProperty("title", "string", "maxLength", "200")
	d.tap(`[title="Edit title"]`)
	d.tap("dialog [name=required]")
	d.click("Done")
	d.addProperty("status", "choice", "enum", "open, closed", "source", "defaults", "value", "#0")
	d.addProperty("tags", "array", "maxItems", "5", "items", "string")
	d.addProperty("project", "reference", "collection", "projects")
	d.addProperty("author", "reference", "collection", "users", "source", "user")
	d.addProperty("assignee", "reference", "collection", "users", "memberOf", "team")
	d.addProperty("number", "sequence", "per", "project")
	d.addProperty("spamScore", "number", "protection", "hidden")
	d.addProperty("due", "string")
	d.tap(`[title="Edit tags"]`)
	d.fill("dialog [name=name]", "labels")
	d.click("Done")
	d.tap(`[title="Remove project"]`)
	d.see(`//p[contains(., "from the sequence number")]`)

	d.click("Keys and indexes")
	d.click("Add unique key")
	d.fill(`[aria-label="Add to unique key 1"]`, "team")
	d.fill(`[aria-label="Add to unique key 1"]`, "title")
	d.click("Add index")
	d.fill(`[aria-label="Add to index 1"]`, "project")
	d.fill(`[aria-label="Add to index 1"]`, "number")
	d.tap(`[title="Reverse the order of number"]`)
	d.fill(`[aria-label="Add to search index"]`, "title")
	d.click("Files")
	d.fill("[name=thumbnails]", "100x100, 800x600f")
	d.click("Rules")
	d.write("delete rule", "team =")
	d.see(`//div[@aria-label="delete rule"][.="team ="]/div/span`)
	d.click("Files")
	d.click("Review and save")
	d.see(`//div[@class="design-rule"][div/b="delete"]/p[starts-with(., "invalid delete rule")]`)
	d.fill(`[aria-label="Who can delete"]`, "false")
	d.see(`//span[.="Denied"]`)
	d.save()
	d.expect("issues", `{
		"rules": {"read": "team = ${groups}", "create": "team = ${groups:admin,member}",
			"update": "team = ${groups:admin,member}", "delete": "false"},
		"references": {
			"team": {"collection": "groups", "onDelete": "cascade"},
			"project": {"collection": "projects", "onDelete": "cascade", "match": ["team"]},
			"author": {"collection": "users", "onDelete": "clear"},
			"assignee": {"collection": "users", "onDelete": "clear", "memberOf": "team"}},
		"immutable": ["team", "project"], "hidden": ["spamScore"], "stamp": {"author": "${user}"},
		"defaults": {"status": "open"}, "sequences": {"number": {"per": "project"}},
		"unique": [["team", "title"]], "indexes": [["project", "number desc"]],
		"search": ["title"], "thumbnails": ["100x100", "800x600f"],
		"schema": {"type": "object", "required": ["team", "title"], "properties": {
			"team": {"type": "string"},
			"title": {"type": "string", "maxLength": 200}, "status": {"enum": ["open", "closed"]},
			"project": {"type": "string"}, "author": {"type": "string"}, "assignee": {"type": "string"},
			"number": {"type": "integer"}, "due": {"type": "string"},
			"labels": {"type": "array", "maxItems": 5, "items": {"type": "string"}}}}}`)
	d.click("Properties")
	d.see(`//button[@title="Edit due"]`)
	order := d.run(`[...document.querySelectorAll(".design-property > b")].map(e => e.textContent.trim())`)
	if want := "title,status,labels,project,author,assignee,number,due"; !strings.Contains(order, want) {
		t.Errorf("properties are in the order %s, want %s", order, want)
	}

	// The public preset grants a guest permission, and dropping the collection revokes it.
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	d.describe("posts", "public")
	d.click("Create collection")
	d.click("Drop …")
	admin.As("").OK("GET", "/posts", "")
	d.fill("dialog [name=name]", "posts")
	d.click("Drop collection")
	d.see(`//h1[.="sandbox"]`)
	d.expect("posts", "null")
	if got := admin.OK("GET", "/roles/guest/permissions", "").Body; strings.Contains(got, "/posts") {
		t.Errorf("guests kept their permission: %s", got)
	}
	for _, complaint := range d.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalDesignKeepsSettings verifies that saving keeps unknown schema keywords and
// concurrent changes, and that conflicts and destructive changes need a confirmation.
func TestBrowserPortalDesignKeepsSettings(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	admin.OK("POST", "/items", `[{"price":0},{"price":5}]`)
	admin.OK("PUT", "/items/_settings", `{"hidden":["cost"],"unique":[["price"]],
		"schema":{"maxProperties":9,"properties":{"price":{"type":["number","null"],"multipleOf":5}}}}`)
	d := designer{visit(t, s.URL), s}
	d.signIn("dana", "dana-secret")
	d.open("#" + s.App + "/design/items")

	d.tap(`[title="Edit price"]`)
	d.fill("dialog [name=minimum]", "10")
	d.click("Done")
	d.tap(`[title="Remove cost"]`)
	d.click("Review and save")
	d.see(`//dialog[.//span[.="Destructive"]]//button[.="Apply changes"][@disabled]`)
	d.see(`//dialog[contains(., "2 of 2 entities would become invalid")]//div[div/b="Property “price”: minimum"]/ins[contains(., "10")]`)
	admin.OK("PUT", "/items/_settings", `{"search":["title"],"hidden":["cost","margin"]}`)
	d.tap("[name=confirmed]")
	d.see(`//dialog[.//input[@name="allowWidening"]]//button[.="Apply changes"][@disabled]`)
	d.tap("[name=allowWidening]")
	d.tap("dialog .danger:enabled")
	d.see(`//dialog[contains(., "Nothing was saved")][contains(., "editing: Hidden properties")]//button[@disabled]`)
	d.tap("[name=confirmed]")
	d.tap("[name=allowWidening]")
	d.apply()
	d.see(`//summary[.="Invalid entities: 2 of 2 checked"]`)
	d.expect("items", `{"search":["title"],"unique":[["price"]],"schema":{"maxProperties":9,
		"properties":{"price":{"type":["number","null"],"multipleOf":5,"minimum":10}}}}`)

	d.click("JSON")
	d.write("Settings", `{"unique":["price"]}`)
	d.see(`//p[contains(., "unique must be an array of arrays")]`)
	d.write("Settings", `{"unique":[["price"]]}`)
	d.save()
	d.expect("items", `{"unique":[["price"]]}`)

	// The schema of users must omit status properties, and allow the picture that a sign-up adds.
	admin.OK("PUT", "/users/_settings", `{"public":["activated"]}`)
	d.open("#" + s.App + "/design/users")
	d.see(`//button[@title="Edit activated"]`)
	d.addProperty("name", "string", "maxLength", "5")
	d.tap("[name=closed]")
	d.click("Rules")
	d.fill("[name=guestBytes]", "2000")
	d.save()
	d.expect("users", `{"guestBytes":2000,"public":["activated"],"schema":{"type":"object","additionalProperties":false,
		"properties":{"name":{"type":"string","maxLength":5},"picture":{}}}}`)
	admin.OK("POST", "/users", `{"username":"ann","email":"ann@example.org","name":"Ann"}`)
	for _, complaint := range d.takeComplaints() {
		if !strings.Contains(complaint, "409") && !strings.Contains(complaint, "412") {
			t.Errorf("browser console error: %s", complaint)
		}
	}
}

// TestBrowserPortalFailingBuild adds a unique key to a collection that is too large for a request
// to wait for its build.
func TestBrowserPortalFailingBuild(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	for range 3 {
		admin.OK("POST", "/seats", "["+strings.Repeat("{},", 399)+"{}]")
	}
	admin.OK("POST", "/seats", `[{"name":"a","row":1},{"name":"b","row":1}]`)
	d := designer{visit(t, s.URL), s}
	d.signIn("dana", "dana-secret")
	d.open("#" + s.App + "/design/seats?tab=json")
	d.write("Settings", `{"unique":[["row"]]}`)
	const violation = `//li/a[contains(@href, "/data/seats/")]`

	// The dry run finds the duplicate.
	d.click("Review and save")
	d.see(`//dialog[.//button[.="Apply changes"][@disabled]]/div[contains(., "cannot be applied")]` + violation)
	d.click("Keep editing")

	// A duplicate that is written after the dry run fails the deployment, but the draft remains.
	admin.OK("PUT", "/seats/b", `{"row":2}`)
	d.click("Review and save")
	d.see(`//dialog//button[.="Apply changes"][not(@disabled)]`)
	admin.OK("PUT", "/seats/b", `{"row":1}`)
	d.click("Apply changes")
	d.see(`//main[not(.//dialog)]//div[@role="alert"][contains(., "failed, and nothing was changed")]` + violation)
	admin.OK("PUT", "/seats/b", `{"row":2}`)
	d.save()
	d.expect("seats", `{"unique":[["row"]]}`)

	// This migration would take many minutes.
	const slow = `{"code": "import { migration } from 'trellis'; export const slow = migration({ collection: 'seats' }, () => { for (let i = 0; i < 1e7; i++); })"}`
	resp, err := s.Do("PUT", "/management/orgs/acme/apps/sandbox/functions?allowDestructive=true", s.Admin, slow)
	if err != nil || resp.Status != http.StatusOK {
		t.Fatalf("deploy functions: %v, %s", err, resp.Body)
	}
	d.open("#" + s.App)
	d.see(`//div[@role="status"][contains(., "of 1,202 entities")]/progress`)
	d.checkScreen("deployments")
	d.click("Cancel deployment")
	d.see(`//tbody[tr[1][contains(., "failed")][contains(., "canceled by")]][tr[2][contains(., "active")]]`)
	for _, complaint := range d.takeComplaints() {
		if !strings.Contains(complaint, "409") { // A fast build fails while its request waits.
			t.Errorf("browser console error: %s", complaint)
		}
	}
}

// TestBrowserPortalFileAndLocation designs both kinds of property, and fills them in the editor.
func TestBrowserPortalFileAndLocation(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	// These properties are spelled as in a handwritten configuration file.
	const handwritten = `"title": {"type": "string"},
		"location": {"required": ["lat", "lon"], "properties": {"lat": {}, "lon": {}}}`
	admin.OK("PUT", "/photos/_settings", `{"schema": {"properties": {`+handwritten+`}}}`)
	d := designer{visit(t, s.URL), s}
	d.signIn("dana", "dana-secret")
	d.open("#" + s.App + "/design/photos")
	d.see(`//button[@title="Edit location"][span="Location"]`)
	d.tap(`[title="Edit location"]`)
	d.click("Done")
	d.addProperty("camera", "location")
	d.click("Add property")
	d.tap("dialog button[value=file]")
	d.fill("dialog [name=contentTypes]", "image/*, application/pdf")
	d.fill("dialog [name=maxBytes]", "100")
	d.tap("dialog [name=required]")
	d.checkScreen("file-property")
	d.click("Done")
	d.save()
	d.see(`//button[contains(., "File · image/*, application/pdf · at most 100")]`)
	d.expect("photos", `{"schema": {"required": ["file-metadata"], "properties": {`+handwritten+`,
		"camera": {"type": "object", "required": ["latitude", "longitude"], "properties": {
			"latitude": {"type": "number", "minimum": -90, "maximum": 90},
			"longitude": {"type": "number", "minimum": -180, "maximum": 180}}},
		"file-metadata": {"type": "object", "properties": {
			"content-type": {"pattern": "^(image/.*|application/pdf)$"},
			"content-length": {"maximum": 100}}}}}}`)

	saveWithFile := func(name, content string) {
		t.Helper()
		file := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		d.do(chromedp.SetUploadFiles(chromedp.CSS("#attachment"), []string{file}))
		d.click("Save")
	}
	seeError := func(text string) {
		t.Helper()
		d.see(fmt.Sprintf(`//small[@class="bad"][contains(., %q)]`, text))
	}
	d.open("#" + s.App + "/data/photos")
	d.click("New")
	d.fill("#property-title", "Harbor")
	d.fill("#property-camera", "91.5, 10.75")
	d.fill("#property-location", "0")
	d.fill(`[aria-label="Longitude of location"]`, "-3.5")
	d.click("Save")
	seeError("from -90 to 90")
	seeError("Choose a file")
	d.checkScreen("file-and-location")
	d.fill("#property-camera", "59.91")
	saveWithFile("large.pdf", strings.Repeat("%PDF-", 21))
	seeError("at most 100")
	saveWithFile("notes.txt", "text")
	seeError("must be of type image/* or application/pdf")
	saveWithFile("first.pdf", "%PDF-1.4")
	d.see(`//main[not(.//dialog)]//tbody[count(tr)=1]`)

	d.click("Harbor")
	d.fill("#property-title", "")
	d.fill("#property-location", "1")
	admin.OK("PUT", "/photos?ql=select+*", `{"rating":5}`)
	saveWithFile("second.pdf", "%PDF-1.5")
	d.see(`//div[@role="alert"][contains(., "modified after you opened it")]`)
	d.click("Save")
	d.see(`//main[not(.//dialog)]//tbody[count(tr)=1][not(contains(., "Harbor"))]`)
	got := admin.OK("GET", "/photos?ql=camera+within+10+of+59.91,10.75", "").Body
	for _, want := range []string{`{"lat":1,"lon":-3.5}`, `"second.pdf"`} {
		if !strings.Contains(got, want) {
			t.Errorf("the entity lacks %s: %s", want, got)
		}
	}
}
