package pages

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
)

//go:embed templates
var files embed.FS

// passkeyScript is the passkey prompt of the client library, which "make client" generates.
//
//go:embed webauthn.js
var passkeyScript string

// parseTemplates returns the template of each page. It parses them once per process.
var parseTemplates = sync.OnceValues(func() (map[string]*template.Template, error) {
	layout, err := template.ParseFS(files, "templates/layout.html")
	if err != nil {
		return nil, fmt.Errorf("pages: parse layout template: %w", err)
	}
	all := make(map[string]*template.Template)
	for _, name := range []string{"signin", "signup", "forgot", "mfa", "passwordless", "reset", "password", "address", "link", "notice"} {
		t, err := layout.Clone()
		if err == nil {
			t, err = t.ParseFS(files, "templates/"+name+".html")
		}
		if err != nil {
			return nil, fmt.Errorf("pages: parse template %s: %w", name, err)
		}
		all[name] = t
	}
	return all, nil
})

// load obtains the embedded templates and the style sheet.
func (s *Site) load() (err error) {
	s.templates, err = parseTemplates()
	if err != nil {
		return err
	}
	style, err := files.ReadFile("templates/style.css")
	if err != nil {
		return fmt.Errorf("pages: read style sheet: %w", err)
	}
	s.style = template.CSS(style) // The style sheet is trusted because it is embedded in the binary.
	return nil
}

// pageSpec describes a page to render.
type pageSpec struct {
	template       string
	status         int            // HTTP status; 0 means 200
	title          string         // key in the catalog
	message        Message        // optional alert text
	profile        []ProfileField // inputs that the message may refer to
	purpose        Purpose        // purpose of the form; empty if the page has no form
	hasChallenge   bool           // whether the form includes the CAPTCHA for password resets
	hasScript      bool           // whether the page has the inline passkey script
	redirectScheme string         // URL scheme that the form submission may redirect to, if any
	data           any
}

// templateData is the value passed to the page templates.
type templateData struct {
	translator

	Title    string
	Branding wire.Branding
	Message  string
	Nonce    string
	Token    string
	Style    template.CSS
	Widget   *challenge.Widget
	Data     any
}

// PasskeyScript returns the script that defines the global variable webauthn.
func (templateData) PasskeyScript() template.JS {
	return template.JS(passkeyScript) // The script is trusted because it is embedded in the binary.
}

func (s *Site) render(v Visit, d pageSpec) Page {
	t := newTranslator(s.locale(), d.profile)
	view := templateData{
		translator: t, Title: t.Text(d.title), Message: t.Format(d.message),
		Branding: s.branding, Nonce: randomString(16), Style: s.style, Data: d.data,
	}
	p := Page{Status: d.status}
	if p.Status == 0 {
		p.Status = http.StatusOK
	}
	if d.hasChallenge {
		view.Widget = s.cfg.Challenge.Widget()
	}
	p.Header = []Header{
		{"Content-Type", "text/html; charset=utf-8"},
		{"Content-Language", t.Language},
		{"Vary", "Origin, Accept, Accept-Language"},
		{"Content-Security-Policy", policy(d, &view)},
		{"Referrer-Policy", "no-referrer"},
		{"X-Frame-Options", "DENY"},
		{"Cache-Control", "no-store"},
	}
	if d.purpose != "" {
		token, cookie := s.form(v, d.purpose)
		view.Token = token
		p.Header = append(p.Header, Header{"Set-Cookie", cookie})
	}
	var b bytes.Buffer
	if err := s.templates[d.template].ExecuteTemplate(&b, "layout", view); err != nil {
		panic(err) // This is unreachable, because buffer writes cannot fail and the templates match their data.
	}
	p.Body = b.Bytes()
	return p
}

// policy returns the page's content security policy. It allows only the inline style and, if the
// page has them, the logo, the challenge widget and the passkey script.
func policy(d pageSpec, view *templateData) string {
	nonce := "'nonce-" + view.Nonce + "'"
	var images, scripts, frames, forms []string
	if logo, err := url.Parse(view.Branding.LogoURL); err == nil && logo.Host != "" {
		images = []string{logo.Scheme + "://" + logo.Host}
	}
	if d.hasScript {
		scripts = []string{nonce}
	}
	if w := view.Widget; w != nil {
		scripts = append([]string{nonce}, w.Sources...)
		frames = slices.Clone(w.Sources)
	}
	if d.purpose != "" {
		forms = []string{"'self'"}
		if d.redirectScheme != "" {
			// Allow the form to redirect to any URL that has the same scheme as the OAuth redirect
			// URI, regardless of its host. The client application may redirect the browser again to
			// another host, and Chromium applies the form-action directive to every redirect that
			// follows a form submission.
			forms = append(forms, d.redirectScheme+":")
		}
	}
	parts := []string{"default-src 'none'", "style-src " + nonce}
	for _, part := range []struct {
		name    string
		sources []string
	}{{"img-src", images}, {"script-src", scripts}, {"frame-src", frames}, {"connect-src", frames}, {"form-action", forms}} {
		if len(part.sources) > 0 {
			parts = append(parts, part.name+" "+strings.Join(part.sources, " "))
		} else if part.name == "form-action" {
			parts = append(parts, "form-action 'none'")
		}
	}
	return strings.Join(append(parts, "frame-ancestors 'none'", "base-uri 'none'"), "; ")
}
