package assets

import (
	"mime"
	"net/url"
	"strings"
)

// fileNameIn returns the file name in the Content-Disposition header of an upload, or "". It also
// accepts a header without a type and an unquoted name with spaces, which clients commonly send.
func fileNameIn(header string) string {
	for _, candidate := range []string{header, "attachment; " + header} {
		if _, params, err := mime.ParseMediaType(candidate); err == nil {
			return params["filename"]
		}
	}
	_, name, _ := strings.Cut(header, "filename=")
	name, _, _ = strings.Cut(name, ";")
	return strings.Trim(name, `" `)
}

// contentDisposition returns the Content-Disposition header (RFC 6266) for a file name, which may
// be empty. A name that a quoted string cannot represent portably is also sent in the encoding of
// RFC 8187, which takes precedence.
func contentDisposition(attachment bool, name string) string {
	header := "inline"
	if attachment {
		header = "attachment"
	}
	if name == "" {
		return header
	}
	fallback := strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' || strings.ContainsRune(`"\%`, r) {
			return '_'
		}
		return r
	}, name)
	header += `; filename="` + fallback + `"`
	if fallback != name {
		header += "; filename*=UTF-8''" + strings.ReplaceAll(url.QueryEscape(name), "+", "%20")
	}
	return header
}
