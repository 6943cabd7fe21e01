package ql

import (
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
)

// stringToken returns the kind and length of the string literal at the start of text. If the
// literal contains an invalid escape sequence, the token ends after that sequence.
func stringToken(text string) (kind, int) {
	for n := 1; n < len(text); {
		switch text[n] {
		case text[0]:
			return tokString, n + 1
		case '\\':
			_, size := escape(text[n:])
			if size == 0 && n+1 < len(text) {
				_, size = utf8.DecodeRuneInString(text[n+1:])
				return tokBadEscape, n + 1 + size
			}
			n += max(size, 1)
		default:
			n++
		}
	}
	return tokOpenString, len(text)
}

// foldedText returns the case-folded value of a string or UUID token.
func foldedText(t token) string {
	if t.kind == tokString {
		return casefold.String(unquote(t.text))
	}
	return casefold.String(t.text)
}

// literal is like foldedText, but also trims leading and trailing white space.
func literal(t token) string { return strings.TrimSpace(foldedText(t)) }

// withSpellings calls newNode to build a comparison against the given string. Some clients pad
// strings with spaces or URL-encode them twice. If the string appears to be padded or still
// encoded, the result is an [Or] that also matches its trimmed and decoded forms. Strict input
// is used as written.
func (p *parser) withSpellings(text string, at Position, newNode func(text string) Node) Node {
	if p.exact {
		return newNode(text)
	}
	all := []string{text}
	if trimmed := strings.TrimSpace(text); trimmed != text && trimmed != "" {
		all = append(all, trimmed)
	}
	for _, spelling := range all {
		if decoded := strings.ReplaceAll(spelling, "%2b", "+"); decoded != spelling {
			all = append(all, decoded)
		}
	}
	if len(all) == 1 {
		return newNode(text)
	}
	or := &Or{At: at, Written: newNode(text)}
	for _, spelling := range all {
		or.List = append(or.List, newNode(spelling))
	}
	return or
}

// unquote returns the contents of a string literal with its escape sequences decoded.
func unquote(quoted string) string {
	body := quoted[1 : len(quoted)-1]
	if strings.IndexByte(body, '\\') < 0 {
		return body
	}
	var b strings.Builder
	for body != "" {
		plain := strings.IndexByte(body, '\\')
		if plain < 0 {
			plain = len(body)
		}
		b.WriteString(body[:plain])
		body = body[plain:]
		if body != "" {
			r, size := escape(body)
			b.WriteRune(r)
			body = body[size:]
		}
	}
	return b.String()
}

// escape decodes the escape sequence at the start of text, which must start with a backslash. It
// returns the character and the length of the sequence, or a length of 0 if the sequence is
// invalid. Like the rest of a query, escape sequences are case-insensitive.
func escape(text string) (rune, int) {
	if len(text) < 2 {
		return 0, 0
	}
	switch c := text[1]; c {
	case '\'', '"', '\\':
		return rune(c), 2
	case 'b', 'B':
		return '\b', 2
	case 't', 'T':
		return '\t', 2
	case 'n', 'N':
		return '\n', 2
	case 'f', 'F':
		return '\f', 2
	case 'r', 'R':
		return '\r', 2
	case 'u', 'U':
		return unicodeEscape(text)
	}
	return octalEscape(text)
}

// unicodeEscape decodes one \uXXXX sequence, or two if they form a surrogate pair. As in JSON, an
// unpaired surrogate decodes to U+FFFD.
func unicodeEscape(text string) (rune, int) {
	const size = len(`\uXXXX`)
	r, ok := codeUnit(text)
	if !ok {
		return 0, 0
	}
	if !utf16.IsSurrogate(r) {
		return r, size
	}
	if low, ok := codeUnit(text[size:]); ok {
		if pair := utf16.DecodeRune(r, low); pair != utf8.RuneError {
			return pair, 2 * size
		}
	}
	return utf8.RuneError, size
}

// codeUnit decodes a single \uXXXX sequence.
func codeUnit(text string) (rune, bool) {
	hasPrefix := strings.HasPrefix(text, `\u`) || strings.HasPrefix(text, `\U`)
	if !hasPrefix || len(text) < 6 {
		return 0, false
	}
	var r rune
	for i := 2; i < 6; i++ {
		d, ok := hexDigit(text[i])
		if !ok {
			return 0, false
		}
		r = r<<4 | d
	}
	return r, true
}

func hexDigit(c byte) (rune, bool) {
	switch {
	case c >= '0' && c <= '9':
		return rune(c - '0'), true
	case c >= 'a' && c <= 'f':
		return rune(c - 'a' + 10), true
	case c >= 'A' && c <= 'F':
		return rune(c - 'A' + 10), true
	}
	return 0, false
}

// octalEscape decodes the longest octal escape sequence in the range \0 to \377.
func octalEscape(text string) (rune, int) {
	r, n := rune(0), 1
	for n < len(text) && n < 4 && text[n] >= '0' && text[n] <= '7' {
		next := r<<3 | rune(text[n]-'0')
		if next > 0o377 {
			break
		}
		r = next
		n++
	}
	if n == 1 {
		return 0, 0
	}
	return r, n
}
