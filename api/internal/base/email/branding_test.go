package email

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestInvalidAppTemplates(t *testing.T) {
	const link = `<a href="${invitation_url}">Join</a>`
	withHTML := func(html string) AppTemplate { return AppTemplate{Subject: "s", Text: "${invitation_url}", HTML: html} }
	for _, c := range []struct {
		template AppTemplate
		want     string
	}{
		{AppTemplate{Subject: "s", Text: "no link"}, "text must contain ${invitation_url}"},
		{AppTemplate{Subject: "s", HTML: link}, "text is required"},
		{AppTemplate{Subject: "s\r\nBcc: x@example.test", Text: "${invitation_url}"}, "one line"},
		{AppTemplate{Subject: "${invitation_url}", Text: "${invitation_url}"}, "subject must not contain"},
		{AppTemplate{Subject: "s", Text: "${invitation_url} ${reset_url}"}, "unknown placeholder"},
		{AppTemplate{Subject: "s", Text: "${invitation_url} ${app_name}"}, "displayName is not set"},
		{AppTemplate{Subject: "s", Text: "${invitation_url} ${return_url}"}, "returnUrl is not set"},
		{AppTemplate{Subject: "s", Text: "${invitation_url"}, "unterminated"},
		{AppTemplate{Subject: "s", Text: strings.Repeat("${invitation_url}", 201)}, "at most 200"},
		{withHTML(link + strings.Repeat("x", MaxAppTemplateBytes)), "bytes long"},
		{withHTML("<p>no link</p>"), "html must contain"},
		{withHTML(link + "<SCRIPT>x</SCRIPT>"), "<script>"},
		{withHTML(link + `<img onerror="x">`), "event handler"},
		{withHTML(link + `<a href="${team_name}">x</a>`), "chosen by a user"},
		{withHTML(link + `<p title="${team_name}`), "not closed"},
		{AppTemplate{Subject: "${user_name}", Text: "${invitation_url}"}, "subject must not contain"},
	} {
		err := (&Branding{Template: c.template}).Check(UserTeamInvitation)
		if !fault.Is(err, fault.IllegalArgument) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.200q: got %v, want %q", c.template, err, c.want)
		}
	}
}

func TestBrandingIsOnlyForAppUsers(t *testing.T) {
	for _, key := range Keys() {
		m := example(key)
		m.Branding.Name = "Todo"
		if err := m.Check(); (err == nil) != strings.HasPrefix(string(key), "user-") {
			t.Errorf("%s: %v", key, err)
		}
	}
}

// FuzzAppTemplate verifies that a valid template survives encoding, and that a variable can add
// neither a header nor an element to the email.
func FuzzAppTemplate(f *testing.F) {
	f.Add("Join ${team_name}", "${invitation_url}", `<b>${team_name}</b><a href="${invitation_url}">${app_name}</a>`)
	f.Fuzz(func(t *testing.T, subject, text, html string) {
		m := example(UserTeamInvitation)
		m.Variables["team_name"] = "\r\nBcc: <img src=x>"
		m.Branding = Branding{Name: "Q&A", Template: AppTemplate{subject, text, html}}
		if m.Branding.Check(m.Key) != nil {
			return
		}
		encoded, err := m.Append(nil)
		if err != nil || m.Branding.Template == (AppTemplate{}) {
			return
		}
		decoded, err := Decode(encoded)
		if err != nil || decoded.Branding != m.Branding {
			t.Fatalf("decoded %+v: %v", decoded, err)
		}
		r, err := templates(t).Render(&decoded)
		if err != nil || strings.ContainsAny(r.Subject, "\r\n") || strings.Count(r.HTML, "<") != strings.Count(html, "<") || !strings.Contains(r.Text, r.Link) {
			t.Errorf("rendered %+v: %v", r, err)
		}
	})
}

func TestReturnURLAllowsHTTPForDevelopmentSites(t *testing.T) {
	for address, valid := range map[string]bool{
		"http://localhost:5173":              true,
		"http://tracker.acme.localhost:8080": true,
		"http://notlocalhost":                false,
		"http://localhost.example.org":       false,
	} {
		if err := CheckReturnURL(address); (err == nil) != valid {
			t.Errorf("CheckReturnURL(%q) = %v, want valid = %t", address, err, valid)
		}
	}
}
