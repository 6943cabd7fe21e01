package sites

import (
	"net/url"
	"path"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gabriel-vasile/mimetype"
	"golang.org/x/text/unicode/norm"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	maxPathBytes     = 512 // maximum length of a file's path within a site
	wellKnown        = ".well-known/"
	appleAssociation = "apple-app-site-association"
)

// isForbiddenRune reports whether r can disguise a name, or separates paths on some systems.
// Joiners are allowed, because Persian words and emoji contain them.
func isForbiddenRune(r rune) bool {
	return r == '\\' || unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// parseFileName validates the name of a file in an archive, and returns its path within the site in
// Unicode normalization form C.
func parseFileName(name string) (string, error) {
	clean := strings.TrimPrefix(name, "./")
	if len(clean) <= maxPathBytes {
		clean = norm.NFC.String(clean)
	}
	var problem string
	switch {
	case len(clean) > maxPathBytes:
		problem = "exceeds the limit of 512 bytes; shorten it"
	case !utf8.ValidString(clean) || strings.ContainsFunc(clean, isForbiddenRune):
		problem = "must be valid UTF-8 without backslashes or control characters; rename the file"
	case clean != path.Clean("/" + clean)[1:] || clean == "":
		problem = `must be a relative path without "." or ".." segments`
	case isReserved(clean):
		problem = "is reserved for certificate authorities; remove the file"
	case strings.HasPrefix(clean+"/", "_worker.js/"):
		problem = "is server code for Cloudflare, which would become public; build a static site, and move the code to an endpoint"
	default:
		return clean, nil
	}
	return "", fault.New(fault.IllegalArgument, "file name %.200q %s", name, problem)
}

// isReserved reports whether certificate authorities request a file to validate a host name. With
// such a file or a redirect, a tenant could obtain a certificate that outlives the name's approval.
func isReserved(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, wellKnown+"acme-challenge/") || strings.HasPrefix(name, wellKnown+"pki-validation/")
}

// parseRequestPath returns the canonical form of a path: it starts with a slash, has no repeated
// slashes, and each segment is in normalization form C and encoded with [url.PathEscape]. Any part
// of it is therefore safe in a header. It reports false if the path is malformed, starts with two
// slashes, or has a "." or ".." segment.
func parseRequestPath(raw string) (string, bool) {
	var b strings.Builder
	for part := range strings.SplitSeq(raw, "/") {
		text, err := url.PathUnescape(part)
		if err != nil {
			return "", false
		}
		isDotSegment := text == "." || text == ".."
		if isDotSegment || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			return "", false
		}
		if text != "" {
			b.WriteByte('/')
			b.WriteString(url.PathEscape(norm.NFC.String(text)))
		}
	}
	if raw == "" || strings.HasSuffix(raw, "/") {
		b.WriteByte('/')
	}
	return b.String(), !strings.HasPrefix(raw, "//")
}

// fileNameOf decodes a canonical path and removes its leading slash. Encoded slashes stay encoded,
// because they do not separate directories, and generators keep them in the names of files.
func fileNameOf(canonical string) string {
	name, _ := url.PathUnescape(strings.ReplaceAll(canonical[1:], "%2F", "%252F")) // A canonical path is valid.
	return name
}

// DecodePath returns a request path in the form in which it is compared with the names of files,
// but with a leading slash. It returns "" if the path is invalid.
func DecodePath(raw string) string {
	canonical, ok := parseRequestPath(raw)
	if !ok {
		return ""
	}
	return "/" + fileNameOf(canonical)
}

// escapePath percent-encodes each segment of a path.
func escapePath(name string) string { return strings.ReplaceAll(url.PathEscape(name), "%2F", "/") }

// fileType describes the files with one extension.
type fileType struct {
	media    string
	compress bool // false if the format is already compressed
}

const (
	htmlType   = "text/html; charset=utf-8"
	scriptType = "text/javascript; charset=utf-8"
	textType   = "text/plain; charset=utf-8"
	jsonType   = "application/json"
	binaryType = "application/octet-stream"
	officeType = "application/vnd.openxmlformats-officedocument."
)

