package requestlog

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxTextBytes is the length at which a path or the name of an application is truncated.
	maxTextBytes = 200
	// minSecretBytes is the length of a client secret, the shortest token or key that Trellis issues.
	minSecretBytes = 31
	// ellipsis replaces the omitted parts of a [text].
	ellipsis = "…"
)

// text is a string of limited length that is stored inline. A substring of the request target
// would keep the whole target in memory, including its query string.
type text struct {
	bytes     [maxTextBytes]byte
	length    int
	truncated bool
}

func (t *text) append(s string) {
	n := copy(t.bytes[t.length:], s)
	t.length += n
	t.truncated = t.truncated || n < len(s)
}

// String returns the text, followed by an ellipsis if it was truncated.
func (t *text) String() string {
	s := string(t.bytes[:t.length])
	if t.truncated {
		return strings.ToValidUTF8(s, "") + ellipsis
	}
	return s
}

// appendPath appends decoded path segments without the parts that may hold credentials: segments
// that resemble a token, everything from the first parameter on, and everything after the name of
// a function, because the URL of an endpoint function often ends with a secret.
func (t *text) appendPath(segments []string) {
	if len(segments) == 0 {
		t.append("/")
	}
	for i, segment := range segments {
		t.append("/")
		if i >= 2 && strings.EqualFold(segments[i-2], wire.FunctionsWord) {
			t.truncated = true
			return
		}
		name := trimParameters(segment)
		if resemblesSecret(name) {
			t.append(ellipsis)
		} else {
			t.append(name)
		}
		if len(name) < len(segment) {
			t.truncated = true
			return
		}
	}
}

// trimParameters removes matrix parameters, and a query string that a client has mistakenly
// encoded as part of the path.
func trimParameters(segment string) string {
	for i := range len(segment) {
		switch segment[i] {
		case wire.ParamMark, ';', '?', '&', '=', '#':
			return segment[:i]
		}
	}
	return segment
}

// resemblesSecret reports whether a segment is long, is not a UUID, and contains a digit or an
// uppercase letter.
func resemblesSecret(segment string) bool {
	if len(segment) < minSecretBytes {
		return false
	}
	if _, ok := entity.ParseID(segment); ok {
		return false
	}
	return strings.ContainsAny(segment, "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ")
}
