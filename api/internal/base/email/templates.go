package email

import (
	"embed"
	"errors"
	"fmt"
	"html"
	"io/fs"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxTemplateBytes is the maximum size of a template file.
const MaxTemplateBytes = 64 << 10

//go:embed templates
var builtin embed.FS // default templates for all emails

// Templates holds the parsed templates of all emails. It is immutable and safe for concurrent use.
type Templates struct {
	mails                  map[Key]parts
	footerText, footerHTML template
}

type parts struct {
	kind                kind
	subject, text, html template
}

// Rendered is the content of an email after variable substitution.
type Rendered struct {
	Subject string // single-line subject
	Text    string // plain text part, without a trailing newline; with a server template, it ends with the link
	HTML    string
	Link    string // empty if the email has no link
}

// NewTemplates loads the built-in templates. If overrides is not nil, each file in it replaces the
// built-in template of the same name. The file names are <key>.subject.txt, <key>.txt, <key>.html,
// footer.txt and footer.html.
//
// NewTemplates returns an error if a template is unreadable, is not valid UTF-8, exceeds
// [MaxTemplateBytes] or uses an unknown variable, or if a .txt or .html file has an unknown name.
// The error identifies the file. Other files and directories are ignored.
func NewTemplates(overrides fs.FS) (*Templates, error) {
	base, err := fs.Sub(builtin, "templates")
	if err != nil {
		return nil, fmt.Errorf("open built-in email templates: %w", err)
	}
	s := source{base: base, overrides: overrides, known: map[string]bool{}}
	t := &Templates{mails: map[Key]parts{}}
	for _, k := range kinds() {
		name := string(k.key)
		p := parts{
			kind:    k,
			subject: s.parse(name+".subject.txt", &k, true),
			// Render appends the email's link to the text part, so the text template must not use
			// the link variable itself.
			text: s.parse(name+".txt", &k, false),
			html: s.parse(name+".html", &k, true),
		}
		p.separateSecrets()
		t.mails[k.key] = p
	}
	t.footerText = s.parse("footer.txt", &kind{}, false)
	t.footerHTML = s.parse("footer.html", &kind{}, false)
	s.rejectUnknown()
	if len(s.errs) > 0 {
		return nil, errors.Join(s.errs...)
	}
	return t, nil
}

// source reads template files and collects their errors.
type source struct {
	base, overrides fs.FS
	known           map[string]bool
	errs            []error
}

// parse reads and parses a template file and validates its placeholders. It collects errors in
// s.errs so that all of them can be reported together.
func (s *source) parse(file string, k *kind, withLink bool) template {
	s.known[file] = true
	text, err := s.read(file)
	var t template
	if err == nil {
		t, err = parse(text)
	}
	if err != nil {
		s.errs = append(s.errs, fmt.Errorf("load email template %s: %w", file, err))
		return nil
	}
	for _, name := range t.names() {
		switch {
		case !k.hasVariable(name):
			s.errs = append(s.errs, fmt.Errorf("email template %s: unknown variable %q", file, name))
		case name == k.link && !withLink:
			s.errs = append(s.errs, fmt.Errorf("email template %s: ${%s} is not allowed here; the link is appended automatically", file, name))
		}
	}
	return t
}

func (s *source) read(file string) (string, error) {
	var b []byte
	err := fs.ErrNotExist
	if s.overrides != nil {
		b, err = fs.ReadFile(s.overrides, file)
	}
	if errors.Is(err, fs.ErrNotExist) {
		b, err = fs.ReadFile(s.base, file)
	}
	switch {
	case err != nil:
		return "", err
	case len(b) > MaxTemplateBytes:
		return "", fmt.Errorf("file exceeds %d bytes", MaxTemplateBytes)
	case !utf8.Valid(b):
		return "", fmt.Errorf("file is not valid UTF-8")
	}
	return string(b), nil
}

// rejectUnknown records an error for each override that matches no built-in template, which usually
// indicates a misspelled file name.
func (s *source) rejectUnknown() {
	if s.overrides == nil {
		return
	}
	entries, err := fs.ReadDir(s.overrides, ".")
	if err != nil {
		s.errs = append(s.errs, fmt.Errorf("list email templates: %w", err))
	}
	for _, e := range entries {
		name := e.Name()
		isTemplate := strings.HasSuffix(name, ".txt") || strings.HasSuffix(name, ".html")
		if isTemplate && !e.IsDir() && !s.known[name] {
			s.errs = append(s.errs, fmt.Errorf("email template %s: unknown template name", name))
		}
	}
}

// Render renders the subject and body of m. It returns an IllegalArgument error if the key is
// unknown or a required variable is missing.
func (t *Templates) Render(m *Message) (Rendered, error) {
	if c := m.Custom; c != nil {
		return Rendered{Subject: c.Subject, Text: c.Text, HTML: c.HTML}, nil
	}
	k, ok := kindOf(m.Key)
	if !ok {
		return Rendered{}, m.Check()
	}
	if err := k.checkRequired(m.Variables); err != nil {
		return Rendered{}, err
	}
	if m.Branding.LinkURL != "" {
		redirected, err := m.withAppLink(k.link)
		if err != nil {
			return Rendered{}, err
		}
		m = redirected
	}
	if m.Branding.Template != (AppTemplate{}) {
		return renderAppTemplate(m)
	}
	p := t.mails[m.Key]
	line := func(name string) string { return k.displayValue(name, m.Variables[name]) }
	markup := func(name string) string { return html.EscapeString(line(name)) }

	r := Rendered{Subject: strings.TrimSpace(oneLine(p.subject.fill(line)))}
	var originText, originHTML string
	if name := oneLine(m.Branding.Name); name != "" {
		r.Subject = "[" + name + "] " + r.Subject
		originText = `This email was sent on behalf of the application "` + name + `".`
		originHTML = "<p>" + html.EscapeString(originText) + "</p>\n"
	}
	r.HTML = "<!DOCTYPE html>\n<html>\n<head><meta charset=\"utf-8\"></head>\n<body>\n" +
		originHTML + p.html.fill(markup) + t.footerHTML.fill(markup) + "</body>\n</html>\n"
	paragraphs := []string{originText, p.text.fill(line), t.footerText.fill(line)}
	if k.link != "" {
		r.Link = line(k.link)
		paragraphs = append(paragraphs, r.Link)
	}
	for i := range paragraphs {
		paragraphs[i] = strings.TrimSpace(paragraphs[i])
	}
	paragraphs = slices.DeleteFunc(paragraphs, func(p string) bool { return p == "" })
	r.Text = strings.Join(paragraphs, "\n\n")
	return r, nil
}

// oneLine replaces control characters, line separators and Unicode bidirectional controls in s with
// spaces. This prevents a template variable from adding lines to an email or changing the display
// order of the text that follows it.
func oneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || unicode.In(r, unicode.Zl, unicode.Zp) || isBidi(r) {
			return ' '
		}
		return r
	}, s)
}

// isBidi reports whether r is a Unicode bidirectional control character.
func isBidi(r rune) bool { return (r >= '\u202a' && r <= '\u202e') || (r >= '\u2066' && r <= '\u2069') }
