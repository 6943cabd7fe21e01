// Package static serves files that are embedded in the binary, such as pages, scripts and style
// sheets.
package static

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// Header is an HTTP response header.
type Header struct{ Name, Value string }

// Serve returns a handler that responds with content and the given headers. Browsers may cache the
// file, but must revalidate it by ETag before each use. The caller must not modify content.
func Serve(content []byte, contentType string, headers ...Header) wire.Handler {
	sum := sha256.Sum256(content)
	etag := `W/"` + hex.EncodeToString(sum[:12]) + `"`
	compressed := sync.OnceValue(func() []byte { return compress(content) }) // Compress lazily to keep startup fast.
	return func(req *wire.Request) (*wire.Response, error) {
		var resp *wire.Response
		switch {
		case strings.Contains(req.Header("If-None-Match"), etag):
			resp = wire.Raw(304, "", nil)
		case strings.Contains(req.Header("Accept-Encoding"), "gzip") && contentType != "application/gzip":
			resp = wire.Raw(200, contentType, compressed()).Unbudgeted().Header("Content-Encoding", "gzip")
		default:
			resp = wire.Raw(200, contentType, content).Unbudgeted()
		}
		for _, h := range headers {
			resp.Header(h.Name, h.Value)
		}
		return resp.Header("ETag", etag).Header("Cache-Control", "no-cache").Header("Vary", "Accept-Encoding"), nil
	}
}

func compress(content []byte) []byte {
	var b bytes.Buffer
	w, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	if err == nil {
		_, err = w.Write(content)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		panic(err) // Writing to a bytes.Buffer never fails.
	}
	return b.Bytes()
}
