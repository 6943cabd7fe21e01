package pocketbase

import (
	"io"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/cmd/internal/importer"
)

func TestAttributesContainTheOriginalFileName(t *testing.T) {
	for _, key := range []string{"original-filename", "original_filename"} {
		text := `{"user.content_type":"application/pdf","user.metadata":{"` + key + `":"Offer 2026.pdf"}}`
		file := importer.File{OpenRaw: func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil }}
		if contentType, name := readAttributes(file); contentType != "application/pdf" || name != "Offer 2026.pdf" {
			t.Errorf("%s: got %q and %q", key, contentType, name)
		}
	}
}
