package casefold

import (
	"testing"
	"unicode/utf8"
)

// TestAppendAgreesWithTable checks the fast path of Append on every pair of bytes that does not
// start with an ASCII character, at the end of the input and before a continuation byte.
func TestAppendAgreesWithTable(t *testing.T) {
	for first := byte(0xff); first >= utf8.RuneSelf; first-- {
		for second := range 256 {
			for _, suffix := range []string{"", "\x80"} {
				s := string([]byte{first, byte(second)}) + suffix
				if got, want := string(Append(nil, s)), foldEachRune(s); got != want {
					t.Errorf("Append(%q) = %q, want %q", s, got, want)
				}
			}
		}
	}
}

func foldEachRune(s string) (folded string) {
	for i, r := range s {
		if r < utf8.RuneSelf || r == utf8.RuneError {
			folded += string([]byte{lower(s[i])})
		} else {
			folded += string(foldRune(r))
		}
	}
	return folded
}
