package assets

import (
	"mime"
	"path"
	"strings"

	"github.com/gabriel-vasile/mimetype"
)

// unknownType is the media type of content that cannot be identified.
const unknownType = "application/octet-stream"

// TypeOf returns the media type of a file, without parameters. It detects the type from the file's
// first bytes, and falls back to the declared type and then to the file name extension.
func TypeOf(head []byte, declared, filename string) string {
	if len(head) > 0 {
		if found := bareType(mimetype.Detect(head).String()); found != "" && found != unknownType {
			return found
		}
	}
	if t := bareType(declared); t != "" && !strings.HasPrefix(t, "multipart/") {
		return t
	}
	if t := bareType(mime.TypeByExtension(path.Ext(filename))); t != "" {
		return t
	}
	return unknownType
}

// bareType returns the media type s without its parameters, or "" if s is not a valid media type.
func bareType(s string) string {
	t, _, err := mime.ParseMediaType(s)
	if err != nil {
		return ""
	}
	if len(t) > 127 || strings.Count(t, "/") != 1 {
		return ""
	}
	return t
}
