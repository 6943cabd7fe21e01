// Package xlsx streams the cells of one sheet from and to a workbook (ECMA-376).
//
// It uses archive/zip and encoding/xml directly; docs/design/backups.md explains why.
package xlsx

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
)

// MediaType is the Content-Type of a workbook.
const MediaType = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"

// Limits of the format.
const (
	MaxRows       = 1 << 20
	MaxCellLength = 1<<15 - 1 // in UTF-16 code units
	maxColumns    = 1 << 14
)

// Kind is the type of a cell.
type Kind uint8

// Kinds of cells. An error, such as #DIV/0!, and a time without a date are strings.
const (
	String  Kind = iota
	Number       // the text is valid in JSON
	Boolean      // the text is true or false
	Date         // the text is in ISO 8601, without an offset
)

// Cell is the value of a cell. The zero value is an empty cell.
type Cell struct {
	Kind Kind
	Text string
}

// Fits reports whether a cell can hold a string.
func Fits(text string) bool {
	if len(text) <= MaxCellLength {
		return true
	}
	length := 0
	for _, c := range text {
		length += utf16.RuneLen(c)
	}
	return length <= MaxCellLength
}

// escapeSequence matches the notation for a character that XML cannot represent.
var escapeSequence = regexp.MustCompile(`_x[[:xdigit:]]{4}_`)

func unescape(text string) string {
	if !strings.Contains(text, "_x") {
		return text
	}
	return escapeSequence.ReplaceAllStringFunc(text, func(sequence string) string {
		c, _ := strconv.ParseUint(sequence[2:6], 16, 16) // The pattern ensures that it is valid.
		return string(rune(c))
	})
}

func escape(text string) string {
	needsEscape := func(c rune) bool { return (c < ' ' && c != '\n' && c != '\t') || c == 0xfffe || c == 0xffff }
	if !strings.Contains(text, "_x") && !strings.ContainsFunc(text, needsEscape) {
		return text
	}
	var escaped strings.Builder
	for i, c := range text {
		// The character after the digits may itself become a sequence, which starts with "_".
		startsSequence := c == '_' && len(text) > i+6 && escapeSequence.MatchString(text[i:i+6]+"_")
		if needsEscape(c) || startsSequence {
			fmt.Fprintf(&escaped, "_x%04X_", c)
		} else {
			escaped.WriteRune(c)
		}
	}
	return escaped.String()
}
