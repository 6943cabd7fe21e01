// Package identity gives usernames, email addresses and passwords one Unicode form, following
// RFC 8265.
//
// The result depends on the Unicode version of the release, so the state machine must not use this
// package. Request handlers store the canonical form, and also look up the forms that earlier
// releases and imports may have stored.
package identity

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
	"golang.org/x/text/cases"
	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/width"

	"github.com/trellisdb/trellis/internal/casefold"
)

// maxName exceeds the length of every username and address, in bytes. Longer input is not
// converted.
const maxName = 2 << 10

// domains converts domain names as a resolver does, so both forms reach the same mailbox.
var domains = idna.New(idna.MapForLookup(), idna.BidiRule())

// Canonical returns the form in which a new username or address is stored. It removes invisible
// characters, composes accents, and writes a domain in Unicode. A username also gets the ordinary
// width of its letters. Case is preserved outside of an internationalized domain.
func Canonical(name string) string {
	if isPlain(name) {
		return name
	}
	if !strings.Contains(name, "@") {
		name = width.Fold.String(name)
	}
	name = strings.TrimSpace(removeInvisible(name))
	return convertDomain(norm.NFC.String(name), domains.ToUnicode)
}

// HasInvisible reports whether [Canonical] removes a character of an address. A mail server may
// treat the result as another mailbox.
func HasInvisible(address string) bool { return removeInvisible(address) != address }

// Spellings returns the forms in which an account may have a name, in order of precedence. The
// first is the name itself, so that two accounts whose names have become equal both remain
// accessible.
func Spellings(name string) []string {
	if isPlain(name) {
		return []string{name}
	}
	canonical := Canonical(name)
	decomposed := norm.NFD.String(canonical)
	all := []string{name, canonical, decomposed, ASCIIDomain(canonical), ASCIIDomain(decomposed)}
	if strings.ContainsAny(canonical, "Σσς") { // Case folding distinguishes the two lowercase forms.
		medial := strings.ReplaceAll(canonical, "ς", "σ")
		all = append(all, medial, cases.Lower(language.Greek).String(cases.Upper(language.Und).String(medial)))
	}
	return distinct(all...)
}

// ASCIIDomain returns an address with its domain in the form that every mail server accepts.
func ASCIIDomain(address string) string { return convertDomain(address, domains.ToASCII) }

// Password returns the form in which a new password is hashed.
func Password(password string) string {
	if !utf8.ValidString(password) {
		return password
	}
	return norm.NFC.String(strings.Map(toASCIISpace, password))
}

// Passwords returns the forms in which a password may have been hashed, starting with [Password].
func Passwords(password string) []string {
	if isASCII(password) || !utf8.ValidString(password) {
		return []string{password}
	}
	return distinct(Password(password), password, norm.NFD.String(password))
}

// convertDomain leaves an invalid domain unchanged, and also one that is not internationalized.
func convertDomain(address string, convert func(string) (string, error)) string {
	at := strings.LastIndexByte(address, '@')
	if at < 0 || isPlain(address[at:]) {
		return address
	}
	domain, err := convert(casefold.String(address[at+1:])) // Emails are sent to the folded form.
	if err != nil {
		return address
	}
	return address[:at+1] + domain
}

// isPlain reports whether a name has only one form, or is not valid at all.
func isPlain(name string) bool {
	if len(name) > maxName || !utf8.ValidString(name) {
		return true
	}
	return isASCII(name) && (!strings.Contains(name, "--") || !strings.Contains(casefold.String(name), "xn--"))
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf })
}

// removeInvisible keeps a joiner where it is part of the spelling: in Persian, after an Indic
// virama and in emoji.
func removeInvisible(name string) string {
	const virama = 9 // canonical combining class
	var previous rune
	return strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point) {
			isJoinable := unicode.In(previous, unicode.Arabic, unicode.So) || norm.NFC.PropertiesString(string(previous)).CCC() == virama
			if !isJoinable || !unicode.Is(unicode.Join_Control, r) {
				return -1
			}
		}
		previous = r
		return r
	}, name)
}

func toASCIISpace(r rune) rune {
	if unicode.Is(unicode.Zs, r) {
		return ' '
	}
	return r
}

func distinct(all ...string) (list []string) {
	for _, s := range all {
		if !slices.Contains(list, s) {
			list = append(list, s)
		}
	}
	return list
}
