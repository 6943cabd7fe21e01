package validation

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"golang.org/x/net/idna"

	"github.com/trellisdb/trellis/internal/isotime"
)

// formats holds the checks of the formats that the jsonschema library ignores, or for which it
// accepts more than their RFCs do.
var formats = map[string]func(string) error{
	"date-time":     checkDateTime,
	"email":         func(s string) error { return checkEmail(s, false) },
	"idn-email":     func(s string) error { return checkEmail(s, true) },
	"idn-hostname":  func(s string) error { return checkDomain(strings.TrimSuffix(s, "."), true) },
	"ipv4":          func(s string) error { return checkIP(s, 4) },
	"uri":           uriSyntax{}.check,
	"uri-reference": uriSyntax{relative: true}.check,
	"iri":           uriSyntax{international: true}.check,
	"iri-reference": uriSyntax{international: true, relative: true}.check,
	"uri-template":  checkURITemplate,
}

// registerFormats makes a compiler use [formats].
func registerFormats(library *jsonschema.Compiler) {
	library.AssertFormat()
	for name, check := range formats {
		library.RegisterFormat(&jsonschema.Format{Name: name, Validate: func(v any) error {
			if s, ok := v.(string); ok {
				return check(s)
			}
			return nil
		}})
	}
}

const (
	emailAtom        = "[\\w!#$%&'*+/=?^`{|}~\\x{a0}-\\x{10ffff}-]+"
	templateName     = `(\w|%[[:xdigit:]]{2})+`
	templateVariable = templateName + `(\.` + templateName + `)*(\*|:[1-9]\d{0,3})?`
)

var (
	emailLocalPart     = regexp.MustCompile(`^(` + emailAtom + `(\.` + emailAtom + `)*|"([^"\\\p{Cc}]|\\[ -~])*")$`)
	domainLabel        = regexp.MustCompile(`^[[:alnum:]]+(-+[[:alnum:]]+)*$`)
	uriScheme          = regexp.MustCompile(`^[[:alpha:]][[:alnum:]+.-]*$`)
	futureIP           = regexp.MustCompile(`^[vV][[:xdigit:]]+\.[\w.~!$&'()*+,;=:-]+$`)
	templateExpression = regexp.MustCompile(`^[+#./;?&=,!@|]?` + templateVariable + `(,` + templateVariable + `)*$`)
	// timeDigits supplements the library, which accepts a sign in place of a leading zero.
	timeDigits = regexp.MustCompile(`^\d\d:\d\d:\d\d[.\d]*([zZ]|[+-]\d\d:\d\d)$`)
)

// validateFormat checks a string against any format except "regex".
func validateFormat(f *jsonschema.Format, s string) error {
	if f.Name == "duration" {
		s = withoutFraction(s)
	}
	if err := f.Validate(s); err != nil {
		return err
	}
	if f.Name == "time" && !timeDigits.MatchString(s) {
		return errors.New("hours, minutes and seconds must have two digits")
	}
	return nil
}

// checkDateTime accepts the times that writes and conditions convert.
func checkDateTime(s string) error {
	if _, ok := isotime.ParseRFC3339(s); !ok {
		return errors.New("not a valid time of RFC 3339")
	}
	return nil
}

// checkEmail checks a mailbox of RFC 5321 or, if international is true, of RFC 6531.
func checkEmail(s string, international bool) error {
	at := strings.LastIndexByte(s, '@')
	switch {
	case at < 0:
		return errors.New("missing @")
	case at > 64 || len(s) > 254:
		return errors.New("exceeds 254 bytes, or 64 before the @")
	case !international && !isASCII(s):
		return errors.New("must be ASCII, unlike the format idn-email")
	case !emailLocalPart.MatchString(s[:at]):
		return errors.New("missing or invalid name before the @")
	}
	address, isLiteral := cutBrackets(s[at+1:])
	if !isLiteral {
		return checkDomain(s[at+1:], international)
	}
	if tag, rest, _ := strings.Cut(address, ":"); strings.EqualFold(tag, "IPv6") {
		return checkIP(rest, 6)
	}
	return checkIP(address, 4)
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII })
}

func cutBrackets(s string) (inside string, found bool) {
	inside = strings.TrimSuffix(strings.TrimPrefix(s, "["), "]")
	return inside, len(inside) == len(s)-2
}

// maxDomain is the maximum number of characters in a domain name.
const maxDomain = 253

