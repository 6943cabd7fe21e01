// Package inflect maps the collection segment of a path to the canonical name under which the
// collection is stored, and to the type name of its entities.
//
// All spellings of a segment, singular or plural and in any letter case, map to the same
// collection. A type name used as a segment maps back to its own collection:
//
//	Collection(Type(w)) == Collection(w) == Collection(Plural(w))
//
// The rules match Usergrid's, including its quirks. Stored data and the URLs in existing clients
// depend on them, so they must not change. The package does not handle reserved names.
//
// All functions are pure. Words are converted to lowercase and matched by suffix.
package inflect

import (
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
)

// Collection returns the canonical name under which the collection for a path segment is stored.
func Collection(segment string) string {
	name := plural(Type(segment))
	if name == segment {
		return name
	}
	// Repeat the conversion until the name stops changing, so that a client that sends the returned
	// name back reaches the same collection. English words need one iteration, but some arbitrary
	// strings need two.
	for range 4 {
		next := plural(singular(plural(name)))
		if next == name {
			break
		}
		name = next
	}
	return name
}

// Type returns the entity type of the collection that a path segment refers to.
func Type(segment string) string { return singular(plural(casefold.String(segment))) }

// Plural returns the lowercase plural form of word.
func Plural(word string) string { return plural(casefold.String(word)) }

// Singular returns the lowercase singular form of word.
func Singular(word string) string { return singular(casefold.String(word)) }

// uncountable reports whether w has the same singular and plural form.
func uncountable(w string) bool {
	switch w {
	case "equipment", "information", "rice", "money", "species", "series", "fish", "sheep", "data", "analytics":
		return true
	}
	return false
}

// rule is an inflection rule. If a word has the suffix r.ending, the rule r removes the last r.drop
// bytes of the word and appends r.add.
type rule struct {
	ending string
	drop   int
	add    string
}

// apply rewrites w with the first matching rule and reports whether any rule matched.
func apply(rules []rule, w string) (string, bool) {
	if w == "" {
		return w, false
	}
	last := w[len(w)-1]
	for i := range rules {
		r := &rules[i]
		// Comparing the last byte first eliminates most rules without a function call.
		if r.ending[len(r.ending)-1] == last && strings.HasSuffix(w, r.ending) {
			if r.drop == 0 && r.add == "" {
				return w, true
			}
			return w[:len(w)-r.drop] + r.add, true
		}
	}
	return w, false
}

// beforeSuffix returns the byte that precedes suffix in w. It returns false if w does not end in
// suffix or has no such byte.
func beforeSuffix(w, suffix string) (byte, bool) {
	if i := len(w) - len(suffix); i > 0 && w[i:] == suffix {
		return w[i-1], true
	}
	return 0, false
}

func consonant(c byte) bool { return strings.IndexByte("aeiouy", c) < 0 }

// consonantBefore reports whether w ends in suffix preceded by a consonant or "qu".
func consonantBefore(w, suffix string) bool {
	c, ok := beforeSuffix(w, suffix)
	return ok && (consonant(c) || strings.HasSuffix(w[:len(w)-len(suffix)], "qu"))
}
