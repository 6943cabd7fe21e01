package locale

import (
	"slices"
	"strings"
	"testing"
)

func testCatalog() *Catalog {
	return NewCatalog("de", map[string]map[string]string{
		"de": {"a": "de", "b": "de", "c": "de"}, "fr": {"a": "fr", "b": "fr"}, "fr-CA": {"a": "fr-CA"}, "ar": nil,
	})
}

func TestSelect(t *testing.T) {
	for _, c := range []struct{ user, header, want string }{
		{"", "", "de"}, {"", "*", "de"}, {"", "ja, en", "de"}, {"ar", "fr", "ar"}, {"fr_CA", "", "fr-CA"}, {"ja", "fr", "fr"},
		{"<b>", "ar-EG", "ar"}, {"", "ar;q=0.1, fr-FR;q=0.9", "fr"}, {"", "fr;q=0", "de"}, {"", "!, fr", "fr"},
		{"", "fr," + strings.Repeat("ja,", 1000), "fr"},
	} {
		if got := testCatalog().Select(c.user, c.header).Tag(); got != c.want {
			t.Errorf("Select(%q, %.30q) = %s, want %s", c.user, c.header, got, c.want)
		}
	}
}

func TestMessageFallsBack(t *testing.T) {
	for key, want := range map[string]string{"a": "fr-CA", "b": "fr", "c": "de", "d": ""} {
		if got, found := testCatalog().Select("fr-CA").Message(key); got != want || found != (want != "") {
			t.Errorf("Message(%q) = %q, %t; want %q", key, got, found, want)
		}
	}
}

func TestEmptyEnglishTranslationSelectsTheBuiltInText(t *testing.T) {
	l := NewCatalog("fr", map[string]map[string]string{"fr": {"a": "fr"}, "en": nil}).Select("en-US")
	if text, found := l.Message("a"); found || l.MessageTag() != BuiltIn {
		t.Errorf("got %q in %s, want the built-in text", text, l.MessageTag())
	}
}

func TestCheckTag(t *testing.T) {
	for tag, valid := range map[string]bool{"fr": true, "zh-Hant": true, "pt-br": false, "pt_BR": false, "": false, "und": false, "fr-u-co-phonebk": false} {
		if err := CheckTag(tag); (err == nil) != valid {
			t.Errorf("CheckTag(%q) = %v", tag, err)
		}
	}
}

// FuzzSelect verifies that a preference can select only a language of the catalog.
func FuzzSelect(f *testing.F) {
	f.Add("fr-CH, fr;q=0.9, *;q=0.5")
	c := testCatalog()
	f.Fuzz(func(t *testing.T, preference string) {
		_ = CheckTag(preference) // It must not panic.
		if got := c.Select(preference).Tag(); !slices.Contains(c.tags, got) {
			t.Errorf("selected %q", got)
		}
	})
}