// checkDomain checks a host name of RFC 1123 or, if international is true, of RFC 5890.
func checkDomain(s string, international bool) (err error) {
	if utf8.RuneCountInString(s) > maxDomain {
		return fmt.Errorf("domain exceeds %d characters", maxDomain)
	}
	if international {
		s, err = idna.Registration.ToASCII(strings.ToLower(s))
		if err != nil {
			return err
		}
	}
	for label := range strings.SplitSeq(s, ".") {
		if len(label) > 63 || !domainLabel.MatchString(label) {
			return errors.New("each label of the domain must have 1 to 63 letters, digits and inner hyphens")
		}
	}
	return nil
}

func checkIP(s string, version int) error {
	address, err := netip.ParseAddr(s)
	if err != nil || address.Is4() != (version == 4) || address.Zone() != "" {
		return fmt.Errorf("invalid IPv%d address", version)
	}
	return nil
}

// uriSyntax is a variant of the syntax of RFC 3986. Package url cannot check that syntax, because
// it accepts the characters that it can encode.
type uriSyntax struct {
	relative      bool // whether the scheme is optional
	international bool // whether the characters of RFC 3987 are allowed
	private       bool // whether those include the characters for private use
}

func (u uriSyntax) check(s string) error {
	s, fragment, _ := strings.Cut(s, "#")
	path, query, _ := strings.Cut(s, "?")
	scheme, rest, hasScheme := strings.Cut(path, ":")
	if hasScheme && !strings.Contains(scheme, "/") {
		if len(scheme) > maxFormatted || !uriScheme.MatchString(scheme) {
			return errors.New("invalid scheme")
		}
		path = rest
	} else if !u.relative {
		return errors.New("missing scheme, such as https")
	}
	var authority string
	if rest, ok := strings.CutPrefix(path, "//"); ok {
		authority, path, _ = strings.Cut(rest, "/")
	}
	if err := u.checkAuthority(authority); err != nil {
		return err
	}
	if err := u.checkPart(path, ":@/"); err != nil {
		return err
	}
	inQuery := uriSyntax{international: u.international, private: true}
	if err := inQuery.checkPart(query, ":@/?"); err != nil {
		return err
	}
	return u.checkPart(fragment, ":@/?")
}

func (u uriSyntax) checkAuthority(s string) error {
	user, host, hasUser := strings.Cut(s, "@")
	if !hasUser {
		user, host = "", s
	}
	if name, hasPort := strings.CutSuffix(strings.TrimRight(host, "0123456789"), ":"); hasPort {
		host = name
	}
	if err := u.checkPart(user, ":"); err != nil {
		return err
	}
	address, isLiteral := cutBrackets(host)
	if !isLiteral || len(host) > maxDomain {
		return u.checkPart(host, "")
	}
	if futureIP.MatchString(address) {
		return nil
	}
	return checkIP(address, 6)
}

// checkPart checks the characters of a part of a URI, which may also contain the given delimiters.
func (u uriSyntax) checkPart(s, delimiters string) error {
	for i, r := range s {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		case r > unicode.MaxASCII && u.allows(r):
		case strings.ContainsRune("-._~!$&'()*+,;=", r), strings.ContainsRune(delimiters, r):
		case r == '%' && i+2 < len(s) && strings.TrimLeft(s[i+1:i+3], "0123456789abcdefABCDEF") == "":
		default:
			return fmt.Errorf("character %q must be percent-encoded", r)
		}
	}
	return nil
}

// allows reports whether a character outside ASCII may appear without being encoded.
func (u uriSyntax) allows(r rune) bool {
	isSpecial := (r >= 0xfff0 && r <= 0xffff) || (r >= 0xe0000 && r < 0xe1000)
	if !u.international || isSpecial || unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Noncharacter_Code_Point) {
		return false
	}
	return u.private || !unicode.Is(unicode.Co, r)
}

// checkURITemplate checks a template of RFC 6570.
func checkURITemplate(s string) error {
	for {
		literal, rest, opened := strings.Cut(s, "{")
		err := uriSyntax{international: true, private: true}.checkPart(literal, ":@/?#[]")
		if err != nil {
			return err
		}
		if !opened {
			return nil
		}
		expression, rest, closed := strings.Cut(rest, "}")
		if !closed || !templateExpression.MatchString(expression) {
			return errors.New("braces must enclose a list of variables, as in {?page,size}")
		}
		s = rest
	}
}
