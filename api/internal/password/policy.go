package password

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/storage/fault"
)

// Policy specifies the requirements for passwords. Minimums are counted in characters.
type Policy struct {
	MinLength    int
	MaxBytes     int
	MinUppercase int
	MinDigits    int
	MinSpecial   int // minimum number of ASCII punctuation characters or symbols
}

// DefaultPolicy returns a policy that is compatible with Usergrid's default.
func DefaultPolicy() Policy { return Policy{MinLength: 4, MaxBytes: 1024} }

// Check returns a PasswordPolicy error if password violates the policy. The message is intended for
// the user and lists all unmet requirements.
func (p Policy) Check(password string) error {
	var upper, digits, special int
	for _, r := range password {
		switch {
		case unicode.IsUpper(r):
			upper++
		case r >= '0' && r <= '9':
			digits++
		case r > ' ' && r < unicode.MaxASCII && (unicode.IsPunct(r) || unicode.IsSymbol(r)):
			special++
		}
	}
	var unmet []string
	atLeast := func(have, want int, what string) {
		if have >= want {
			return
		}
		if want > 1 {
			what += "s"
		}
		unmet = append(unmet, fmt.Sprintf("at least %d %s", want, what))
	}
	atLeast(utf8.RuneCountInString(password), p.MinLength, "character")
	atLeast(upper, p.MinUppercase, "uppercase letter")
	atLeast(digits, p.MinDigits, "digit")
	atLeast(special, p.MinSpecial, "special character")
	if p.MaxBytes > 0 && len(password) > p.MaxBytes {
		unmet = append(unmet, fmt.Sprintf("at most %d bytes", p.MaxBytes))
	}
	if unmet == nil {
		return nil
	}
	return fault.New(fault.PasswordPolicy, "The password must have %s.", strings.Join(unmet, ", "))
}
