package importer

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

func TestAttachmentsGetTheirRealDimensions(t *testing.T) {
	for content, want := range map[string]string{
		"GIF89a\x40\x00\x20\x00": `{"content-type":"image/gif","Width":64,"height":32}`,
		"text":                   `{"content-type":"image/gif"}`,
	} {
		file := File{OpenRaw: func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(content)), nil }}
		a := attachment{collection: "pics", file: file, metadata: []byte(`{"content-type": "image/gif", "Width": 1, "height": 1}`)}
		err := a.putChunks(func(_ Location, line []byte) error {
			if !bytes.Contains(line, []byte(want)) {
				t.Errorf("line %s lacks %s", line, want)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
