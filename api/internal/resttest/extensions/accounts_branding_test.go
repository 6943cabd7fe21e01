package extensions_test

import (
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

func TestBranding(t *testing.T) {
	t.Parallel()
	const base = "https://api.example.test"
	dir := t.TempDir()
	w := apitest.NewEmptyWorldWith(t, dir, apitest.Options{})
	acme := w.NewOrg("acme") // A listed name is reserved.
	w.Close()
	w = apitest.NewEmptyWorldWith(t, dir, apitest.Options{Config: func(c *server.Config) {
		c.API.BaseURL, c.Accounts.TemplateOrganizations = base, []string{"ACME"}
	}})
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.Acme = acme
	other := w.NewOrg("other")
	const path, config = "/management/orgs/acme/apps/sandbox/branding", "/management/orgs/acme/apps/sandbox/config"
	// open sends a browser's request with a forged Host header.
	open := func(method, address, form string) apitest.Response {
		t.Helper()
		req, err := http.NewRequest(method, w.URL+strings.TrimPrefix(address, base), strings.NewReader(form))
		if err != nil {
			t.Fatal(err)
		}
		req.Host = "evil.example"
		req.Header.Set("Accept", "text/html")
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if strings.HasPrefix(form, "{") {
			req.Header.Set("Content-Type", "application/json")
		}
		a, err := w.Send(req)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	reset := func(org, user string) apitest.Email {
		t.Helper()
		w.OK(apitest.Call{Method: "POST", Path: "/" + org + "/sandbox/users", Body: apitest.Object{"username": user, "email": user + "@example.test", "password": apitest.Password}})
		if a := open("POST", "/"+org+"/sandbox/users/resetpw", `{"email":"`+user+`@example.test"}`); a.Status != 200 {
			t.Fatalf("%d %s", a.Status, a.Body)
		}
		return w.Emails.Take(t, "user-password-reset", user+"@example.test")
	}
	templates := apitest.Object{"user-password-reset": apitest.Object{
		"subject": "Reset your ${app_name} password", "text": "Open ${reset_url} and go to ${return_url}", "html": `<a href="${reset_url}">${app_name}</a>`,
	}}
	branding := apitest.Object{"displayName": "Q&A", "returnUrl": "https://qa.example/home", "logoUrl": "https://cdn.example/a;b.png", "color": "#0F766E"}

	w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: branding})
	mail := reset("acme", "ann")
	if mail.Subject != "[Q&A] Password Reset" || !strings.Contains(mail.HTML, "Q&amp;A") || !strings.HasSuffix(mail.Text, mail.Link) || !strings.HasPrefix(mail.Link, base+"/acme/") {
		t.Errorf("email with a display name: %+v", mail)
	}
	if form := open("GET", mail.Link, ""); !strings.Contains(form.Body, "<strong>Q&amp;A</strong>") {
		t.Errorf("form does not name the application: %s", form.Body)
	} else if policy := form.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "; img-src https://cdn.example; form-action") {
		t.Errorf("policy of a form with a logo: %s", policy)
	}
	address, token, _ := strings.Cut(mail.Link, "?")
	done := open("POST", address, token+"&password1=another-pw-1&password2=another-pw-1")
	if !strings.Contains(done.Body, `<a href="https://qa.example/home" rel="noreferrer">Return to Q&amp;A</a>`) || done.Header.Get("Referrer-Policy") != "no-referrer" {
		t.Errorf("final page: %v %s", done.Header, done.Body)
	}

	// The configuration covers the branding, and applying it twice changes nothing.
	document, _ := w.OK(apitest.Call{Path: config, Token: w.Acme.Owner}).Get("data").(map[string]any)
	if stored, _ := document["branding"].(map[string]any); !maps.Equal(stored, branding) {
		t.Errorf("configuration: %v", document)
	}
	branding["templates"], document["branding"] = templates, branding
	for _, want := range []bool{true, false} {
		a := w.OK(apitest.Call{Method: "PUT", Path: config, Token: w.Acme.Owner, Body: document})
		if strings.Contains(a.Text, `"branding.templates.user-password-reset"`) != want {
			t.Errorf("want a change: %t; got %s", want, a.Text)
		}
	}
	mail = reset("acme", "bob")
	if mail.Subject != "Reset your Q&A password" || mail.Text != "Open "+mail.Link+" and go to https://qa.example/home" || mail.HTML != `<a href="`+mail.Link+`">Q&amp;A</a>` {
		t.Errorf("email with a template: %+v", mail)
	}
	if mail := reset("other", "cy"); mail.Subject != "Password Reset" {
		t.Errorf("email of another application: %+v", mail)
	}

	// Guests of a sandbox may update the application entity, which must not expose the branding.
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox", Body: apitest.Object{"s:branding.name": "Bank", "displayName": "Bank"}})
	if a := w.OK(apitest.Call{Path: "/acme/sandbox"}); strings.Contains(a.Text, "qa.example") || strings.Contains(a.Text, "reset_url") {
		t.Errorf("application entity: %s", a.Text)
	}
	for _, body := range []apitest.Object{
		{"displayName": "a\r\nBcc: b"}, {"displayName": "https://evil.example"}, {"displayName": "a\u202eb"}, {"name": "x"},
		{"returnUrl": "javascript:alert(1)"}, {"returnUrl": "http://qa.example"}, {"returnUrl": "https://qa.example@evil.example"},
		{"logoUrl": "http://qa.example/a.png"}, {"logoUrl": "https://a;script-src/a.png"}, {"logoUrl": "https://*/a.png"}, {"logoUrl": "data:image/png,a"},
		{"color": "red"}, {"color": "#fff"}, {"color": "#ffffff;}"},
		{"templates": apitest.Object{"admin-password-reset": apitest.Object{"subject": "s", "text": "${reset_url}"}}},
		{"templates": apitest.Object{"user-pin": apitest.Object{"subject": "s", "text": "no PIN"}}}, {"templates": apitest.Object{"user-pin": nil}},
	} {
		if a := w.Request(apitest.Call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: body}); a.Status != 400 {
			t.Errorf("%v: %d %s", body, a.Status, a.Text)
		}
	}
	if a := w.OK(apitest.Call{Path: path, Token: w.Acme.Owner}); a.Str("data", "displayName") != "Q&A" {
		t.Errorf("branding after rejected changes: %s", a.Text)
	}
	if a := w.Request(apitest.Call{Method: "PUT", Path: "/management/orgs/other/apps/sandbox/branding", Token: other.Owner, Body: branding}); !strings.Contains(a.Str("error_description"), "mail-template-orgs") {
		t.Errorf("templates of an organization that is not listed: %d %s", a.Status, a.Text)
	}

	// A template of the maximum size fits in the application's record and in an email task.
	largest := apitest.Object{"subject": "s", "text": "${reset_url}" + strings.Repeat(`"`, 16<<10-13)}
	w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: apitest.Object{"templates": apitest.Object{"user-password-reset": largest}}})
	if mail := reset("acme", "eve"); mail.Subject != "s" || mail.HTML != "" {
		t.Errorf("email with the largest template has subject %q", mail.Subject)
	}

	w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: apitest.Object{}})
	if mail := reset("acme", "di"); mail.Subject != "Password Reset" {
		t.Errorf("email after removing the branding: %+v", mail)
	}
}
