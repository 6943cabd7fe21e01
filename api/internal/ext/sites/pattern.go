package sites

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"
)

// These characters represent wildcards in a [glob]. A canonical path has them only in encoded form.
const (
	splatMark       = "*"
	placeholderMark = "?"
)

const maxPlaceholders = 16 // wildcards of one pattern, and query parameters of one rule

var (
	wildcardSyntax = regexp.MustCompile(`\*|:[A-Za-z]\w*`)
	hostSyntax     = regexp.MustCompile(`^[\w.*:-]+$`)
	portSyntax     = regexp.MustCompile(`:\d`)
)

// segmented is a canonical path, or a host name whose dots have been replaced with slashes.
type segmented struct {
	text     string
	segments []string // excludes the empty segment after a trailing slash
}

func segment(text string) segmented {
	return segmented{text, strings.Split(strings.TrimSuffix(text, "/"), "/")}
}

// glob is a pattern for a [segmented], without a trailing slash. It has at most one splat, and at
// most one wildcard per segment. Matching therefore needs no backtracking, and takes time
// proportional to the length of the glob, however long the input is.
type glob string

// match reports whether g matches in, and appends the values of the wildcards to values.
func (g glob) match(in segmented, values []string) ([]string, bool) {
	rest := string(g)
	start := 0
	left := in.segments
	for more := true; more; {
		var part string
		part, rest, more = strings.Cut(rest, "/")
		if len(left) == 0 { // The pattern /a/* also matches /a.
			return append(values, ""), part == splatMark && !more
		}
		text, count := left[0], 1
		prefix, suffix, isWild := strings.Cut(part, splatMark)
		minimum := len(prefix) + len(suffix)
		if isWild { // The splat takes the segments that the rest of the pattern does not need.
			count = len(left)
			if more {
				count -= 1 + strings.Count(rest, "/")
			}
			if count < 1 {
				return nil, false
			}
			text = in.text[start:]
			if more || suffix != "" {
				text = strings.TrimSuffix(text, "/")
			}
			for _, later := range left[count:] {
				text = text[:len(text)-len(later)-1]
			}
		} else {
			prefix, suffix, isWild = strings.Cut(part, placeholderMark)
		}
		hasAffixes := strings.HasPrefix(text, prefix) && strings.HasSuffix(text, suffix)
		if len(text) < minimum || !hasAffixes {
			return nil, false
		}
		if !isWild && text != part {
			return nil, false
		}
		if isWild {
			values = append(values, text[len(prefix):len(text)-len(suffix)])
		}
		start += len(text) + 1
		left = left[count:]
	}
	return values, len(left) == 0
}

// pattern selects the requests to which a redirect or a block of headers applies.
type pattern struct {
	host, path glob     // host is empty if the pattern applies to all host names
	names      []string // names of the wildcards in order, including the colon
	isExact    bool     // whether path has no wildcards
	isHTTP     bool     // whether the pattern starts with http://
}

// parsePattern parses a path or a URL with wildcards. A colon inside a word, as in /wiki/Help:Top,
// starts a placeholder only if destination refers to it.
func parsePattern(text, destination string) (p pattern, err error) {
	if scheme, rest, _ := strings.Cut(text, "://"); scheme == "http" || scheme == "https" {
		host, path, _ := strings.Cut(rest, "/")
		if !hostSyntax.MatchString(host) || portSyntax.MatchString(host) {
			return p, errors.New("host name must be in ASCII (Punycode), without a port")
		}
		if p.host, err = p.parseGlob(strings.NewReplacer(".", "/", "*", ":subdomain").Replace(host), ""); err != nil {
			return p, err
		}
		p.host = glob(strings.ToLower(string(p.host)))
		p.isHTTP = scheme == "http"
		text = "/" + path
	}
	switch {
	case !strings.HasPrefix(text, "/"):
		return p, fmt.Errorf("path %.80q must start with / or https://", text)
	case strings.Contains(text, "#"):
		return p, errors.New("path cannot match a fragment, because browsers do not send it; remove the rule, or write %23 for a literal #")
	case strings.Contains(text, "?"):
		return p, errors.New(`path must not have a query string; only redirects can match parameters, as in "/store id=:id /items/:id"`)
	case strings.Count(text, "*") > 1:
		return p, errors.New("path must have at most one *, which also matches slashes; use a placeholder such as :name for a single segment")
	}
	before := len(p.names)
	p.path, err = p.parseGlob(text, destination)
	p.isExact = len(p.names) == before
	return p, err
}

// parseGlob converts text to a glob, and records the names of its wildcards.
func (p *pattern) parseGlob(text, destination string) (glob, error) {
	var parts []string
	for part := range strings.SplitSeq(text, "/") {
		if part == "" && parts != nil {
			continue
		}
		found := slices.DeleteFunc(wildcardSyntax.FindAllStringIndex(part, -1), func(at []int) bool {
			return part[at[0]] == ':' && at[0] > 0 && !strings.ContainsAny(part[at[0]-1:at[0]], "@-_.~*") && !strings.Contains(destination, part[at[0]:at[1]])
		})
		if len(found) == 0 {
			parts = append(parts, canonicalLiteral(part))
			continue
		}
		if len(found) > 1 {
			return "", fmt.Errorf("segment %.80q must have at most one placeholder or *; match the whole segment with one of them", part)
		}
		start, end := found[0][0], found[0][1]
		name := part[start:end]
		mark := placeholderMark
		if name == "*" {
			name, mark = ":splat", splatMark
		}
		if err := p.declare(name); err != nil {
			return "", err
		}
		parts = append(parts, canonicalLiteral(part[:start])+mark+canonicalLiteral(part[end:]))
	}
	return glob(strings.Join(parts, "/")), nil
}

func (p *pattern) declare(name string) error {
	if slices.Contains(p.names, name) || len(p.names) == maxPlaceholders {
		return fmt.Errorf("placeholder %.80s must have a unique name, and a rule must have at most %d placeholders", name, maxPlaceholders)
	}
	p.names = append(p.names, name)
	return nil
}

// canonicalLiteral encodes a part of a segment as [parseRequestPath] does. The text may already be
// encoded.
func canonicalLiteral(text string) string {
	if decoded, err := url.PathUnescape(text); err == nil {
		text = decoded
	}
	return url.PathEscape(norm.NFC.String(text))
}

// match reports whether p matches a request, and returns the percent-encoded values of p.names.
func (p *pattern) match(r *siteRequest) (values []string, ok bool) {
	if p.host != "" {
		if values, ok = p.host.match(r.host, nil); !ok {
			return nil, false
		}
	}
	if p.isExact {
		return values, string(p.path) == strings.TrimSuffix(r.path.text, "/")
	}
	return p.path.match(r.path, values)
}

// isUsedIn reports whether a template refers to one of p's wildcards.
func (p *pattern) isUsedIn(template string) bool {
	return slices.ContainsFunc(p.names, func(name string) bool { return strings.Contains(template, name) })
}

// expand replaces the names of p's wildcards in a template with values, preferring the longest
// name. It stops once the result exceeds maxLineBytes, so the caller must check the length.
func (p *pattern) expand(template string, values []string) string {
	var b strings.Builder
	for b.Len() <= maxLineBytes {
		at := strings.IndexByte(template, ':')
		if at < 0 {
			return b.String() + template
		}
		longest, value := ":", ":"
		for i, name := range p.names {
			if len(name) > len(longest) && strings.HasPrefix(template[at:], name) {
				longest, value = name, values[i]
			}
		}
		b.WriteString(template[:at])
		b.WriteString(value)
		template = template[at+len(longest):]
	}
	return b.String()
}
