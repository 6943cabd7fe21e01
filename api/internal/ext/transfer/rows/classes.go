package rows

import (
	"unicode/utf8"
	"unsafe"

	"github.com/trellisdb/trellis/internal/jsontext"
)

// byteClasses is a set of the kinds of bytes that affect how a cell is written or read.
type byteClasses uint8

const (
	hasDigit    byteClasses = 1 << iota
	hasSign                 // one of formulaSigns
	hasBoundary             // one of cellBoundaries
	hasSyntax               // a byte that requires quotation marks in CSV
	hasApostrophe
	hasBackslash
	hasNonASCII
)

var classOfByte = func() (table [256]byteClasses) {
	members := map[byteClasses]string{
		hasDigit: digits, hasSign: formulaSigns, hasBoundary: cellBoundaries, hasSyntax: separators + "\"\r\n", hasApostrophe: "'", hasBackslash: `\`,
	}
	for class, list := range members {
		for _, c := range []byte(list) {
			table[c] |= class
		}
	}
	for c := utf8.RuneSelf; c < len(table); c++ {
		table[c] = hasNonASCII
	}
	return table
}()

// classesOf returns the classes of the bytes of a string. It is several times as fast as one call
// of strings.ContainsAny.
func classesOf(text string) (classes byteClasses) {
	t := &classOfByte
	for ; len(text) >= 8; text = text[8:] {
		classes |= t[text[0]] | t[text[1]] | t[text[2]] | t[text[3]] | t[text[4]] | t[text[5]] | t[text[6]] | t[text[7]]
	}
	for i := range len(text) {
		classes |= t[text[i]]
	}
	return classes
}

func isASCII(text string) bool { return classesOf(text)&hasNonASCII == 0 }

// alias returns a string that shares the memory of b. It is valid until b is modified.
func alias(b []byte) string {
	return unsafe.String(unsafe.SliceData(b), len(b)) // #nosec G103 -- see the comment
}

// decodeText returns the contents of a JSON string, which may alias quoted, and their classes.
func decodeText(quoted []byte) (string, byteClasses) {
	text := alias(quoted[1 : len(quoted)-1])
	classes := classesOf(text)
	if classes&hasBackslash == 0 {
		return text, classes
	}
	text = jsontext.Unquote(quoted)
	return text, classesOf(text)
}
