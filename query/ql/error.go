package ql

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
)

// String formats the position for use in error messages.
func (p Position) String() string { return fmt.Sprintf("column %d on line %d", p.Column, p.Line) }

// unexpected returns the error for a token that is not allowed at its position.
func unexpected(t token) error {
	switch t.kind {
	case tokEnd:
		return fault.New(fault.QueryParse, "The query cannot be parsed. The input ends at %s, but more tokens are expected", t.at)
	case tokBadRune:
		return fault.New(fault.QueryToken, "The query cannot be parsed. The character '%s' at %s is not allowed%s", t.text, t.at, syntaxHints[t.text])
	case tokQuoted, tokNotEqual: // These tokens are valid only in a few positions.
		return unexpected(token{kind: tokBadRune, text: t.text[:1], at: t.at})
	case tokOpenString:
		return fault.New(fault.QueryToken, "The query cannot be parsed. The string %s at %s has no closing quote", shorten(t.text), t.at)
	case tokBadEscape:
		i := strings.LastIndexByte(t.text, '\\')
		return fault.New(fault.QueryToken, "The query cannot be parsed. The escape '%s' at %s does not exist", t.text[i:], t.at.after(t.text[:i]))
	}
	return tokenError(t, fault.QueryParse, "cannot be parsed"+syntaxHints[strings.ToLower(t.text)])
}

// syntaxHints maps operators from other query languages to hints that show the equivalent syntax.
var syntaxHints = map[string]string{
	"=":       ". To compare, write a = 1 or a != 1",
	"!":       ". To exclude a value, write a != 1",
	">":       ". To exclude a value, write a != 1",
	"&":       ". Use 'and' instead",
	"|":       ". Use 'or' instead",
	"$":       ". The only placeholders are ${user}, ${user.PROPERTY}, ${groups}, ${groups:TEAM_ROLE} and ${now}, and only rules can use them",
	"in":      ". To match one of several values, write a in (1, 2)",
	"[":       ". To match one of several values, write a in (1, 2)",
	"between": ". Write a >= 1 and a <= 2",
	"true":    ". Write a = true",
	"false":   ". Write a = false",
	`"`:       ". Strings must be in single quotes",
	"null":    ". To test for a missing value, write a is null or a is not null",
	"collate": ". Put the language in single quotes, as in collate 'sv'",
	"by":      ". To group, select count(*), sum, avg, min or max",
	"offset":  ". Pass offset as a parameter",
	"like":    ". To search text in a query, write a contains 'word' or a = 'prefix*'",
}

// tokenError returns an error with the given code that quotes a token and describes the problem.
func tokenError(t token, code fault.Code, problem string) error {
	return fault.New(code, "The query cannot be parsed. The token '%s' at %s %s", shorten(t.text), t.at, problem)
}

// notUTF8 returns an error that identifies the first invalid UTF-8 byte in text.
func notUTF8(text string) error {
	n := 0
	for n < len(text) {
		r, size := utf8.DecodeRuneInString(text[n:])
		if r == utf8.RuneError && size == 1 {
			break
		}
		n += size
	}
	at := start.after(text[:n])
	return fault.New(fault.QueryToken, "The query cannot be parsed. The byte 0x%02x at %s is not UTF-8", text[n], at)
}

// maxQuoted is the maximum number of runes of a token that are quoted in an error message.
const maxQuoted = 64

// shorten truncates a string to maxQuoted runes for use in an error message.
func shorten(text string) string {
	runes := 0
	for i := range text {
		if runes == maxQuoted {
			return text[:i] + "…"
		}
		runes++
	}
	return text
}
