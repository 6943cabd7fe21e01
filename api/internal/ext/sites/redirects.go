package sites

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// maxSelfRedirects limits the rules that one request skips because they redirect to its own URL.
const maxSelfRedirects = 8

var (
	parameterSyntax = regexp.MustCompile(`^[^/:=?]+=`)
	statusSyntax    = regexp.MustCompile(`^(200|30[12378]|40[134]|410|451)!?$`)
	// destinationSyntax matches any line, and splits it into origin, path, query and fragment.
	destinationSyntax = regexp.MustCompile(`^((?:[A-Za-z][A-Za-z0-9+.-]*:)?(?://[^/?#]*)?)([^?#]*)([^#]*)(.*)$`)
	unsafeInURL       = regexp.MustCompile(`[^!-~]+|[\\"<>]`)
	// queryEscaper makes a percent-encoded path safe to use as the value of a query parameter.
	queryEscaper = strings.NewReplacer("&", "%26", "+", "%2B", "=", "%3D")
)

// redirect is a line of redirectsFile. Unless its status is 3xx, it is a rewrite: it serves another
// file under the requested URL.
type redirect struct {
	from       pattern
	parameters [][2]string // required query parameters, each with a value or a placeholder
	// These fields form the destination. The origin is empty within the site. It never has
	// placeholders, so that a request cannot choose the host to which it is redirected.
	origin, path, query, fragment string

	line, status int
	isForced     bool // whether the rule also applies if a file exists
}

func (d *redirect) isRewrite() bool { return d.status/100 != 3 }

// isCatchAll reports whether the rule maps many paths to a single one.
func (d *redirect) isCatchAll() bool { return !d.from.isExact && !d.from.isUsedIn(d.path) }

// addRedirect parses a line of the form FROM [NAME=VALUE...] TO [STATUS[!]].
func (rs *rules) addRedirect(number int, line string) (err error) {
	fields := strings.Fields(line)
	if i := slices.IndexFunc(fields, func(f string) bool { return f[0] == '#' }); i >= 0 {
		fields = fields[:i]
	}
	to := 1 + slices.IndexFunc(fields[1:], func(f string) bool { return !parameterSyntax.MatchString(f) })
	if to == 0 {
		return errors.New(`missing destination; the format is "/from /to 301"`)
	}
	d := redirect{line: number, status: http.StatusMovedPermanently}
	for i, option := range fields[to+1:] {
		switch {
		case parameterSyntax.MatchString(option):
			return fmt.Errorf("condition %.80q is not supported; remove the rule, and decide in the page or in an endpoint", option)
		case i > 0 || !statusSyntax.MatchString(option):
			return fmt.Errorf("unexpected %.80q; a rule must end with its destination or a status (200, 301, 302, 303, 307, 308, 401, 403, 404, 410 or 451), and a space in a path must be written as %%20", option)
		}
		d.status, _ = strconv.Atoi(option[:3]) // statusSyntax has matched three digits.
		d.isForced = len(option) > 3
	}
	if d.from, err = parsePattern(fields[0], fields[to]); err != nil {
		return err
	}
	if err := d.parseParameters(fields[1:to]); err != nil {
		return err
	}
	if err := d.parseDestination(fields[to]); err != nil {
		return err
	}
	rs.redirects = append(rs.redirects, d)
	return rs.countSteps(&d.from, len(d.parameters))
}

func (d *redirect) parseParameters(fields []string) error {
	for _, field := range fields {
		decoded, err := url.QueryUnescape(field)
		if err != nil || len(fields) > maxPlaceholders || strings.Contains(field, "&") {
			return fmt.Errorf("a rule must have at most %d query parameters, percent-encoded and separated by spaces", maxPlaceholders)
		}
		name, value, _ := strings.Cut(decoded, "=")
		if strings.HasPrefix(value, ":") {
			if err := d.from.declare(value); err != nil {
				return err
			}
		}
		d.parameters = append(d.parameters, [2]string{name, value})
	}
	return nil
}

