package export

import (
	"context"
	"fmt"
	"io"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// chunkBytes is the maximum number of file bytes in one output line.
const chunkBytes = 512 << 10

// Objects opens a blob in an object store and returns a reader for size bytes, starting at offset.
type Objects func(ctx context.Context, app entity.AppID, blob entity.ID, b *entity.Blob, offset, size int64) (io.ReadCloser, error)

// data writes the chunks of an entity's attachment.
func (e *exporter) data(c *storage.Collection, owner *entity.Entity) error {
	b, found, err := tables.Blobs.In(e.App).Get(e.view, owner.Blob)
	if err != nil {
		return err
	}
	if !found || b.State != entity.BlobAttached {
		return fault.New(fault.Corrupt, "entity %s in partition %d refers to missing blob %s", owner.ID, e.view.Partition(), owner.Blob)
	}
	line := transfer.Data{ID: owner.ID, Blob: owner.Blob, Size: b.Size, Chunk: chunkBytes, Metadata: metadataOf(owner.JSON)}
	r := &blobReader{exporter: e, id: owner.Blob, blob: &b}
	defer r.close()
	if e.chunkBuf == nil {
		e.chunkBuf = make([]byte, chunkBytes)
	}
	for ; line.Offset < b.Size || line.Offset == 0; line.Offset += chunkBytes { // An empty file has one chunk.
		if err := e.checkAborted(); err != nil {
			return err
		}
		if e.ctx.Err() != nil {
			return context.Cause(e.ctx)
		}
		line.Bytes = e.chunkBuf[:min(chunkBytes, b.Size-line.Offset)]
		err := r.read(line.Bytes, line.Offset)
		if b.Object != "" && fault.Is(err, fault.EntityNotFound) {
			e.writer.MissingFile(c.Name, owner.ID)
			break
		}
		if err != nil {
			return fmt.Errorf("export file of entity %s: %w", owner.ID, err)
		}
		e.writer.Data(e.quotedName(c.ID), &line)
	}
	return e.writer.Err()
}

// metadataOf returns the file metadata of an entity, or nil if it has none.
func metadataOf(object []byte) []byte {
	if p, ok := jsontext.Find(object, fileMetadata); ok && p.Value[0] == '{' {
		return p.Value
	}
	return nil
}

// fileMetadata is the name of the entity property that holds the metadata of its file.
const fileMetadata = "file-metadata"

// blobReader reads a blob sequentially.
type blobReader struct {
	exporter *exporter
	id       entity.ID
	blob     *entity.Blob
	body     io.ReadCloser // open download from the object store, if any
}

// read fills p with the bytes of the blob that start at offset.
func (r *blobReader) read(p []byte, offset uint64) error {
	if r.blob.Object != "" && len(p) > 0 {
		return r.readObject(p, offset)
	}
	for len(p) > 0 {
		n, found, err := r.exporter.view.CopyChunk(p, r.exporter.App, r.id, uint32(offset/r.blob.Chunk), int(offset%r.blob.Chunk)) // #nosec G115 -- at most entity.MaxBlobChunks
		if err != nil {
			return err
		}
		if !found || n == 0 {
			return fault.New(fault.Corrupt, "blob %s has no data at offset %d", r.id, offset)
		}
		p, offset = p[n:], offset+uint64(n) // #nosec G115 -- n is not negative
	}
	return nil
}

// readObject fills p from the object store. It retries once, because the store may close the
// connection of a slow reader.
func (r *blobReader) readObject(p []byte, offset uint64) (err error) {
	if r.exporter.Objects == nil {
		return fault.New(fault.NotImplemented, "file is stored in an object store, but no object store is configured")
	}
	for retried := false; ; retried = true {
		if r.body == nil {
			// #nosec G115 -- file sizes fit in an int64
			if r.body, err = r.exporter.Objects(r.exporter.ctx, r.exporter.App, r.id, r.blob, int64(offset), int64(r.blob.Size-offset)); err != nil {
				return err
			}
		}
		if _, err = io.ReadFull(r.body, p); err == nil {
			return nil
		}
		r.close()
		if retried || r.exporter.ctx.Err() != nil {
			return fmt.Errorf("read object %s: %w", r.blob.Object, err)
		}
	}
}

func (r *blobReader) close() {
	if r.body != nil {
		_ = r.body.Close() // A Close error does not affect the bytes that were already read.
		r.body = nil
	}
}
