package notifier

import "strings"

// CanonicalToken returns the form in which push tokens are compared. A hexadecimal token loses its
// letter case, and the angle brackets and spaces that some iOS clients include.
func CanonicalToken(token string) string {
	token = strings.TrimSpace(token)
	if !IsHexToken(token) {
		return token
	}
	return strings.ToLower(strings.Map(withoutPunctuation, token))
}

// IsHexToken reports whether a token consists of hexadecimal digits, angle brackets and spaces.
func IsHexToken(token string) bool {
	return strings.Trim(token, "0123456789abcdefABCDEF<> ") == ""
}

func withoutPunctuation(r rune) rune {
	if r == '<' || r == '>' || r == ' ' {
		return -1
	}
	return r
}
