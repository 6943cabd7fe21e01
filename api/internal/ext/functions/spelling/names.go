// Package spelling keeps JavaScript and queries in agreement about the paths of an entity.
//
// Queries and rules ignore case, split a name at its dots, and look into arrays. JavaScript does
// not, so code that removes "approved" from its input would keep "Approved", which a query then
// matches. Code can therefore store a part of its input only if that part is declared or plain. See
// docs/design/functions.md#property-names.
package spelling

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
)

const (
	entryBytes = 112      // estimated memory for a word, without its text
	maxBytes   = 24 << 20 // memory for the words of one bundle, which allows about 200,000
)

// ErrTooManyNames means that the words of a bundle exceed their memory limit.
var ErrTooManyNames = errors.New("the code must contain at most about 200,000 different words; move data into a collection")

// Names holds the words of an application's code, including those in its strings and patterns. It
// is immutable.
type Names struct {
	// lower holds the words that do not start with a capital, by their case-folded form. Only these
	// can be confused with a plain name.
	lower   map[string]word
	capital map[string]bool // the other words
	pairs   map[string]bool // case-folded paths such as "shop.approved"
	bytes   int
}

type word struct {
	spelling string
	rival    string // another spelling in the code, if any
	isMember bool   // whether the spelling follows a dot, a brace, a comma or a quotation mark
}

// Scan returns the words of JavaScript code.
func Scan(source string) (*Names, error) {
	n := &Names{lower: map[string]word{}, capital: map[string]bool{}, pairs: map[string]bool{}}
	rest := escapes.ReplaceAllStringFunc(source, unescape)
	previous := ""
	for n.bytes <= maxBytes {
		start := strings.IndexFunc(rest, isWordRune)
		if start < 0 {
			return n, nil
		}
		gap := strings.TrimSpace(rest[:start])
		after := strings.TrimLeftFunc(rest[start:], isWordRune)
		text := rest[start : len(rest)-len(after)]
		isMember := strings.ContainsAny(gap[max(0, len(gap)-1):], ".{,'\"") && !strings.HasPrefix(after, "(")
		if isCapitalized(text) {
			n.insert(n.capital, text)
		} else {
			n.addLower(text, isMember)
		}
		isChained := isMember && (gap == "." || gap == "?.")
		if isChained && text != "length" { // An array has a length of its own.
			n.insert(n.pairs, casefold.String(previous+"."+text))
		}
		previous = text
		rest = after
	}
	return nil, ErrTooManyNames
}

// Bytes returns the estimated memory of the names.
func (n *Names) Bytes() int { return n.bytes }

// insert copies the text, so that the source is not retained.
func (n *Names) insert(set map[string]bool, text string) {
	if !set[text] {
		set[strings.Clone(text)] = true
		n.bytes += entryBytes + len(text)
	}
}

func (n *Names) addLower(text string, isMember bool) {
	folded := casefold.String(text)
	w, isKnown := n.lower[folded]
	switch {
	case !isKnown:
		w = word{spelling: strings.Clone(text), isMember: isMember}
		n.bytes += entryBytes + 3*len(text)
	case text == w.spelling && isMember && !w.isMember:
		w.isMember = true
	case text != w.spelling && w.rival == "":
		w.rival = strings.Clone(text)
	default:
		return
	}
	n.lower[strings.Clone(folded)] = w
}

// rivalOf returns a word that differs only in case from one of the words in a name, or "".
func (n *Names) rivalOf(name string) string {
	for text := range strings.FieldsFuncSeq(name, func(r rune) bool { return !isWordRune(r) }) {
		w := n.lower[casefold.String(text)]
		other := w.spelling
		if other == text {
			other = w.rival
		}
		if other != "" {
			return other
		}
	}
	return ""
}

// reads reports whether the code may read a name in another form: in another case, or as a path.
func (n *Names) reads(name string) bool {
	first, _, _ := strings.Cut(name, ".")
	return n.lower[casefold.String(first)].isMember && !n.capital[name]
}

func isCapitalized(name string) bool {
	first, _ := utf8.DecodeRuneInString(name)
	return casefold.String(string(first)) != string(first)
}

func isWordRune(r rune) bool {
	return unicode.In(r, unicode.Letter, unicode.Digit, unicode.Mark) || r == '_' || r == '$'
}

// escapes matches the escapes that bundlers write for characters outside ASCII.
var escapes = regexp.MustCompile(`\\(?:x[[:xdigit:]]{2}|u[[:xdigit:]]{4}|u\{[[:xdigit:]]{1,6}\})`)

func unescape(escape string) string {
	code, _ := strconv.ParseInt(strings.Trim(escape[2:], "{}"), 16, 32) // The pattern has checked it.
	return string(rune(code))                                           // #nosec G115 -- at most six hexadecimal digits
}
