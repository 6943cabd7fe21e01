package ql

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/rangetable"

	"github.com/trellisdb/trellis/internal/casefold"
)

// kind identifies the type of a token.
type kind uint8

const (
	tokEnd kind = iota // end of the input

	// The following kinds represent lexical errors, and no production accepts them.
	tokBadRune    // a character that cannot start a token
	tokBadEscape  // a string literal, up to and including an invalid escape sequence
	tokOpenString // an unterminated string literal

	tokName
	tokUUID
	tokNumber
	tokString

	tokSelect
	tokWhere
	tokAnd
	tokOr
	tokNot
	tokAsc
	tokDesc
	tokContains
	tokWithin
	tokOf
	tokDirect
	tokTrue
	tokFalse
	tokOrder // the word "order" when "by" does not follow; it is treated as a name
	tokOrderBy

	tokQuoted // a property name in double quotes
	tokNotEqual
	tokLess
	tokLessEqual
	tokEqual
	tokExact
	tokGreaterEqual
	tokGreater

	tokStar
	tokOpenBrace
	tokCloseBrace
	tokOpen
	tokClose
	tokComma
	tokColon

	tokVariable // a variable of a rule, such as ${user}
)

// token is a lexical token of a query.
type token struct {
	kind kind
	text string // source text of the token, exactly as the client wrote it
	at   Position
}

// lexer splits valid UTF-8 input into tokens. The parser copies a lexer to look ahead.
type lexer struct {
	rest string   // remaining input
	at   Position // position of the start of rest
}

// scan returns the next token. At the end of the input, every call returns tokEnd, positioned just
// after the last token.
func (l *lexer) scan() token {
	gap := spaceLen(l.rest)
	if gap == len(l.rest) {
		return token{kind: tokEnd, at: l.at}
	}
	at := l.at.after(l.rest[:gap])
	text := l.rest[gap:]
	k, n := firstToken(text)
	l.at, l.rest = at.after(text[:n]), text[n:]
	return token{kind: k, text: text[:n], at: at}
}

// after returns the position that follows text, assuming that text starts at p.
func (p Position) after(text string) Position {
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == '\n':
			p = Position{Line: p.Line + 1, Column: 1}
		case utf8.RuneStart(text[i]):
			p.Column++
		}
	}
	return p
}

// firstToken returns the kind and length of the longest token at the start of text.
func firstToken(text string) (kind, int) {
	word := wordLen(text)
	if word <= uuidLen && isUUID(text) {
		return tokUUID, uuidLen
	}
	if word > 0 {
		return wordToken(text, word)
	}
	if n := numberLen(text); n > 0 {
		return tokNumber, n
	}
	if text[0] == '\'' {
		return stringToken(text)
	}
	if text[0] == '"' {
		if k, n := stringToken(text); k == tokString && n > len(`""`) {
			return tokQuoted, n
		}
	}
	return symbol(text)
}

func spaceLen(text string) int {
	n := 0
	for n < len(text) && strings.IndexByte(" \t\r\n\f", text[n]) >= 0 {
		n++
	}
	return n
}

const uuidLen = 36

// isUUID reports whether text starts with a UUID in 8-4-4-4-12 hexadecimal format.
func isUUID(text string) bool {
	if len(text) < uuidLen {
		return false
	}
	for i := range uuidLen {
		switch i {
		case 8, 13, 18, 23:
			if text[i] != '-' {
				return false
			}
		default:
			if _, ok := hexDigit(text[i]); !ok {
				return false
			}
		}
	}
	return true
}

// wordLen returns the length of the identifier or keyword at the start of text.
func wordLen(text string) int {
	for i, r := range text {
		if !inWord(r, i == 0) {
			return i
		}
	}
	return len(text)
}

// unicode15 limits the characters of identifiers. Replicas parse rules, so the syntax must not
// depend on the Go release that built them.
var unicode15 = rangetable.Assigned("15.0.0")

