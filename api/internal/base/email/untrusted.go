package email

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// Anyone can sign up with a stranger's address, name a team or request approval. Mail clients turn
// text that looks like a URL or a host name into a link, so escaping such values is not enough.

const (
	maxValueRunes = 64 // maximum length of a name in an email, which leaves no room for a message
	maxNameDigits = 6  // more digits could be a phone number
)

var (
	// linkPunctuation matches the character that makes text a link, and the text that follows it: a
	// dot in a host name or an IPv4 address, the colon after a scheme, or the start of a UNC path.
	// Clients ignore formatting characters in a host name, and accept other forms of the dot.
	linkPunctuation = []*regexp.Regexp{
		regexp.MustCompile(`([.。．｡․])((?:\p{Cf}*[\pL\pM]){2}|\d+\.\d)`),
		regexp.MustCompile(`(:)([^\s:])`),
		regexp.MustCompile(`(\\)(\\)`),
	}
	// simpleAddress matches an email address in which no client finds a link to a website. It also
	// matches the result of [Mask].
	simpleAddress = regexp.MustCompile(`^[\pL\pM\pN._%+'…-]{1,64}@[\pL\pM\pN.-]{1,253}$`)

	// addressVariables lists the variables that hold an address. A user without an address is
	// identified by the username instead.
	addressVariables = []string{"confirm_email", "confirmed_email", "user_email"}
)

// displayValue returns the form of a variable's value that may appear in an email.
func (k *kind) displayValue(name, value string) string {
	value = oneLine(value)
	switch {
	case !k.isUserChosen(name) || name == ChangeVariable:
		return value
	case name == "organization_owners":
		owners := strings.Split(value, ", ")
		for i := range owners {
			owners[i] = displayAddress(owners[i])
		}
		return strings.Join(owners, ", ")
	case slices.Contains(addressVariables, name):
		return displayAddress(value)
	}
	return displayText(value)
}

func displayAddress(address string) string {
	if simpleAddress.MatchString(address) {
		return address
	}
	return displayText(address)
}

// displayText shortens text and breaks its links, as in "evil[.]example".
func displayText(text string) string {
	if runes := []rune(text); len(runes) > maxValueRunes {
		text = string(runes[:maxValueRunes]) + "…"
	}
	for _, punctuation := range linkPunctuation {
		text = punctuation.ReplaceAllString(text, "[$1]$2")
	}
	return text
}

// displayName returns the name of a recipient, or "" if it could be a link, a phone number or a
// message. The recipient may not be the person who chose it.
func displayName(name string) string {
	name = oneLine(name)
	digits := 0
	for _, r := range name {
		if unicode.IsDigit(r) {
			digits++
		}
	}
	if digits > maxNameDigits || displayText(name) != name {
		return ""
	}
	return name
}