// fileTypes is used instead of package mime, whose results depend on the machine.
var fileTypes = map[string]fileType{
	".html": {htmlType, true}, ".htm": {htmlType, true}, ".xhtml": {"application/xhtml+xml", true},
	".js": {scriptType, true}, ".mjs": {scriptType, true}, ".cjs": {scriptType, true},
	".css": {"text/css; charset=utf-8", true}, ".wasm": {"application/wasm", true},
	".json": {jsonType, true}, ".map": {jsonType, true}, ".webmanifest": {"application/manifest+json", true},
	".jsonld": {"application/ld+json", true}, ".geojson": {"application/geo+json", true}, ".yaml": {"application/yaml", true}, ".yml": {"application/yaml", true},
	".txt": {textType, true}, ".md": {"text/markdown; charset=utf-8", true}, ".csv": {"text/csv; charset=utf-8", true},
	".vtt": {"text/vtt; charset=utf-8", true}, ".ics": {"text/calendar; charset=utf-8", true},
	".xml": {"application/xml", true}, ".rss": {"application/rss+xml", true}, ".atom": {"application/atom+xml", true},
	".svg": {"image/svg+xml", true}, ".ico": {"image/x-icon", true}, ".bmp": {"image/bmp", true},
	".png": {"image/png", false}, ".apng": {"image/apng", false}, ".jpg": {"image/jpeg", false}, ".jpeg": {"image/jpeg", false},
	".gif": {"image/gif", false}, ".webp": {"image/webp", false}, ".avif": {"image/avif", false}, ".jxl": {"image/jxl", false},
	".woff": {"font/woff", false}, ".woff2": {"font/woff2", false}, ".ttf": {"font/ttf", true}, ".otf": {"font/otf", true},
	".mp4": {"video/mp4", false}, ".webm": {"video/webm", false}, ".mov": {"video/quicktime", false}, ".m3u8": {"application/vnd.apple.mpegurl", true},
	".mp3": {"audio/mpeg", false}, ".m4a": {"audio/mp4", false}, ".ogg": {"audio/ogg", false}, ".opus": {"audio/ogg", false},
	".wav": {"audio/wav", false}, ".flac": {"audio/flac", false}, ".gltf": {"model/gltf+json", true}, ".glb": {"model/gltf-binary", true},
	".pdf": {"application/pdf", false}, ".zip": {"application/zip", false}, ".gz": {"application/gzip", false},
	".xsl": {"application/xml", true}, ".xslt": {"application/xml", true}, ".xsd": {"application/xml", true}, ".opml": {"text/x-opml", true},
	".rdf": {"application/rdf+xml", true}, ".gpx": {"application/gpx+xml", true}, ".kml": {"application/vnd.google-earth.kml+xml", true},
	".toml": {"application/toml", true}, ".tsv": {"text/tab-separated-values; charset=utf-8", true}, ".vcf": {"text/vcard; charset=utf-8", true},
	".asc": {textType, true}, ".srt": {textType, true}, ".sh": {textType, true}, ".rsc": {"text/x-component", true},
	".tif": {"image/tiff", false}, ".tiff": {"image/tiff", false}, ".heic": {"image/heic", false}, ".jfif": {"image/jpeg", false},
	".cur": {"image/x-icon", true}, ".ktx2": {"image/ktx2", false}, ".eot": {"application/vnd.ms-fontobject", true}, ".ttc": {"font/collection", true},
	".m4v": {"video/mp4", false}, ".ogv": {"video/ogg", false}, ".mkv": {"video/matroska", false}, ".ts": {"video/mp2t", false},
	".m4s": {"video/iso.segment", false}, ".mpd": {"application/dash+xml", true}, ".aac": {"audio/aac", false}, ".oga": {"audio/ogg", false},
	".weba": {"audio/webm", false}, ".mid": {"audio/midi", false}, ".usdz": {"model/vnd.usdz+zip", false}, ".stl": {"model/stl", false},
	".epub": {"application/epub+zip", false}, ".rtf": {"application/rtf", true}, ".tar": {"application/x-tar", false}, ".tgz": {"application/gzip", false},
	".apk": {"application/vnd.android.package-archive", false}, ".pkpass": {"application/vnd.apple.pkpass", false}, ".xpi": {"application/x-xpinstall", false},
	".docx": {officeType + "wordprocessingml.document", false}, ".xlsx": {officeType + "spreadsheetml.sheet", false},
	".pptx": {officeType + "presentationml.presentation", false}, ".bin": {binaryType, false}, ".data": {binaryType, false},
}

// wellKnownTypes lists the types of standard files that have no extension.
var wellKnownTypes = map[string]string{
	appleAssociation: jsonType, wellKnown + appleAssociation: jsonType, wellKnown + "webauthn": jsonType, wellKnown + "passkey-endpoints": jsonType,
	wellKnown + "openid-configuration": jsonType, wellKnown + "oauth-authorization-server": jsonType, wellKnown + "oauth-protected-resource": jsonType,
	wellKnown + "matrix/client": jsonType, wellKnown + "matrix/server": jsonType, wellKnown + "nodeinfo": jsonType,
	wellKnown + "webfinger": "application/jrd+json", wellKnown + "host-meta": "application/xrd+xml", wellKnown + "atproto-did": textType,
}

func isPage(name string) bool {
	t, _ := typeOf(name)
	return strings.Contains(t.media, "html")
}

// typeOf returns the type of the file at a path, and reports whether the type is known.
func typeOf(name string) (fileType, bool) {
	if t, ok := wellKnownTypes[name[max(strings.LastIndex(name, wellKnown), 0):]]; ok {
		return fileType{t, true}, true
	}
	if t, ok := fileTypes[strings.ToLower(path.Ext(name))]; ok {
		return t, true
	}
	return fileType{media: binaryType}, false
}

// detectType returns the media type for the first bytes of a file whose name has no known type. A
// file with an extension is only recognized as an image, because many formats build on text or zip.
// The result is never HTML, because caching and routing identify pages by their names.
func detectType(name string, head []byte) string {
	found := mimetype.Detect(head)
	t, _ := typeOf(found.Extension())
	switch {
	case strings.HasPrefix(t.media, "image/"):
		return t.media
	case path.Ext(name) != "", isPage(found.Extension()):
		return binaryType
	case strings.HasPrefix(t.media, "text/") && !isUTF8Chunk(head):
		return binaryType
	}
	return t.media
}
