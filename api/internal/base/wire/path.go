package wire

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
)

// maxSegments is the maximum number of segments in a request path.
const maxSegments = 64

// QueryAliases lists the names of the URL parameters in which a client can send a query, in order
// of precedence.
var QueryAliases = []string{"ql", "q", "query", "queryStatement"}

// StepParams lists the matrix parameters that a path segment may have, as in "likes;limit=5".
var StepParams = slices.Concat(QueryAliases, []string{"limit", "cursor", "reversed", "filter", "start"})

// ParamMark replaces the semicolon before each matrix parameter in a decoded path segment, which
// distinguishes that separator from a percent-encoded semicolon. This byte cannot otherwise occur
// in a segment.
const ParamMark = '\x00'

// SplitPath splits and decodes a path using the same rules as for a request path. It returns an
// IllegalArgument error if the path is invalid.
func SplitPath(path string) ([]string, error) { return splitPath(nil, path) }

// splitPath splits a raw request path into decoded segments and appends them to dst. It omits empty
// segments and treats "." and ".." as ordinary names. Each segment is decoded once, after
// splitting, so an encoded slash remains part of its segment. It returns an IllegalArgument error
// for an invalid escape, a NUL byte, invalid UTF-8 or too many segments.
func splitPath(dst []string, path string) ([]string, error) {
	for len(path) > 0 {
		segment := path
		if i := strings.IndexByte(path, '/'); i >= 0 {
			segment, path = path[:i], path[i+1:]
		} else {
			path = ""
		}
		if segment == "" {
			continue
		}
		if len(dst) == maxSegments {
			return nil, fault.New(fault.IllegalArgument, "path must have at most %d segments", maxSegments)
		}
		decoded, ok := decodeSegment(segment)
		if !ok {
			return nil, fault.New(fault.IllegalArgument, "path segment %d is not valid percent-encoded UTF-8", len(dst)+1)
		}
		dst = append(dst, decoded)
	}
	return dst, nil
}

// decodeSegment decodes a path segment and marks each matrix parameter with [ParamMark].
func decodeSegment(s string) (string, bool) {
	name, rest, more := strings.Cut(s, ";")
	decoded, ok := unescape(name, false)
	if !more || !ok {
		return decoded, ok
	}
	var b strings.Builder
	b.WriteString(decoded)
	// Treat a semicolon as the start of a new matrix parameter only if a known parameter name
	// follows it, because parameter values may also contain semicolons.
	for part := range strings.SplitSeq(rest, ";") {
		if decoded, ok = unescape(part, false); !ok {
			return "", false
		}
		if name, _, is := strings.Cut(part, "="); is && slices.Contains(StepParams, name) {
			b.WriteByte(ParamMark)
		} else {
			b.WriteByte(';')
		}
		b.WriteString(decoded)
	}
	return b.String(), true
}

// unescape decodes percent escapes and, if plus is set, converts plus signs to spaces. It returns
// false for an invalid escape, a NUL byte or invalid UTF-8.
func unescape(s string, plus bool) (string, bool) {
	clean := true
	for i := 0; i < len(s); i++ {
		if c := s[i]; c == '%' || c == 0 || c >= utf8.RuneSelf || (plus && c == '+') {
			clean = false
			break
		}
	}
	if clean {
		return s, true
	}
	out := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		c := s[i]
		switch {
		case c == '%':
			if i+2 >= len(s) {
				return "", false
			}
			n, err := strconv.ParseUint(s[i+1:i+3], 16, 8)
			if err != nil {
				return "", false
			}
			c = byte(n)
			i += 2
		case c == '+' && plus:
			c = ' '
		}
		if c == 0 {
			return "", false
		}
		out = append(out, c)
	}
	if !utf8.Valid(out) {
		return "", false
	}
	return string(out), true
}
