package sites

import (
	"net/url"
	"path"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/trellisdb/trellis/storage/fault"
)

const (
	maxPathBytes = 512 // maximum length of a file's path within a site
	wellKnown    = ".well-known/"
)

// isForbiddenRune reports whether r is invisible, or separates paths on some systems.
func isForbiddenRune(r rune) bool {
	return r == '\\' || unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp)
}

// parseFileName validates the name of a file in an archive, and returns its path within the site in
// Unicode normalization form C.
func parseFileName(name string) (string, error) {
	clean := strings.TrimPrefix(name, "./")
	if len(clean) <= maxPathBytes {
		clean = norm.NFC.String(clean)
	}
	lower, problem := strings.ToLower(clean), ""
	switch {
	case len(clean) > maxPathBytes:
		problem = "exceeds the limit of 512 bytes"
	case !utf8.ValidString(clean) || strings.ContainsFunc(clean, isForbiddenRune):
		problem = "must be valid UTF-8 without backslashes or invisible characters"
	case clean != path.Clean("/" + clean)[1:] || clean == "":
		problem = `must be a relative path without "." or ".." segments`
	case strings.Contains("/"+strings.TrimPrefix(clean, wellKnown), "/."):
		problem = "is hidden; only the directory .well-known may start with a dot"
	case strings.HasPrefix(lower, wellKnown+"acme-challenge/"), strings.HasPrefix(lower, wellKnown+"pki-validation/"):
		// With such a file, a tenant could obtain a certificate that outlives the name's approval.
		problem = "is reserved for certificate authorities"
	default:
		return clean, nil
	}
	return "", fault.New(fault.IllegalArgument, "file name %.200q %s", name, problem)
}

// parseRequestPath decodes the path of a request and removes its leading slash. It reports false if
// the path is malformed, or has an encoded slash or an empty, "." or ".." segment.
func parseRequestPath(raw string) (string, bool) {
	raw = strings.TrimPrefix(raw, "/")
	name, err := url.PathUnescape(raw)
	if err != nil || strings.Count(name, "/") != strings.Count(raw, "/") || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return "", false
	}
	if inner := "/" + name; strings.Contains(inner, "//") || strings.Contains(inner+"/", "/./") || strings.Contains(inner+"/", "/../") || strings.Contains(name, `\`) {
		return "", false
	}
	return norm.NFC.String(name), true
}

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
}

// typeOf returns the type of the file at a path, and reports whether the type is known.
func typeOf(name string) (fileType, bool) {
	switch name {
	case wellKnown + "apple-app-site-association", wellKnown + "webauthn":
		return fileType{jsonType, true}, true
	}
	if t, ok := fileTypes[strings.ToLower(path.Ext(name))]; ok {
		return t, true
	}
	return fileType{media: "application/octet-stream"}, false
}

// MayBeLarge reports whether a request path may name a file that takes long to download, as opposed
// to a page, a script or a style sheet.
func MayBeLarge(requestPath string) bool {
	switch path.Ext(requestPath) {
	case "", ".html", ".js", ".mjs", ".css":
		return false
	}
	return true
}

var (
	// hashedDirectory matches directories in which a framework puts only files that never change.
	hashedDirectory = regexp.MustCompile(`^(_next/static|_app/immutable|_astro)/`)
	// buildDirectory matches directories that contain both hashed files and files named by people.
	buildDirectory = regexp.MustCompile(`(^|/)(assets|static|_nuxt)/`)
	// hexHash matches names like main.3f2a1b9c.chunk.js (webpack).
	hexHash = regexp.MustCompile(`(?:^|[.-])([0-9a-f]{8,32})(?:\.chunk|\.bundle|\.min)?\.[a-z0-9]+$`)
	// base64Hash matches names like index-BxK3mP9a.js (Vite).
	base64Hash = regexp.MustCompile(`(?:^|-)([A-Za-z0-9_-]{8})\.[a-z0-9]+$`)
	// words matches text that a person may have chosen, like SemiBold, MyImage2 or v2-Final.
	words = regexp.MustCompile(`^[A-Z]?[a-z]*([A-Z]+[a-z]{2,}|[-_][A-Za-z][a-z]*|[-_xv]?[0-9]+)*([A-Z]*|[a-z])$`)
	uuid  = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-`)
)

// isHashed reports whether the path of a file contains a hash of its contents, so that clients may
// cache the file forever. When in doubt it returns false, because a wrong result cannot be undone.
func isHashed(name string) bool {
	t, known := typeOf(name)
	if t.media == htmlType {
		return false
	}
	if hashedDirectory.MatchString(name) {
		return true
	}
	base, ext := path.Base(strings.TrimSuffix(name, ".map")), path.Ext(strings.TrimSuffix(name, ".map"))
	isCode, isBuilt := ext == ".js" || ext == ".mjs" || ext == ".css" || ext == ".wasm", buildDirectory.MatchString(name)
	if !known || !isCode && (!isBuilt || t.media == jsonType) || uuid.MatchString(base) {
		return false
	}
	if m := hexHash.FindStringSubmatch(base); m != nil && classChanges(m[1]) >= 3 {
		return true
	}
	m := base64Hash.FindStringSubmatch(base)
	return isBuilt && m != nil && m[1] != strings.ToLower(m[1]) && classChanges(m[1]) >= 3 && !words.MatchString(m[1])
}

// classChanges counts the changes between lowercase letters, uppercase letters and digits.
func classChanges(text string) int {
	changes, last := -1, byte(0)
	for _, c := range []byte(text) {
		// In ASCII, each of the three classes has its own block of 32 characters.
		if class := c / 32; c != '-' && c != '_' && class != last {
			changes, last = changes+1, class
		}
	}
	return changes
}
