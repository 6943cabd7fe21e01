package redirect

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
)

// Allow is an allowlist of redirect URIs. The zero value permits nothing. An Allow is immutable and
// safe for concurrent use.
type Allow struct{ rules []rule }

// rule is an allowlist entry. A URI is permitted if it matches all fields of the rule. An empty
// scheme matches HTTP and HTTPS, and an empty path matches every path.
type rule struct {
	scheme string
	host   string // includes the port unless it is the scheme's default
	path   string // allowed path prefix, matched by whole segments: /app matches /app and /app/x, but not /apple

	anyHost bool // whether the entry is a bare scheme
}

// ParseAllow parses an allowlist. Each entry is one of the following:
//
//   - a host, such as "app.example.org" or "localhost:3000", which permits HTTP and HTTPS
//   - a custom scheme, such as "myapp:"
//   - a URI, such as "https://example.org/app" or "com.example.app:/callback", which also permits
//     the paths below it
//
// A host does not match its subdomains. An empty list permits nothing.
func ParseAllow(entries []string) (Allow, error) {
	var a Allow
	for _, entry := range entries {
		r, err := parseRule(strings.TrimSpace(entry))
		if err != nil {
			return Allow{}, fmt.Errorf("invalid redirect allowlist entry %q: %w", entry, err)
		}
		a.rules = append(a.rules, r)
	}
	return a, nil
}

// Site returns the root URL of the first website in the list, or "" if there is none. It prefers an
// HTTPS entry, because the others are usually for development.
func (a Allow) Site() string {
	for _, scheme := range []string{"https", "", "http"} {
		for _, r := range a.rules {
			if r.scheme == scheme {
				return cmp.Or(scheme, "http") + "://" + r.host + "/"
			}
		}
	}
	return ""
}

// ParseList replaces a with the result of [ParseAllow], so that an Allow can be a setting. It must
// not be called once a is in use.
func (a *Allow) ParseList(entries []string) (err error) {
	*a, err = ParseAllow(entries)
	return err
}

func parseRule(entry string) (rule, error) {
	if strings.Contains(entry, "*") {
		return rule{}, errors.New("wildcards are not supported; list each host or URI")
	}
	scheme, rest, found := strings.Cut(entry, ":")
	if found && rest == "" { // The entry is a bare scheme.
		scheme = strings.ToLower(scheme)
		if scheme == "http" || scheme == "https" {
			return rule{}, errors.New("http and https entries must include a host")
		}
		u, err := parse(entry + "x")
		if err == nil {
			return rule{scheme: scheme, anyHost: true}, nil
		}
		return rule{}, fmt.Errorf("invalid scheme: %w", errOrPath(u, err))
	}
	if !strings.HasPrefix(rest, "/") {
		u, err := parse("https://" + entry)
		if err != nil || u.Path != "" || u.RawQuery != "" {
			return rule{}, fmt.Errorf("entry must be a host, a scheme or a URI: %w", errOrPath(u, err))
		}
		return bareHost(casefold.Host(u.Host)), nil
	}
	u, err := parse(entry)
	if err != nil {
		return rule{}, err
	}
	if u.RawQuery != "" {
		return rule{}, fmt.Errorf("URI must not contain a query")
	}
	if hasDotSegment(u.Path) {
		return rule{}, fmt.Errorf("URI path must not contain a dot segment")
	}
	return rule{scheme: u.Scheme, host: HostOf(u), path: strings.TrimSuffix(keepEscapedSlashes(u), "/")}, nil
}

// bareHost returns the rule for a host without a scheme. Port 443 implies HTTPS, and port 80
// implies HTTP.
func bareHost(host string) rule {
	if h, ok := strings.CutSuffix(host, ":443"); ok {
		return rule{scheme: "https", host: h}
	}
	if h, ok := strings.CutSuffix(host, ":80"); ok {
		return rule{scheme: "http", host: h}
	}
	return rule{host: host}
}

func errOrPath(u *url.URL, err error) error {
	if err == nil {
		return fmt.Errorf("unexpected path %q", u.Path)
	}
	return err
}

// HostOf returns the lowercase host of u, without the scheme's default port.
func HostOf(u *url.URL) string {
	host := casefold.Host(u.Host)
	switch u.Scheme {
	case "http":
		return strings.TrimSuffix(host, ":80")
	case "https":
		return strings.TrimSuffix(host, ":443")
	}
	return host
}

func (a Allow) permits(u *url.URL) bool {
	if hasDotSegment(u.Path) || hasDotSegment(u.Opaque) { // A path such as /app/../other would escape the /app prefix.
		return false
	}
	return slices.ContainsFunc(a.rules, func(r rule) bool { return r.permits(u) })
}

func (r rule) permits(u *url.URL) bool {
	web := u.Scheme == "http" || u.Scheme == "https"
	switch {
	case r.scheme != "" && r.scheme != u.Scheme,
		r.scheme == "" && !web, // A rule without a scheme matches only HTTP and HTTPS URIs.
		!r.anyHost && r.host != HostOf(u):
		return false
	}
	if r.path == "" {
		return true
	}
	path := keepEscapedSlashes(u)
	return path == r.path || strings.HasPrefix(path, r.path+"/")
}

// slashEscaper also escapes %25 again, so that %252F remains distinct from %2F.
var slashEscaper = strings.NewReplacer("%25", "%2525", "%2F", "%252F", "%2f", "%252F")

// keepEscapedSlashes returns the decoded path of u, but leaves %2F escaped, because many servers do
// not treat it as a separator.
func keepEscapedSlashes(u *url.URL) string {
	path, _ := url.PathUnescape(slashEscaper.Replace(u.EscapedPath())) // EscapedPath is always valid.
	return path
}

// hasDotSegment reports whether a decoded path contains a "." or ".." segment. It ignores a
// segment's parameters, as servlet containers do, and splits at a backslash, as IIS does.
func hasDotSegment(path string) bool {
	path = strings.ReplaceAll(path, `\`, "/")
	for segment := range strings.SplitSeq(path, "/") {
		segment, _, _ = strings.Cut(segment, ";")
		if segment == "." || segment == ".." {
			return true
		}
	}
	return false
}
