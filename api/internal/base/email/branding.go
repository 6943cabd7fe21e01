package email

import (
	"cmp"
	"html"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on the branding of an application.
const (
	MaxDisplayNameBytes = 64
	MaxReturnURLBytes   = 1024
	MaxAppTemplateBytes = 128 << 10 // combined size of the subject, text and HTML of one template

	maxAppSubjectBytes = 200
	maxPlaceholders    = 200 // per part of a template; this bounds the size of the rendered email
)

// These variables are available in every [AppTemplate], in addition to those of its email.
const (
	appNameVariable   = "app_name"
	returnURLVariable = "return_url"
	userNameVariable  = "user_name"
	languageVariable  = "lang"
	directionVariable = "dir"
)

// ChangeVariable holds the English description of the change that a security notice reports.
const ChangeVariable = "change"

// resetBaseVariable holds the URL of the hosted reset page, without a token.
const resetBaseVariable = "reset_url_base"

var appVariables = []string{appNameVariable, returnURLVariable, userNameVariable, languageVariable, directionVariable}

// trustedVariables lists the variables that are not secret and that no user can choose.
var trustedVariables = []string{appNameVariable, returnURLVariable, resetBaseVariable, "user_uuid", "application_id"}

// secretVariables lists the variables, other than an email's link, that let the recipient sign in.
var secretVariables = []string{"pin", "code", "raw_token", "reset_url"}

// Branding adapts one email to the application that it is about. The zero value changes nothing.
type Branding struct {
	Name      string      // display name of the application
	ReturnURL string      // URL of the application; only a Template can refer to it
	Template  AppTemplate // replaces the server's template and footer, unless it is zero

	// The following fields are not encoded.
	Language string // BCP 47 tag of Template; empty means English
	Change   string // replaces [ChangeVariable] in Template, unless it is empty
	LinkURL  string // replaces the target of the email's link; must be a registered redirect URI
}

// AppTemplate is an application's own template for one kind of email.
type AppTemplate struct {
	Subject string `json:"subject"`
	Text    string `json:"text"`
	HTML    string `json:"html,omitempty" doc:"if empty, the email has only a text part"`
}

// ForAppUsers reports whether the email is sent to the users of an application. Only these emails
// can have a [Branding].
func (k Key) ForAppUsers() bool { return strings.HasPrefix(string(k), "user-") }

func invalid(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}

// CheckDisplayName returns an IllegalArgument error unless name is empty or a valid display name.
// Every organization can put a display name into emails, so a name cannot contain markup, a URL
// scheme, an email address or invisible formatting characters.
func CheckDisplayName(name string) error {
	const punctuation = " .,-_&'’!?()+"
	forbidden := func(r rune) bool {
		return !unicode.In(r, unicode.L, unicode.M, unicode.N) && !strings.ContainsRune(punctuation, r)
	}
	for _, r := range name {
		if forbidden(r) {
			return invalid("must not contain %#U; use only letters, digits and the characters %q", r, punctuation)
		}
	}
	if len(name) > MaxDisplayNameBytes || name != strings.TrimSpace(name) {
		return invalid("must be at most %d bytes long, without leading or trailing spaces", MaxDisplayNameBytes)
	}
	return nil
}

// CheckReturnURL returns an IllegalArgument error unless address is empty or a valid return URL.
func CheckReturnURL(address string) error {
	if address == "" {
		return nil
	}
	forbidden := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"<>\`, r) }
	isWellFormed := len(address) <= MaxReturnURLBytes && !strings.ContainsFunc(address, forbidden)
	u, err := url.Parse(address)
	hasPlainHost := err == nil && u.Hostname() != "" && u.User == nil
	if isWellFormed && hasPlainHost {
		ip, _ := netip.ParseAddr(u.Hostname()) // The zero address of a host name is not a loopback address.
		// A development server hosts sites on subdomains of localhost (RFC 6761, section 6.3).
		isLocal := strings.HasSuffix("."+u.Hostname(), ".localhost") || ip.IsLoopback()
		if u.Scheme == "https" || (u.Scheme == "http" && isLocal) {
			return nil
		}
	}
	return invalid("must be an https URL, or an http URL on localhost, of at most %d ASCII characters and without user information", MaxReturnURLBytes)
}

// Check returns an IllegalArgument error unless b may be stored for the email with the given key.
func (b *Branding) Check(key Key) error {
	p, err := b.parse(key)
	if err != nil {
		return err
	}
	if b.LinkURL != "" && slices.Contains(slices.Concat(p.text.names(), p.html.names()), resetBaseVariable) {
		return invalid("${%s} always leads to the hosted page, so it must not be used with branding.links; use ${%s}, or remove the link", resetBaseVariable, p.kind.link)
	}
	if err := checkText(&p.kind, p.text, b.Name); err != nil {
		return err
	}
	return checkMarkup(&p.kind, p.html, b.Name)
}

// parse validates b and returns its parsed template, which is empty if b has none. It does not
// check the positions of the placeholders, so that a template that an earlier release accepted
// still works.
func (b *Branding) parse(key Key) (p parts, err error) {
	var known bool
	p.kind, known = kindOf(key)
	if !known || !key.ForAppUsers() {
		return p, invalid("unknown template %.100q; must be one of %q", key, slices.DeleteFunc(Keys(), func(k Key) bool { return !k.ForAppUsers() }))
	}
	if err := CheckDisplayName(b.Name); err != nil {
		return p, err
	}
	t := b.Template
	if err := CheckReturnURL(b.ReturnURL); err != nil {
		return p, err
	}
	if t == (AppTemplate{}) {
		return p, nil
	}
	switch size := len(t.Subject) + len(t.Text) + len(t.HTML); {
	case size > MaxAppTemplateBytes:
		return p, invalid("template must be at most %d bytes long (got %d)", MaxAppTemplateBytes, size)
	case strings.TrimSpace(t.Subject) == "" || len(t.Subject) > maxAppSubjectBytes || oneLine(t.Subject) != t.Subject:
		return p, invalid("subject must be one line of 1 to %d bytes", maxAppSubjectBytes)
	case strings.TrimSpace(t.Text) == "":
		return p, invalid("text is required")
	}
	if p.subject, err = b.parsePart(&p.kind, "subject", t.Subject); err != nil {
		return p, err
	}
	for _, name := range p.subject.names() {
		if p.kind.isSecret(name) {
			return p, invalid("subject must not contain ${%s}, because subjects appear in logs and notifications", name)
		}
		if name == userNameVariable {
			return p, invalid("subject must not contain ${%s}, because anyone who signs up could choose the subject", name)
		}
	}
	if p.text, err = b.parseBody(&p.kind, "text", t.Text); err != nil {
		return p, err
	}
	if t.HTML == "" {
		return p, nil
	}
	p.html, err = b.parseBody(&p.kind, "html", t.HTML)
	return p, err
}

// parsePart parses one part of an application's template and validates its placeholders.
func (b *Branding) parsePart(k *kind, part, text string) (template, error) {
	t, err := parse(text)
	switch {
	case err != nil:
		return nil, invalid("%s, %v", part, err)
	case !utf8.ValidString(text) || strings.ContainsRune(text, 0):
		return nil, invalid("%s must be valid UTF-8 without null characters", part)
	case len(t.names()) > maxPlaceholders:
		return nil, invalid("%s must have at most %d placeholders", part, maxPlaceholders)
	}
	for i, name := range t.names() {
		switch {
		case name == appNameVariable && b.Name == "":
			return nil, invalid("%s, line %d: ${%s} is used, but displayName is not set", part, t.line(i), name)
		case name == returnURLVariable && b.ReturnURL == "":
			return nil, invalid("%s, line %d: ${%s} is used, but returnUrl is not set", part, t.line(i), name)
		case !slices.Contains(appVariables, name) && !k.hasVariable(name):
			required, optional := Variables(k.key)
			return nil, invalid("%s, line %d: unknown placeholder ${%.40s}; must be one of %q", part, t.line(i), name, slices.Concat(required, optional, appVariables))
		}
	}
	return t, nil
}

// parseBody is like parsePart, but also requires the link or code that the recipient needs.
func (b *Branding) parseBody(k *kind, part, text string) (template, error) {
	t, err := b.parsePart(k, part, text)
	if err != nil {
		return nil, err
	}
	required, _ := Variables(k.key)
	for _, name := range required {
		if k.isSecret(name) && !slices.Contains(t.names(), name) {
			return nil, invalid("%s must contain ${%s}", part, name)
		}
	}
	return t, nil
}

// isSecret reports whether a variable holds a token or a code.
func (k *kind) isSecret(name string) bool {
	return name == k.link || slices.Contains(secretVariables, name)
}

// renderAppTemplate renders m with the template in its branding.
func renderAppTemplate(m *Message) (Rendered, error) {
	p, err := m.Branding.parse(m.Key)
	if err != nil {
		return Rendered{}, err
	}
	p.separateSecrets()
	language := cmp.Or(m.Branding.Language, locale.BuiltIn)
	line := func(name string) string {
		switch name {
		case appNameVariable:
			return m.Branding.Name
		case returnURLVariable:
			return m.Branding.ReturnURL
		case userNameVariable:
			return displayName(m.Audience.UserName)
		case languageVariable:
			return language
		case directionVariable:
			return locale.Direction(language)
		case ChangeVariable:
			return oneLine(cmp.Or(m.Branding.Change, m.Variables[name]))
		}
		return p.kind.displayValue(name, m.Variables[name])
	}
	return Rendered{
		Subject: strings.TrimSpace(p.subject.fill(line)), Text: strings.TrimSpace(p.text.fill(line)), Link: line(p.kind.link),
		HTML: p.html.fill(func(name string) string { return html.EscapeString(line(name)) }),
	}, nil
}
