package redirect

import (
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
)

// maxLength is the maximum length of a redirect_uri, in bytes.
const maxLength = 2048

// Target is a validated redirect_uri. The zero value means that there is no valid target.
type Target struct {
	uri    string
	scheme string // lowercase URI scheme
	host   string // lowercase host without the port; empty for most custom schemes
}

// Parse validates a redirect_uri. It returns an IllegalArgument error if the URI is empty, not
// absolute, longer than 2048 bytes or not in the allowlist. It also rejects fragments (RFC 6749,
// section 3.1.2), user information, characters that browsers rewrite, and schemes that browsers
// execute or handle internally.
func Parse(uri string, allow Allow) (Target, error) {
	u, err := parse(uri)
	if err != nil {
		return Target{}, err
	}
	if !allow.permits(u) {
		return Target{}, fault.New(fault.IllegalArgument, "redirect_uri is not in the list of allowed redirect URIs")
	}
	return Target{uri: uri, scheme: u.Scheme, host: casefold.Host(u.Hostname())}, nil
}

// parse is like [Parse], but does not check the URI against an allowlist.
func parse(uri string) (*url.URL, error) {
	if uri == "" {
		return nil, fault.New(fault.IllegalArgument, "redirect_uri is missing")
	}
	if len(uri) > maxLength {
		return nil, fault.New(fault.IllegalArgument, "redirect_uri must be at most %d bytes long (got %d)", maxLength, len(uri))
	}
	for i := range len(uri) {
		// Browsers treat a backslash as a slash and drop control characters, so they could navigate
		// to a different host than the validated one.
		if c := uri[i]; c <= ' ' || c >= 0x7f || strings.IndexByte("\\<>\"^`{|}", c) >= 0 {
			return nil, fault.New(fault.IllegalArgument, "redirect_uri contains a character that must be escaped")
		}
	}
	if strings.Contains(uri, "#") {
		return nil, fault.New(fault.IllegalArgument, "redirect_uri must not contain a fragment")
	}
	u, err := url.Parse(uri)
	if err != nil || !u.IsAbs() {
		return nil, fault.New(fault.IllegalArgument, "redirect_uri must be an absolute URI")
	}
	if u.User != nil {
		return nil, fault.New(fault.IllegalArgument, "redirect_uri must not contain user information")
	}
	return u, checkScheme(u)
}

func checkScheme(u *url.URL) error {
	switch u.Scheme {
	case "http", "https":
		if u.Opaque != "" || u.Hostname() == "" {
			return fault.New(fault.IllegalArgument, "redirect_uri must include a host")
		}
		return nil
	case "javascript", "data", "vbscript", "file", "blob", "about", "filesystem", "view-source", "intent",
		"jar", "chrome", "resource", "ws", "wss", "ftp", "mailto", "tel", "sms":
		return fault.New(fault.IllegalArgument, "redirect_uri must not use the %s scheme", u.Scheme)
	}
	hasTarget := u.Opaque != "" || u.Host != "" || u.Path != "" || u.RawQuery != ""
	if !hasTarget && !strings.Contains(u.String(), "//") {
		return fault.New(fault.IllegalArgument, "redirect_uri must have a host or path after the scheme")
	}
	return nil
}

// Scheme returns the target's URI scheme in lowercase.
func (t Target) Scheme() string { return t.scheme }

// Name returns a label for display to the user: the host of a web URL, or the custom scheme of a
// native app. It returns "" for the zero Target.
func (t Target) Name() string {
	if t.host != "" && (t.scheme == "http" || t.scheme == "https") {
		return t.host
	}
	return t.scheme
}

// Code returns the redirect URL for a successful authorization. It adds the query parameters "code"
// and "state" to the target, omitting a blank state.
func (t Target) Code(code, state string) string { return t.with("code", code, "state", state) }

// LinkCode returns the redirect URL that delivers the code for linking an identity provider.
func (t Target) LinkCode(code, state string) string { return t.with("link_code", code, "state", state) }

func (t Target) with(list ...string) string {
	separator := "?"
	if strings.Contains(t.uri, "?") {
		separator = "&"
		if strings.HasSuffix(t.uri, "?") || strings.HasSuffix(t.uri, "&") {
			separator = ""
		}
	}
	return t.uri + separator + pairs(list...)
}

// Denied returns the redirect URL for a canceled sign-in. It adds the query parameters
// "error=access_denied" and "state" to the target, omitting a blank state.
func (t Target) Denied(state string) string { return t.with("error", "access_denied", "state", state) }

// pairs encodes alternating names and values as a query string, omitting blank values. It encodes a
// space as %20 because all decoders support that form.
func pairs(list ...string) string {
	var b strings.Builder
	for pair := range slices.Chunk(list, 2) {
		if strings.TrimSpace(pair[1]) == "" {
			continue
		}
		if b.Len() > 0 {
			b.WriteByte('&')
		}
		b.WriteString(pair[0])
		b.WriteByte('=')
		b.WriteString(strings.ReplaceAll(url.QueryEscape(pair[1]), "+", "%20"))
	}
	return b.String()
}
