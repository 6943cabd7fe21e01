package assets

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

// WantsData reports whether an Accept header requests the file attached to an entity rather than
// the entity itself. It considers only the media range with the highest weight. It returns false if
// that range is JSON, JavaScript or HTML, or a wildcard that includes them, and true for any other
// range.
func WantsData(accept string) bool {
	best, data := 0.0, false
	for part := range strings.SplitSeq(accept, ",") {
		media, params, _ := strings.Cut(part, ";")
		media = strings.ToLower(strings.TrimSpace(media))
		if q := quality(params); media != "" && q > best {
			best, data = q, !isEntityMediaRange(media)
		}
	}
	return data
}

// acceptsEntity reports whether an Accept header allows an entity as the response, at any nonzero
// weight.
func acceptsEntity(accept string) bool {
	for part := range strings.SplitSeq(accept, ",") {
		media, params, _ := strings.Cut(part, ";")
		media = strings.ToLower(strings.TrimSpace(media))
		if media != "" && isEntityMediaRange(media) && quality(params) > 0 {
			return true
		}
	}
	return false
}

// isEntityMediaRange reports whether a media range selects the entity rather than its file.
func isEntityMediaRange(media string) bool {
	kind, sub, ok := strings.Cut(media, "/")
	switch {
	case !ok: // Treat a media range without a slash as a wildcard, because old clients send a bare "*".
		return true
	case sub == "*":
		return kind == "*" || kind == "application" || kind == "text"
	case strings.HasSuffix(sub, "+json"):
		return true
	}
	switch media {
	case "application/json", "text/json", "text/html", "application/xhtml+xml",
		"application/javascript", "application/x-javascript", "text/javascript",
		"application/ecmascript", "text/ecmascript", "text/jscript":
		return true
	}
	return false
}

// quality returns the q value in the parameters of a media range, or 1 if it is missing or invalid.
func quality(params string) float64 {
	for param := range strings.SplitSeq(params, ";") {
		name, value, _ := strings.Cut(param, "=")
		if strings.EqualFold(strings.TrimSpace(name), "q") {
			if q, err := strconv.ParseFloat(strings.TrimSpace(value), 64); err == nil && q >= 0 && q <= 1 {
				return q
			}
		}
	}
	return 1
}

// Range is a byte range within a file.
type Range struct{ Offset, Size int64 }

// ParseRange parses a Range header for a file of the given size. The first boolean result is true
// if the entire file must be sent, because the header is absent, is invalid or lists several
// ranges. The second is false if the range is outside the file.
func ParseRange(header string, size int64) (r Range, whole, ok bool) {
	all := Range{Size: size}
	unit, spec, found := strings.Cut(header, "=")
	if !found || !strings.EqualFold(strings.TrimSpace(unit), "bytes") || strings.Contains(spec, ",") {
		return all, true, true
	}
	first, last, found := strings.Cut(strings.TrimSpace(spec), "-")
	first, last = strings.TrimSpace(first), strings.TrimSpace(last)
	if !found || (first == "" && last == "") {
		return all, true, true
	}
	from, valid := parseBytePosition(first, 0)
	to, valid2 := parseBytePosition(last, size)
	if !valid || !valid2 {
		return all, true, true
	}
	switch {
	case first == "": // A range of the form "-n" selects the last n bytes.
		n := min(to, size)
		return Range{size - n, n}, false, n > 0
	case last != "" && to < from:
		return all, true, true
	case from >= size:
		return Range{}, false, false
	case last == "" || to >= size:
		return Range{from, size - from}, false, true
	}
	return Range{from, to - from + 1}, false, true
}

// parseBytePosition parses a decimal byte position. If digits is empty, it returns the given
// default. Values that overflow are clamped to the largest int64.
func parseBytePosition(digits string, absent int64) (int64, bool) {
	if digits == "" {
		return absent, true
	}
	for _, c := range []byte(digits) {
		if c < '0' || c > '9' {
			return 0, false
		}
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		return 1<<63 - 1, true
	}
	return n, true
}

// NotModified reports whether the If-None-Match and If-Modified-Since headers show that the client
// already has the current file. If-None-Match takes precedence (RFC 9110, section 13.2.2).
func NotModified(noneMatch, since, etag string, modified time.Time) bool {
	if noneMatch != "" {
		return matchesETag(noneMatch, etag)
	}
	return matchesDate(since, modified)
}

// matchesDate reports whether an HTTP date is the time of a file. A later date does not match,
// because a restore or a rename can replace a file with an older one.
func matchesDate(date string, modified time.Time) bool {
	t, err := http.ParseTime(date)
	return err == nil && !modified.IsZero() && modified.Truncate(time.Second).Equal(t)
}

// matchesETag reports whether a comma-separated list of entity tags matches etag, using weak
// comparison.
func matchesETag(list, etag string) bool {
	for tag := range strings.SplitSeq(list, ",") {
		tag = strings.TrimSpace(tag)
		if tag == "*" || tag == etag || strings.TrimPrefix(tag, "W/") == etag {
			return true
		}
	}
	return false
}

// IfRangeMatches reports whether an If-Range header permits a partial response, because the header
// is absent or matches the current file.
func IfRangeMatches(ifRange, etag string, modified time.Time) bool {
	return ifRange == "" || ifRange == etag || matchesDate(ifRange, modified)
}
