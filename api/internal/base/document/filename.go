package document

import (
	"path"
	"strings"
	"unicode"
)

const (
	// maxFileName is the maximum length of a file name in bytes, as in common file systems.
	maxFileName = 255
	// maxExtension is the maximum length of an extension that survives the truncation of a name.
	maxExtension = 16
)

// CleanFileName returns the form in which a client's file name is stored, or "" if nothing remains.
// It removes directories, surrounding spaces, control characters and the bidirectional controls
// that can disguise an extension. It shortens a long name, but keeps its extension.
func CleanFileName(name string) string {
	name = name[strings.LastIndexAny(name, `/\`)+1:]
	name = strings.TrimSpace(strings.Map(func(r rune) rune { // Map also replaces invalid UTF-8.
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			return -1
		}
		return r
	}, name))
	if len(name) > maxFileName {
		extension := path.Ext(name)
		if len(extension) > maxExtension {
			extension = ""
		}
		name = strings.TrimSpace(strings.ToValidUTF8(name[:maxFileName-len(extension)], "")) + extension
	}
	if strings.Trim(name, ".") == "" {
		return ""
	}
	return strings.Clone(name) // A substring would keep the whole input in memory.
}
