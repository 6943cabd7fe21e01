package spelling

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	maxBytes  = 24 << 20 // memory for the names of one bundle, which allows about 200,000
	maxQuoted = 64       // length of a quoted string that can be a name
)

// ErrTooManyNames means that the names of a bundle exceed their memory limit.
var ErrTooManyNames = errors.New("the code must contain at most about 200,000 different words; move data into a collection")

// Scan returns the names that JavaScript code can use for properties. It needs no parser, because
// it errs on the side of finding too many: a word in a string, a query or a pattern also counts.
// Only a capitalized word needs more evidence, so that Date does not exclude "date".
func Scan(source string) (*Names, error) {
	n := newNames()
	rest := escapes.ReplaceAllStringFunc(source, unescape)
	previous := ""
	for n.bytes <= maxBytes {
		start := strings.IndexFunc(rest, isWordRune)
		if start < 0 {
			return n, nil
		}
		gap := rest[:start]
		rest = rest[start:]
		if strings.ContainsAny(gap[max(0, len(gap)-1):], "'\"`") {
			n.addQuoted(gap, rest)
		}
		after := strings.TrimLeftFunc(rest, isWordRune)
		name := rest[:len(rest)-len(after)]
		n.addName(previous, strings.TrimSpace(gap), name, strings.TrimLeftFunc(after, unicode.IsSpace))
		previous = name
		rest = after
	}
	return nil, ErrTooManyNames
}

// addName adds a word of the source. The gap separates it from the previous word.
func (n *Names) addName(previous, gap, name, after string) {
	first, _ := utf8.DecodeRuneInString(name)
	if unicode.IsDigit(first) {
		return
	}
	isCall := strings.HasPrefix(after, "(")
	followsDot := strings.HasSuffix(gap, ".") && !strings.HasSuffix(gap, "...")
	isKey := strings.ContainsAny(gap[max(0, len(gap)-1):], "{,") && strings.ContainsAny(after[:min(1, len(after))], ":,}=")
	isMember := isKey || (followsDot && !isCall)
	if isMember || !unicode.IsUpper(first) {
		n.addWord(word{spelling: name, isMember: isMember})
	}
	isChained := gap == "." || gap == "?."
	if isChained && isMember && name != "length" { // An array has a length of its own.
		n.addPair(previous, name)
	}
}

// addQuoted adds the text up to the quotation mark with which the gap ends, if it can be a name or a
// path. A word in uppercase, such as 'POST', is a constant.
func (n *Names) addQuoted(gap, text string) {
	quoted, after, isClosed := strings.Cut(text[:min(len(text), maxQuoted)], gap[len(gap)-1:])
	if !isClosed || strings.ContainsAny(quoted, "\n,;(){}") {
		return
	}
	isMember := strings.HasSuffix(gap[:len(gap)-1], "[") && strings.HasPrefix(after, "]")
	if !isMember && quoted == strings.ToUpper(quoted) {
		return
	}
	for name := range strings.SplitSeq(quoted, ".") {
		first, _ := utf8.DecodeRuneInString(name)
		if name != "" {
			n.addWord(word{spelling: name, isMember: isMember, isLabel: !isMember && unicode.IsUpper(first)})
		}
	}
}

func isWordRune(r rune) bool {
	return unicode.In(r, unicode.Letter, unicode.Digit, unicode.Mark) || strings.ContainsRune("_$", r)
}

// escapes matches the escapes that bundlers write for characters outside ASCII.
var escapes = regexp.MustCompile(`\\(?:x[[:xdigit:]]{2}|u[[:xdigit:]]{4}|u\{[[:xdigit:]]{1,6}\})`)

func unescape(escape string) string {
	code, _ := strconv.ParseInt(strings.Trim(escape[2:], "{}"), 16, 32) // The pattern has checked it.
	return string(rune(code))
}
