package idp

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// claims is a decoded JSON object from a provider. It is a map because encoding/json matches struct
// fields case-insensitively, and "Sub" must not be treated as "sub".
type claims map[string]json.RawMessage

func readObject(body []byte) (claims, error) {
	var c claims
	if err := json.Unmarshal(body, &c); err != nil || c == nil {
		return nil, unavailable(errors.New("provider response is not a JSON object"))
	}
	return c, nil
}

// text returns the value of a string claim or the literal of a numeric claim, and "" for any other
// type.
func (c claims) text(name string) string {
	raw := c[name]
	if len(raw) == 0 {
		return ""
	}
	var s string
	if raw[0] == '"' && json.Unmarshal(raw, &s) == nil {
		return s
	}
	if raw[0] == '-' || (raw[0] >= '0' && raw[0] <= '9') {
		return string(raw)
	}
	return ""
}

// object returns a nested object, or nil if the claim is not an object.
func (c claims) object(name string) claims {
	var o claims
	if json.Unmarshal(c[name], &o) != nil {
		return nil
	}
	return o
}

// isTrue reports whether a claim is true or the string "true", which some providers send.
func (c claims) isTrue(name string) bool {
	raw := string(c[name])
	return raw == "true" || raw == `"true"`
}

// stringList returns the values of a claim that is either a string or an array of strings, such as
// aud.
func (c claims) stringList(name string) []string {
	var list []string
	if json.Unmarshal(c[name], &list) == nil {
		return list
	}
	if s := c.text(name); s != "" {
		return []string{s}
	}
	return nil
}

// standardProfile builds a profile from the standard claims (OpenID Connect Core, section 5.1).
func standardProfile(body []byte) (Profile, error) {
	c, err := readObject(body)
	if err != nil {
		return Profile{}, err
	}
	return validateProfile(Profile{
		ID: c.text("sub"), Username: c.text("preferred_username"), Name: c.text("name"),
		Email: c.text("email"), EmailVerified: c.isTrue("email_verified"), Picture: c.text("picture"), Raw: body,
	})
}

// validateProfile truncates or clears the invalid fields of a profile. It returns an error if the
// ID is invalid or the raw profile is too large.
func validateProfile(p Profile) (Profile, error) {
	if p.ID == "" || len(p.ID) > 255 || !wellFormed(p.ID) {
		return Profile{}, unavailable(errors.New("provider response has a missing or invalid user ID"))
	}
	if len(p.Raw) > MaxProfileBytes {
		return Profile{}, unavailable(errTooLong)
	}
	p.Username, p.Name = sanitize(p.Username, 256), sanitize(p.Name, 256)
	if len(p.Email) > 254 || sanitize(p.Email, 254) != p.Email || !strings.Contains(p.Email, "@") {
		p.Email, p.EmailVerified = "", false
	}
	if !isPicture(p.Picture) {
		p.Picture = ""
	}
	p.Raw = bytes.TrimSpace(p.Raw)
	return p, nil
}

// sanitize removes control characters from s and truncates it to at most n bytes, at a rune
// boundary.
func sanitize(s string, n int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return -1
		}
		return r
	}, strings.ToValidUTF8(s, ""))
	for len(s) > n {
		_, size := utf8.DecodeLastRuneInString(s)
		s = s[:len(s)-size]
	}
	return strings.TrimSpace(s)
}

func isPicture(s string) bool {
	u, err := url.Parse(s)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != "" && len(s) <= 2048
}

// checkCaseVariants returns an error if a claim's name differs only in case from one of the given
// names. Libraries may interpret such a token inconsistently.
func (c claims) checkCaseVariants(names ...string) error {
	for claim := range c {
		for _, name := range names {
			if claim != name && strings.EqualFold(claim, name) {
				return fmt.Errorf("ambiguous claim %.40q: name differs from %q only in case", claim, name)
			}
		}
	}
	return nil
}
