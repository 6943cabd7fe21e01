package assets

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// MaxThumbnailWait is the maximum time that a request waits for its client's earlier thumbnails,
// for memory, or for another request that creates the same thumbnail. It exceeds the request
// timeout, because a gallery requests all of its thumbnails concurrently, and browsers do not retry
// images.
const MaxThumbnailWait = time.Minute

// Thumbnailer transforms downloaded images. An extension implements it.
type Thumbnailer interface {
	// Thumbnail returns an image of the given size, which the caller must not modify.
	Thumbnail(req *wire.Request, original Original, size entity.ThumbnailSize) (data []byte, mediaType string, err error)
	// Revision changes whenever a release returns different bytes for the same input.
	Revision() string
}

// Original is one version of a stored file.
type Original struct {
	ID        entity.ID
	Modified  time.Time
	MediaType string                        // from the file's metadata, so it may be wrong
	Size      int64                         // in bytes
	Load      func(n int64) ([]byte, error) // reads the first n bytes; n must be at most Size
}

// UseThumbnailer enables thumbnails. It must be called before the first request.
func (f *Files) UseThumbnailer(t Thumbnailer) { f.thumbnails = t }

// sendThumbnail responds with a thumbnail of a file.
func (f *Files) sendThumbnail(req *wire.Request, original storedFile, size entity.ThumbnailSize) (*wire.Response, error) {
	if f.thumbnails == nil {
		return nil, fault.New(fault.NotSupported, "this server does not support thumbnails")
	}
	file := original
	file.etag = `"` + original.id.String() + "-" + size.String() + "-" + f.thumbnails.Revision() + `"`
	file.mediaType = ""
	file.modified = time.Time{} // The original's date would validate thumbnails of other revisions.
	if file.isCachedBy(req) {
		file.name, file.attachment = "", false // The client keeps its Content-Disposition header.
		return withMetadata(wire.Raw(304, "", nil), &file), nil
	}
	image, mediaType, err := f.thumbnails.Thumbnail(req, Original{
		ID: original.id, Modified: original.modified, MediaType: original.mediaType,
		Size: int64(original.blob.Size), // #nosec G115 -- at most entity.MaxBlobChunk × entity.MaxBlobChunks
		Load: func(n int64) ([]byte, error) { return f.load(req, &original, n) },
	}, size)
	if err != nil {
		return nil, err
	}
	file.mediaType, file.name = mediaType, thumbnailName(file.name, mediaType)
	return file.respond(req, int64(len(image)), func(status int, part Range) (*wire.Response, error) {
		data := image[part.Offset:][:part.Size]
		if len(data) < len(image)/2 {
			data = bytes.Clone(data) // Only the range is charged while it is sent.
		}
		return wire.Raw(status, mediaType, data), nil
	})
}

// thumbnailName returns a file name with the extension of a thumbnail's media type.
func thumbnailName(name, mediaType string) string {
	if name == "" {
		return ""
	}
	name = strings.TrimSuffix(name, path.Ext(name))
	if mediaType == "image/jpeg" {
		return name + ".jpg"
	}
	return name + ".png"
}

// load reads the first n bytes of a file into memory, so that the decoder never blocks while it has
// a CPU slot.
func (f *Files) load(req *wire.Request, file *storedFile, n int64) ([]byte, error) {
	data := make([]byte, n)
	if len(data) == 0 {
		return data, nil
	}
	body, err := f.store.Open(req.Context(), req.App.Number, file.id, &file.blob, 0, int64(len(data)))
	if err != nil {
		return nil, err
	}
	_, err = io.ReadFull(body, data)
	if err = errors.Join(err, body.Close()); err != nil {
		return nil, fmt.Errorf("read file %s: %w", file.id, err)
	}
	return data, nil
}
