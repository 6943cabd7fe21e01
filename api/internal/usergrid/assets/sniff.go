package assets

import (
	"bytes"
	"cmp"
	"errors"
	"mime"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/gabriel-vasile/mimetype"
	"golang.org/x/text/encoding/htmlindex"
)

const (
	// unknownType is the media type of content that cannot be identified.
	unknownType = "application/octet-stream"
	// maxTypeBytes is the maximum length of a media type without parameters.
	maxTypeBytes = 127
)

// refinements lists the declared types that are kept, because detection recognizes only their
// container.
var refinements = []struct{ detected, declared []string }{
	{
		detected: []string{"text/plain"},
		declared: []string{"text/css", "text/csv", "text/tab-separated-values", "text/markdown", "text/calendar", "text/vtt"},
	}, {
		// Markdown can start with a tag or a comment.
		detected: []string{"text/html"},
		declared: []string{"text/markdown"},
	}, {
		detected: []string{"video/mp4", "audio/mp4", "video/x-m4v", "audio/x-m4a"},
		declared: []string{"video/mp4", "audio/mp4", "video/x-m4v", "audio/x-m4a"},
	}, {
		detected: []string{"video/webm"},
		declared: []string{"audio/webm"},
	}, {
		detected: []string{"application/ogg", "video/ogg", "audio/ogg"},
		declared: []string{"video/ogg", "audio/ogg"},
	}, {
		detected: []string{"application/x-ole-storage"},
		declared: []string{"application/msword", "application/vnd.ms-excel", "application/vnd.ms-powerpoint"},
	},
}

// scriptTypes lists the media types that browsers run as JavaScript.
var scriptTypes = []string{
	"application/ecmascript", "application/javascript", "application/x-ecmascript", "application/x-javascript",
	"text/ecmascript", "text/javascript", "text/javascript1.0", "text/javascript1.1", "text/javascript1.2",
	"text/javascript1.3", "text/javascript1.4", "text/javascript1.5", "text/jscript", "text/livescript",
	"text/x-ecmascript", "text/x-javascript",
}

// ContentType is the type of a file. Both fields are safe to send in a header.
type ContentType struct {
	MediaType string // in lowercase and without parameters; never a JavaScript type
	Charset   string // empty unless the file is text in a character set that browsers support
}

// ParseContentType converts an untrusted media type and character set. If charset is empty, the
// parameter of mediaType is used instead. An invalid value results in an empty field. JavaScript
// becomes plain text, so that a file cannot run as a script on the API's origin.
func ParseContentType(mediaType, charset string) ContentType {
	bare, params, err := mime.ParseMediaType(mediaType)
	if err != nil && !errors.Is(err, mime.ErrInvalidMediaParameter) {
		return ContentType{}
	}
	if len(bare) > maxTypeBytes || strings.Count(bare, "/") != 1 {
		return ContentType{}
	}
	if slices.Contains(scriptTypes, bare) {
		bare = "text/plain"
	}
	t := ContentType{MediaType: bare}
	if t.isText() {
		t.Charset = cleanCharset(cmp.Or(charset, params["charset"]))
	}
	return t
}

// String returns the value of the Content-Type header.
func (t ContentType) String() string {
	if t.Charset == "" {
		return t.MediaType
	}
	return mime.FormatMediaType(t.MediaType, map[string]string{"charset": t.Charset})
}

func (t ContentType) isText() bool { return strings.HasPrefix(t.MediaType, "text/") }

// cleanCharset returns the name of a character set in lowercase, or "" if browsers do not decode
// it. That excludes character sets that can disguise markup, such as UTF-7.
func cleanCharset(name string) string {
	name = strings.ToLower(strings.TrimSpace(name))
	encoding, err := htmlindex.Get(name)
	if err != nil {
		return ""
	}
	canonical, err := htmlindex.Name(encoding)
	if err != nil {
		return ""
	}
	switch canonical {
	case "replacement", "x-user-defined":
		return ""
	case "utf-8":
		return canonical
	}
	return name
}

// TypeOf returns the type of a file from its first bytes, as in [File.Head], and from the
// Content-Type and the file name that the client declared. The declared type is kept if it refines
// the detected one. If detection fails, TypeOf uses the declared type and then the file name.
func TypeOf(head []byte, contentType, filename string) ContentType {
	declared := ParseContentType(contentType, "")
	detected := ContentType{MediaType: unknownType}
	if len(head) > 0 {
		detected = ParseContentType(mimetype.Detect(head).String(), "")
	}
	byName := ParseContentType(mime.TypeByExtension(path.Ext(filename)), "")
	claimed := declared.MediaType
	if claimed == "" || claimed == unknownType {
		claimed = byName.MediaType
	}
	// Any text with the same number of commas or tabs in each line is detected as a table.
	isTable := detected.MediaType == "text/csv" || detected.MediaType == "text/tab-separated-values"
	if isTable && strings.HasPrefix(claimed, "text/") && claimed != detected.MediaType {
		detected.MediaType = "text/plain"
	}
	var t ContentType
	switch {
	case refines(declared.MediaType, detected.MediaType):
		t.MediaType = declared.MediaType
	case detected.MediaType != "" && detected.MediaType != unknownType:
		t.MediaType = detected.MediaType
	case declared.MediaType != "" && !strings.HasPrefix(declared.MediaType, "multipart/"):
		t.MediaType = declared.MediaType
	default:
		t.MediaType = cmp.Or(byName.MediaType, unknownType)
	}
	if t.isText() {
		t.Charset = charsetOf(head, declared.Charset, detected.Charset)
	}
	return t
}

func refines(declared, detected string) bool {
	for _, r := range refinements {
		if slices.Contains(r.detected, detected) {
			return slices.Contains(r.declared, declared)
		}
	}
	return false
}

// charsetOf returns the character set of a text file that starts with head, or "" if it is unknown.
func charsetOf(head []byte, declared, detected string) string {
	hasByteOrderMark := bytes.HasPrefix(head, []byte("\xff\xfe")) || bytes.HasPrefix(head, []byte("\xfe\xff"))
	if hasByteOrderMark {
		return detected
	}
	if strings.HasPrefix(detected, "utf-") { // The detector reads fewer bytes, and trusts an XML declaration.
		detected = ""
	}
	isWholeFile := len(head) < headBytes
	if !isWholeFile {
		head = trimPartialRune(head)
	}
	if !utf8.Valid(head) {
		return cmp.Or(declared, detected)
	}
	// ASCII does not prove UTF-8 if other bytes may follow, or if it has the null bytes of UTF-16 or
	// the escape sequences of ISO-2022-JP.
	isASCII := utf8.RuneCount(head) == len(head)
	if isASCII && (!isWholeFile || bytes.ContainsAny(head, "\x00\x1b")) {
		return cmp.Or(declared, detected, "utf-8")
	}
	return "utf-8"
}

// trimPartialRune removes an incomplete UTF-8 sequence from the end of text.
func trimPartialRune(text []byte) []byte {
	for i := max(0, len(text)-utf8.UTFMax+1); i < len(text); i++ {
		if !utf8.FullRune(text[i:]) {
			return text[:i]
		}
	}
	return text
}
