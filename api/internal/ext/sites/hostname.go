package sites

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// developmentSuffix is the suffix of names that browsers resolve to the local machine (RFC 6761).
const developmentSuffix = ".localhost"

// maxUnicodeHost is the maximum length, in bytes, of a host name that is converted to ASCII.
const maxUnicodeHost = 4 * entity.MaxHostName

// hostProfile converts a name as browsers do, but accepts only letters, digits and hyphens.
var hostProfile = idna.New(idna.MapForLookup(), idna.BidiRule(), idna.VerifyDNSLength(true))

// normalizeHost returns the name in a Host header in lowercase ASCII, without a port or trailing
// dots. It allocates only if the name has uppercase or non-ASCII characters.
func normalizeHost(host []byte) []byte {
	if len(host) > 0 && host[0] == '[' {
		return nil // an IPv6 address
	}
	plain := true
	for i, c := range host {
		if c == ':' {
			host = host[:i]
			break
		}
		plain = plain && c < utf8.RuneSelf && (c < 'A' || c > 'Z')
	}
	if !plain && len(host) <= maxUnicodeHost {
		// An invalid name is never approved, so the result of a failed conversion matches no site.
		ascii, _ := hostProfile.ToASCII(string(host))
		host = []byte(ascii)
	}
	for len(host) > 0 && host[len(host)-1] == '.' {
		host = host[:len(host)-1]
	}
	return host
}

// isDomainName reports whether a normalized name has several labels, of which the last starts with
// a letter. This excludes "localhost" and every notation of an IP address that browsers accept.
func isDomainName(name []byte) bool {
	i := bytes.LastIndexByte(name, '.') + 1
	return i > 0 && i < len(name) && name[i] >= 'a' && name[i] <= 'z'
}

// parseHostName validates and normalizes a name that the superuser has supplied.
func parseHostName(text string) (string, error) {
	name, err := hostProfile.ToASCII(strings.TrimSuffix(text[:min(len(text), maxUnicodeHost)], "."))
	switch {
	case err != nil || len(text) > maxUnicodeHost || len(name) > entity.MaxHostName || !utf8.ValidString(text) || !isDomainName([]byte(name)):
		return "", fault.New(fault.IllegalArgument, "host must be a domain name such as app.example.org, without a scheme, port or wildcard (got %.100q)", text)
	case strings.HasSuffix(name, developmentSuffix):
		return "", fault.New(fault.IllegalArgument, "host must not end in %s; a development server serves each site on APP.ORG%[1]s without approval", developmentSuffix)
	}
	return name, nil
}

// developmentHost returns the development host name of an application, or "" if the names of the
// application and its organization do not form a host name.
func developmentHost(org, app string) string {
	name := strings.ToLower(app + "." + org + developmentSuffix)
	if strings.Count(name, ".") != 2 || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != "" {
		return ""
	}
	return name
}