func (d *redirect) parseDestination(text string) error {
	parts := destinationSyntax.FindStringSubmatch(unsafeInURL.ReplaceAllStringFunc(text, url.PathEscape))
	d.origin = parts[1]
	d.path = parts[2]
	d.query = parts[3]
	d.fragment = parts[4]
	if d.isRewrite() {
		if d.origin != "" || strings.HasPrefix(d.path, "/.netlify/") {
			return fmt.Errorf("status %d requires a file of the site, because sites never proxy; redirect with status 302, or serve the path with an endpoint", d.status)
		}
		d.path = "/" + strings.TrimPrefix(strings.TrimPrefix(d.path, "./"), "/")
	}
	u, err := url.Parse(d.origin)
	switch {
	case d.origin == "" && !strings.HasPrefix(d.path, "/"):
		return fmt.Errorf("destination %.80q must start with / or https://", text)
	case err != nil || d.from.isUsedIn(d.origin) || (d.origin != "" && u.Host == "" && d.from.isUsedIn(text)):
		return fmt.Errorf("destination %.80q must have a valid host name without placeholders, as in https://example.org/:splat", text)
	case hasDotSegment(d.path):
		return fmt.Errorf(`destination %.80q must not have "." or ".." segments`, text)
	}
	return nil
}

// hasDotSegment reports whether a browser would find a "." or ".." segment in an encoded path.
func hasDotSegment(path string) bool {
	path = strings.ReplaceAll(strings.ToLower(path), "%2e", ".") + "/"
	return strings.Contains(path, "/./") || strings.Contains(path, "/../")
}

// match is like [pattern.match], but also checks the scheme and the query parameters.
func (d *redirect) match(r *siteRequest) ([]string, bool) {
	values, ok := d.from.match(r)
	if !ok || (d.from.isHTTP && r.isSecure) {
		return nil, false
	}
	if d.parameters != nil && r.parameters == nil {
		r.parameters, _ = url.ParseQuery(r.query) // A malformed parameter matches no rule.
	}
	for _, p := range d.parameters {
		if !r.parameters.Has(p[0]) || (!strings.HasPrefix(p[1], ":") && r.parameters.Get(p[0]) != p[1]) {
			return nil, false
		}
	}
	for _, p := range d.parameters {
		if strings.HasPrefix(p[1], ":") {
			values = append(values, escapePath(r.parameters.Get(p[0])))
		}
	}
	return values, true
}

// findRedirect returns the first rule that applies to a request, or nil, and the rule's
// destination. The destination of a rewrite is only a path.
func (rs *rules) findRedirect(r *siteRequest, fileExists bool) (*redirect, string, error) {
	for i, skipped := 0, 0; i < len(rs.redirects) && skipped < maxSelfRedirects; i++ {
		d := &rs.redirects[i]
		if fileExists && !d.isForced {
			continue
		}
		values, ok := d.match(r)
		if !ok {
			continue
		}
		path := d.from.expand(d.path, values)
		query := ""
		fragment := d.from.expand(d.fragment, values)
		if d.query != "" {
			for j := range values {
				values[j] = queryEscaper.Replace(values[j])
			}
			query = d.from.expand(d.query, values)
		} else if d.parameters == nil && !d.isRewrite() {
			query = r.querySuffix()
		}
		if len(path)+len(query)+len(fragment) > maxLineBytes || hasDotSegment(path) {
			return nil, "", fault.New(fault.BadRequest, `_redirects:%d: destination for this URL exceeds %d bytes, or has a "." or ".." segment`, d.line, maxLineBytes)
		}
		if d.origin == "" { // Two leading slashes would introduce a host name.
			path = "/" + strings.TrimLeft(path, "/")
		}
		if d.isRewrite() {
			return d, path, nil
		}
		// Patterns ignore a trailing slash, so a rule that adds one also matches its destination.
		if canonical, _ := parseRequestPath(path); d.origin != "" || canonical != r.path.text || query != r.querySuffix() {
			return d, d.origin + path + query + fragment, nil
		}
		skipped++
	}
	return nil, "", nil
}

// warning describes why a valid rule may not do what its author expects, or returns "".
func (d *redirect) warning(m *manifest) string {
	if d.from.isExact && !d.isForced {
		if f, _ := m.find(cmp.Or(string(d.from.path), "/")); f != nil {
			return fmt.Sprintf("rule has no effect, because %s exists; to apply it anyway, write the status as %d!", f.path, d.status)
		}
	}
	if strings.Contains(d.from.expand(d.path, make([]string, len(d.from.names))), "/:") {
		return "destination has a placeholder that the source does not define; define or remove it"
	}
	if d.status == http.StatusOK && !d.from.isUsedIn(d.path) {
		path, _ := parseRequestPath(d.path)
		if f, _ := m.find(path); f == nil {
			return fmt.Sprintf("rule responds with 404, because %.200s is not a file of the site; correct the destination", d.path)
		}
	}
	return ""
}
