package pages

import (
	"html/template"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/internal/fault"
)

// Message is text for the user that is translated when a page is rendered. A nil Message displays
// nothing. Its methods do not modify it.
type Message []sentence

// sentence refers to an entry of the catalog. Its text is the first of these that exists: the
// translation of override, the translation of key, detail, and the English text of key.
type sentence struct {
	key, override string
	detail        string
	name, value   string   // placeholder and its value; no message has more than one
	field         string   // property whose label is the value of the placeholder "field"
	provider      Provider // provider whose label is the value of the placeholder "provider"
}

func newMessage(key string) Message { return Message{{key: key}} }

// With returns m with a value for the named placeholder. m must not be nil.
func (m Message) With(name, value string) Message {
	m = slices.Clone(m)
	m[0].name, m[0].value = name, value
	return m
}

// WithProvider returns m with the label of p for the placeholder "provider". m must not be nil.
func (m Message) WithProvider(p Provider) Message {
	m = slices.Clone(m)
	m[0].provider = p
	return m
}

// WithDetail returns m with a more specific English text, which is displayed unless the application
// translates m. m must not be nil.
func (m Message) WithDetail(detail string) Message {
	m = slices.Clone(m)
	m[0].detail = detail
	return m
}

// String returns the English text.
func (m Message) String() string { return translator{}.Format(m) }

// Err returns an IllegalArgument error with the English text, from which [ErrorMessage] recovers m.
func (m Message) Err() error {
	return &messageError{fault.New(fault.IllegalArgument, "%s", m.String()), m}
}

type messageError struct {
	error
	message Message
}

func (e *messageError) Unwrap() error { return e.error }

// translator provides the text of one page. The templates call its exported methods, and escape
// every string that they return.
type translator struct {
	Language, Direction string // values of the HTML attributes lang and dir

	locale  locale.Locale
	profile []ProfileField
}

func newTranslator(l locale.Locale, profile []ProfileField) translator {
	tag := l.MessageTag()
	return translator{Language: tag, Direction: locale.Direction(tag), locale: l, profile: profile}
}

// Text returns the text for a key. If the message has a placeholder, its name and value follow.
func (t translator) Text(key string, nameAndValue ...string) string {
	m := newMessage(key)
	if len(nameAndValue) == 2 {
		m = m.With(nameAndValue[0], nameAndValue[1])
	}
	return t.Format(m)
}

// Emphasize is like [translator.Text], but displays the value in bold.
func (t translator) Emphasize(key, name, value string) template.HTML {
	text, found := t.locale.Message(key)
	if !found {
		text = english()[key]
	}
	bold := "<strong>" + template.HTMLEscapeString(value) + "</strong>"
	return template.HTML(fill(template.HTMLEscapeString(text), name, bold)) // Both parts have been escaped.
}

// Format returns the text of a message.
func (t translator) Format(m Message) string {
	texts := make([]string, len(m))
	for i := range m {
		texts[i] = t.sentence(&m[i])
	}
	return strings.Join(texts, " ")
}

func (t translator) sentence(s *sentence) string {
	if text, found := t.locale.Message(s.override); found {
		return text
	}
	text, found := t.locale.Message(s.key)
	if !found && s.detail != "" {
		return s.detail
	}
	if !found {
		text = english()[s.key]
	}
	name, value := s.name, s.value
	if s.field != "" {
		name, value = "field", t.labelOf(s.field)
	}
	if s.provider.Key != "" {
		name, value = "provider", t.ProviderLabel(s.provider)
	}
	if t.Direction == "rtl" {
		value = "\u2068" + value + "\u2069" // Isolate the value, which may have the other direction.
	}
	return fill(text, name, value)
}

func fill(text, name, value string) string { return strings.ReplaceAll(text, "${"+name+"}", value) }

// Label returns the label of an input for a property of users.
func (t translator) Label(f ProfileField) string {
	if text, found := t.locale.Message(fieldPrefix + f.Name + labelSuffix); found {
		return text
	}
	return f.Label
}

// ProviderLabel returns the display name of an identity provider.
func (t translator) ProviderLabel(p Provider) string {
	if text, found := t.locale.Message(providerPrefix + p.Key + labelSuffix); found {
		return text
	}
	return p.Title
}

// ChoiceLabel returns the label of an allowed value of a property.
func (t translator) ChoiceLabel(f ProfileField, c Choice) string {
	if text, found := t.locale.Message(fieldPrefix + f.Name + choiceInfix + c.Text); found {
		return text
	}
	return c.Text
}

// labelOf returns the label of the input for a property, which the page may not have.
func (t translator) labelOf(property string) string {
	switch property {
	case "username":
		return t.Text("label.username")
	case "email":
		return t.Text("label.email")
	case "password":
		return t.Text("label.password")
	}
	for _, f := range t.profile {
		if f.Name == property {
			return t.Label(f)
		}
	}
	return t.Label(ProfileField{Name: property, Label: property})
}
