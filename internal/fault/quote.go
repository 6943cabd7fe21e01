package fault

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"
)

var unicode15 = rangetable.Assigned("15.0.0")

// stableString is a string that the verb %q formats identically in every Go release. Package fmt
// escapes the characters that its version of Unicode has not assigned, so its output varies.
type stableString string

// Format implements [fmt.Formatter]. With %q, it escapes all characters newer than Unicode 15.0.0.
func (s stableString) Format(f fmt.State, verb rune) {
	text := fmt.Sprintf(fmt.FormatString(f, verb), string(s))
	if verb != 'q' {
		fmt.Fprint(f, text)
		return
	}
	for _, r := range text {
		if unicode.Is(unicode15, r) {
			fmt.Fprint(f, string(r))
		} else {
			fmt.Fprint(f, strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
}
