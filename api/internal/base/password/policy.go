package password

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/identity"
	"github.com/trellisdb/trellis/internal/setting"
)

// Policy specifies the requirements for passwords. Minimums are counted in characters. Special
// characters are ASCII punctuation and symbols.
type Policy struct {
	MinLength    int `key:"password-min-length,noflag" default:"4" range:"0,100" help:"the minimum length of an application user's password; the default is 8 in an owner application"`
	MinUppercase int `key:"password-min-uppercase,noflag" range:"0,100" help:"the minimum number of uppercase letters in an application user's password"`
	MinDigits    int `key:"password-min-digits,noflag" range:"0,100" help:"the minimum number of digits in an application user's password"`
	MinSpecial   int `key:"password-min-special,noflag" range:"0,100" help:"the minimum number of special characters in an application user's password"`
	MaxBytes     int
}

// AdminPolicy is a [Policy] with the settings for administrators. Convert it to Policy to use it.
type AdminPolicy struct {
	MinLength    int `key:"admin-password-min-length,noflag" default:"4" range:"0,100" help:"the minimum length of an administrator's password; the default is 8 if the server is reachable from other machines"`
	MinUppercase int `key:"admin-password-min-uppercase,noflag" range:"0,100" help:"the minimum number of uppercase letters in an administrator's password"`
	MinDigits    int `key:"admin-password-min-digits,noflag" range:"0,100" help:"the minimum number of digits in an administrator's password"`
	MinSpecial   int `key:"admin-password-min-special,noflag" range:"0,100" help:"the minimum number of special characters in an administrator's password"`
	MaxBytes     int
}

// MaxBytes is the default maximum size of a password.
const MaxBytes = 1024

// DefaultPolicy returns a policy that is compatible with Usergrid's default.
func DefaultPolicy() Policy { return setting.WithDefaults(Policy{MaxBytes: MaxBytes}) }

// Check returns a PasswordPolicy error if password violates the policy. The message is intended for
// the user and lists all unmet requirements.
func (p Policy) Check(password string) error {
	password = identity.Password(password)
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
	var violated Policy
	atLeast := func(have, want int, what string) (unmetMinimum int) {
		if have >= want {
			return 0
		}
		if want > 1 {
			what += "s"
		}
		unmet = append(unmet, fmt.Sprintf("at least %d %s", want, what))
		return want
	}
	violated.MinLength = atLeast(utf8.RuneCountInString(password), p.MinLength, "character")
	violated.MinUppercase = atLeast(upper, p.MinUppercase, "uppercase letter")
	violated.MinDigits = atLeast(digits, p.MinDigits, "digit")
	violated.MinSpecial = atLeast(special, p.MinSpecial, "special character")
	if p.MaxBytes > 0 && len(password) > p.MaxBytes {
		unmet = append(unmet, fmt.Sprintf("at most %d bytes", p.MaxBytes))
		violated.MaxBytes = p.MaxBytes
	}
	if unmet == nil {
		return nil
	}
	err := fault.New(fault.PasswordPolicy, "The password must have %s.", strings.Join(unmet, ", ")).WithProperty("password")
	return &PolicyError{Unmet: violated, fault: err}
}

// PolicyError is the error of [Policy.Check]. It wraps a PasswordPolicy error.
type PolicyError struct {
	Unmet Policy // requirements that the password violates; the other fields are zero
	fault *fault.Error
}

// Error returns the text of the wrapped error.
func (e *PolicyError) Error() string { return e.fault.Error() }

// Unwrap returns the PasswordPolicy error.
func (e *PolicyError) Unwrap() error { return e.fault }
