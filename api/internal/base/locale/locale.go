// Package locale selects the language of an application's emails and hosted pages, and looks up
// the application's translated messages.
package locale

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"golang.org/x/text/language"

	"github.com/trellisdb/trellis/internal/fault"
)

// BuiltIn is the language of the server's own text. It is also the default language of an
// application that sets none.
const BuiltIn = "en"

const (
	maxTagBytes        = 35  // RFC 5646, section 4.4.1
	maxPreferenceBytes = 256 // longest list of preferred languages that is parsed
)

// rightToLeft lists the ISO 15924 codes of the living scripts that are written from right to left.
var rightToLeft = []string{"Adlm", "Arab", "Aran", "Hebr", "Mand", "Mend", "Nkoo", "Rohg", "Samr", "Syrc", "Thaa", "Yezi"}

// CheckTag returns an IllegalArgument error unless name is a BCP 47 language tag in canonical form.
func CheckTag(name string) error {
	const form = `must be a BCP 47 language tag without extensions, such as "fr" or "pt-BR"`
	if len(name) > maxTagBytes {
		return fault.New(fault.IllegalArgument, form)
	}
	tag, err := language.Parse(name)
	if err != nil {
		return fault.New(fault.IllegalArgument, form)
	}
	base, _, _ := tag.Raw()
	if base == (language.Base{}) || len(tag.Extensions()) > 0 {
		return fault.New(fault.IllegalArgument, form)
	}
	if tag.String() != name {
		return fault.New(fault.IllegalArgument, "must be written as %q", tag.String())
	}
	return nil
}

// Direction returns the value of the HTML attribute dir for a language tag: "ltr" or "rtl".
func Direction(tag string) string {
	script, _ := language.Make(tag).Script()
	if slices.Contains(rightToLeft, script.String()) {
		return "rtl"
	}
	return "ltr"
}

// Catalog holds the languages of an application and their messages. It is immutable and safe for
// concurrent use.
type Catalog struct {
	tags     []string // the default language is first
	matcher  language.Matcher
	messages map[string]map[string]string
}

// NewCatalog returns a catalog of the default language, which may be empty, and of the languages in
// messages, which holds the text by language and key. All tags must have passed [CheckTag].
func NewCatalog(defaultTag string, messages map[string]map[string]string) *Catalog {
	defaultTag = cmp.Or(defaultTag, BuiltIn)
	c := &Catalog{tags: []string{defaultTag}, messages: messages}
	for _, tag := range slices.Sorted(maps.Keys(messages)) {
		if tag != defaultTag {
			c.tags = append(c.tags, tag)
		}
	}
	supported := make([]language.Tag, len(c.tags))
	for i, tag := range c.tags {
		supported[i] = language.Make(tag)
	}
	c.matcher = language.NewMatcher(supported)
	return c
}

// Select returns the language for the first preference that matches one, or else the default
// language. Each preference is a language tag or the value of an Accept-Language header. One that
// is empty or malformed matches nothing.
func (c *Catalog) Select(preferences ...string) Locale {
	for _, preference := range preferences {
		_, index, confidence := c.matcher.Match(parsePreference(preference)...)
		if confidence != language.No {
			return c.locale(c.tags[index])
		}
	}
	return c.locale(c.tags[0])
}

// parsePreference returns the languages in an Accept-Language header, the most preferred first. It
// skips malformed entries, and those that follow the first maxPreferenceBytes.
func parsePreference(header string) []language.Tag {
	var valid []string
	size := 0
	for entry := range strings.SplitSeq(header, ",") {
		size += len(entry) + 1
		if size > maxPreferenceBytes {
			break
		}
		if _, _, err := language.ParseAcceptLanguage(entry); err == nil {
			valid = append(valid, entry)
		}
	}
	tags, _, _ := language.ParseAcceptLanguage(strings.Join(valid, ",")) // Each entry is valid.
	return tags
}

func (c *Catalog) locale(selected string) Locale {
	l := Locale{catalog: c}
	for _, name := range []string{selected, c.tags[0]} {
		l.fallbacks = append(l.fallbacks, name)
		for tag := language.Make(name).Parent(); !tag.IsRoot(); tag = tag.Parent() {
			l.fallbacks = append(l.fallbacks, tag.String())
		}
	}
	return l
}

// Locale is a selected language. The zero value is [BuiltIn], and has no messages.
type Locale struct {
	catalog   *Catalog
	fallbacks []string
}

// Tag returns the BCP 47 tag of the language.
func (l Locale) Tag() string {
	if len(l.fallbacks) == 0 {
		return BuiltIn
	}
	return l.fallbacks[0]
}

// Direction returns "ltr" or "rtl".
func (l Locale) Direction() string { return Direction(l.Tag()) }

// Fallbacks returns the tags in which to look for a translation, in order: the language, its more
// general forms ("fr" for "fr-CA"), and likewise the default language. It must not be modified.
func (l Locale) Fallbacks() []string { return l.fallbacks }

// Message returns the application's text for a key, from the first of [Locale.Fallbacks] that has
// one. If none has, the caller uses the built-in text.
func (l Locale) Message(key string) (text string, found bool) {
	for _, tag := range l.fallbacks {
		text, found = l.catalog.messages[tag][key]
		if found {
			return text, true
		}
		if tag == BuiltIn { // The built-in text takes precedence over the default language.
			break
		}
	}
	return "", false
}

// MessageTag returns the language of the hosted pages, which is the first of [Locale.Fallbacks]
// that has any messages. It differs from [Locale.Tag] if a language only has email templates.
func (l Locale) MessageTag() string {
	for _, tag := range l.fallbacks {
		if tag == BuiltIn || len(l.catalog.messages[tag]) > 0 {
			return tag
		}
	}
	return BuiltIn
}
