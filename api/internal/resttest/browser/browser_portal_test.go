//go:build browser

package browser_test

import (
	"fmt"
	"mime/multipart"
	"net/http"
	"net/textproto"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestBrowserPortal starts at a new server's setup link, edits an entity concurrently with another
// client, and then manages permissions. It verifies that uploaded files cannot access the token,
// that the browser reports no errors and that the portal contacts no other server.
func TestBrowserPortal(t *testing.T) {
	s := startEmptyServer(t)
	v := visit(t, s.URL)
	ctx, do, see, click, fill := v.ctx, v.do, v.see, v.click, v.fill

	v.setUpShop(s, `{"name": "<img src=x onerror=alert(1)>", "price": 9007199254740993, "stock": 1}`)
	see(`//td[text()="9007199254740993"]`)
	click("<img src=x onerror=alert(1)>")
	fill("dialog .property:nth-of-type(3) input", "5")

	if kept := v.run("document.cookie + Object.keys(JSON.parse(localStorage['trellis-portal']))"); kept != "key,expires,user" {
		t.Errorf("scripts can read %s", kept)
	}

	// Modify the entity from another client before the portal saves its own edit.
	a, err := s.Do("POST", "/management/token", "", `{"grant_type":"password","username":"dana@example.test","password":"dana-secret"}`)
	if err != nil {
		t.Fatal(err)
	}
	admin, _ := a.Fields["access_token"].(string)
	items := func(method, body string) apitest.Response {
		t.Helper()
		a, err := s.Do(method, "/acme/shop/items?ql=stock+%3E+0", admin, body)
		if err != nil || a.Status != 200 {
			t.Fatalf("%v %s", err, a.Body)
		}
		return a
	}
	items("PUT", `{"color":"green"}`)
	click("Save")
	see(`//dialog//li[contains(., "color")][contains(., "green")]`)
	click("Save")
	see(`//td[text()="green"]`)
	if got := items("GET", "").Body; !strings.Contains(got, `"price":9007199254740993,"stock":5,"color":"green"`) {
		t.Errorf("unexpected entity after saving: %s", got)
	}

	do(chromedp.Click(chromedp.Search(`//label[contains(., "Live")]/input`)))
	items("PUT", `{"color":"blue"}`)
	see(`//td[text()="blue"]`)

	do(chromedp.Navigate(s.URL + "/portal/#/acme/shop/access"))
	see(`//h3[contains(., "guest")]`)
	see(`//code[text()="post:/users"]`)

	do(chromedp.Navigate(s.URL + "/portal/#/acme/shop/webhooks"))
	see(`//p[text()="No webhooks yet."]`)
	// Create a webhook on a collection that the test never writes to, so that its URL is never
	// contacted.
	fill("[name=url]", "https://192.0.32.8/hook")
	fill("[name=collection]", "orders")
	fill("[name=headers]", "Host: a")
	click("Create")
	see(`//label[textarea[@aria-invalid="true"]]/small[@role="alert"][contains(., "reserved")]`)
	fill("[name=headers]", "x-api-key: a:b")
	click("Create")
	see(`//pre[starts-with(., "whsec_")]`)
	see(`//span[.="X-Api-Key"]`)
	click("Pause")
	see(`//button[text()="Resume"]`)
	click("Edit")
	fill("dialog [name=headers]", "X-Token: c")
	click("Save")
	see(`//span[.="X-Token"]`)

	// Uploaded files are served from the same origin as the portal, so scripts in them must not be
	// allowed to run.
	for _, kind := range []string{"text/html", "image/svg+xml"} {
		at := upload(t, s, admin, kind, `<html xmlns="http://www.w3.org/1999/xhtml"><body><p id="end">file</p><script>document.getElementById("end").textContent = localStorage.length</script></body></html>`)
		do(chromedp.Navigate(s.URL + at + "?access_token=" + admin))
		if text, err := chromedp.Run(ctx, chromedp.Evaluate[string]("document.documentElement.textContent")); err != nil || !strings.HasPrefix(text, "file") {
			t.Errorf("%s: %q, %v", kind, text, err)
		}
	}
	// The only expected console messages report that scripts in the uploaded files were blocked.
	for _, complaint := range v.takeComplaints() {
		if !strings.Contains(complaint, "Blocked script execution") {
			t.Errorf("browser console error: %s", complaint)
		}
	}

	do(chromedp.Navigate(s.URL + "/portal/#/"))
	see(`//header//a[text()="Cluster"]`)
	click("Sign out")
	fill("[name=username]", "dana@example.test")
	fill("[name=password]", "dana-secret")
	click("Sign in")
	see(`//a[text()="shop"]`)
	text, err := chromedp.Run(ctx, chromedp.Evaluate[string]("document.body.textContent"))
	if err != nil || strings.Contains(text, "Cluster") || strings.Contains(text, "Performance") {
		t.Errorf("organization administrator sees %s, %v", text, err)
	}

	if consoleErrors := v.takeComplaints(); len(consoleErrors) > 0 || len(v.externalURLs) > 0 || v.requestCount < 20 {
		t.Errorf("after %d requests: console errors %q, external requests %q", v.requestCount, consoleErrors, v.externalURLs)
	}
}

// upload creates an asset and returns the path of its file.
func upload(t *testing.T, s *apitest.Server, token, kind, content string) string {
	t.Helper()
	var body strings.Builder
	form := multipart.NewWriter(&body)
	for name, value := range map[string]string{"owner": entity.SuperuserID.String(), "path": "/" + kind} {
		if err := form.WriteField(name, value); err != nil {
			t.Fatal(err)
		}
	}
	part, err := form.CreatePart(textproto.MIMEHeader{"Content-Disposition": {`form-data; name="file"; filename="x"`}, "Content-Type": {kind}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := part.Write([]byte(content)); err != nil {
		t.Fatal(err)
	}
	if err := form.Close(); err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequest("POST", s.URL+"/acme/shop/assets", strings.NewReader(body.String()))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", form.FormDataContentType())
	req.Header.Set("Authorization", "Bearer "+token)
	a, err := s.Send(req)
	if err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	return fmt.Sprintf("/acme/shop/assets/%s/data", a.Entity()["uuid"])
}
