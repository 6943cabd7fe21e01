package fault

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"
)

var unicode15 = rangetable.Assigned("15.0.0")

// Sprintf is like [fmt.Sprintf], but quotes strings identically in every Go release. [New] uses it,
// because the state machine stores many errors that are created elsewhere.
func Sprintf(format string, args ...any) string {
	if !strings.Contains(format, "q") {
		return fmt.Sprintf(format, args...)
	}
	values := slices.Clone(args)
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			values[i] = stableString(text)
		}
	}
	return fmt.Sprintf(format, values...)
}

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