// inWord reports whether r is valid in an identifier. If first is true, it reports whether r
// can start an identifier.
func inWord(r rune, first bool) bool {
	switch {
	case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r == '_':
		return true
	case r >= '0' && r <= '9', r == '.', r == '-':
		return !first
	case r < utf8.RuneSelf:
		return false
	}
	if !unicode.Is(unicode15, r) {
		return false
	}
	return unicode.IsLetter(r) || (!first && unicode.IsDigit(r))
}

// wordToken returns the kind and length of the token for the n-byte word at the start of text.
// "order" followed by white space and "by" is a single token.
func wordToken(text string, n int) (kind, int) {
	k := keyword(casefold.String(text[:n]))
	if k != tokOrder {
		return k, n
	}
	if gap := spaceLen(text[n:]); gap > 0 {
		by := text[n+gap:]
		if m := wordLen(by); casefold.Equal(by[:m], "by") {
			return tokOrderBy, n + gap + m
		}
	}
	return tokName, n
}

// keyword returns the token kind of a case-folded word, or tokName if the word is not a keyword.
func keyword(word string) kind {
	switch word {
	case "select":
		return tokSelect
	case "where":
		return tokWhere
	case "and":
		return tokAnd
	case "or":
		return tokOr
	case "not":
		return tokNot
	case "asc":
		return tokAsc
	case "desc":
		return tokDesc
	case "contains":
		return tokContains
	case "within":
		return tokWithin
	case "of":
		return tokOf
	case "direct":
		return tokDirect
	case "true":
		return tokTrue
	case "false":
		return tokFalse
	case "order":
		return tokOrder
	case "lt":
		return tokLess
	case "lte":
		return tokLessEqual
	case "eq":
		return tokEqual
	case "gte":
		return tokGreaterEqual
	case "gt":
		return tokGreater
	}
	return tokName
}

// numberLen returns the length of the number at the start of text, or 0 if there is none. A number
// has an optional minus sign, digits with an optional decimal point, and an optional exponent.
func numberLen(text string) int {
	n := 0
	if text[0] == '-' {
		n++
	}
	digits := digitsLen(text[n:])
	n += digits
	if n < len(text) && text[n] == '.' {
		fraction := digitsLen(text[n+1:])
		n += 1 + fraction
		digits += fraction
	}
	if digits == 0 {
		return 0
	}
	return n + exponentLen(text[n:])
}

func exponentLen(text string) int {
	if text == "" || (text[0] != 'e' && text[0] != 'E') {
		return 0
	}
	n := 1
	if len(text) > 1 && (text[1] == '-' || text[1] == '+') {
		n++
	}
	digits := digitsLen(text[n:])
	if digits == 0 {
		return 0
	}
	return n + digits
}

func digitsLen(text string) int {
	n := 0
	for n < len(text) && text[n] >= '0' && text[n] <= '9' {
		n++
	}
	return n
}

// symbol returns the kind and length of the operator, punctuation or variable token at the start of
// text.
func symbol(text string) (kind, int) {
	if len(text) > 1 {
		switch text[:2] {
		case "<=":
			return tokLessEqual, 2
		case ">=":
			return tokGreaterEqual, 2
		case "!=":
			return tokNotEqual, 2
		case "==":
			return tokExact, 2
		case "&&":
			return tokAnd, 2
		case "||":
			return tokOr, 2
		}
	}
	switch text[0] {
	case '$':
		return variableToken(text)
	case '<':
		return tokLess, 1
	case '=':
		return tokEqual, 1
	case '>':
		return tokGreater, 1
	case '*':
		return tokStar, 1
	case '{':
		return tokOpenBrace, 1
	case '}':
		return tokCloseBrace, 1
	case '(':
		return tokOpen, 1
	case ')':
		return tokClose, 1
	case ',':
		return tokComma, 1
	case ':':
		return tokColon, 1
	}
	_, n := utf8.DecodeRuneInString(text)
	return tokBadRune, n
}
