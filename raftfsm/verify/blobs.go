package verify

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// chunkRun counts the chunks of one blob, whose keys are consecutive.
type chunkRun struct {
	app    entity.AppID
	id     entity.ID
	blob   entity.Blob
	known  bool
	chunks uint64
}

// chunk checks one chunk of a blob.
func (c *checker) chunk(k, v []byte) error {
	id, number, ok := keys.DecodeChunk(k)
	if !ok {
		c.problem(k, "malformed chunk key")
		return nil
	}
	if id != c.chunks.id || c.app != c.chunks.app {
		c.endChunks()
		b, known, err := tables.Blobs.In(c.app).Get(c.view, id)
		if err != nil {
			return err
		}
		c.chunks = chunkRun{app: c.app, id: id, blob: b, known: known}
		if !known {
			c.problem(k, "chunk belongs to nonexistent blob %s", id)
		}
	}
	r := &c.chunks
	r.chunks++
	switch {
	case !r.known:
	case uint64(number) >= r.blob.Chunks():
		c.problem(k, "chunk number is out of range: blob %s has %d chunks", id, r.blob.Chunks())
	case uint64(len(v)) != r.blob.ChunkSize(uint64(number)):
		c.problem(k, "chunk has %d bytes, want %d (chunk %d of blob %s)", len(v), r.blob.ChunkSize(uint64(number)), number, id)
	}
	return nil
}

// endChunks verifies a blob's chunk count after its last chunk has been visited.
func (c *checker) endChunks() {
	if r := &c.chunks; r.known && r.chunks != r.blob.Written {
		c.problem(tables.Blobs.In(r.app).Key(c.view.Partition(), r.id), "stored chunk count is %d, but found %d", r.blob.Written, r.chunks)
	}
	c.chunks = chunkRun{}
}

// blob checks a blob record. Every blob must be attached to an entity, belong to an upload or have
// a removal task.
func (c *checker) blob(k []byte, id entity.ID, b *entity.Blob) error {
	c.report.Blobs++
	if b.Written > 0 {
		if some, err := c.hasKeys(keys.ChunkRange(c.view.Partition(), c.app, id)); err != nil {
			return err
		} else if !some { // If the blob has any chunks, endChunks has already verified their number.
			c.problem(k, "stored chunk count is %d, but found no chunks", b.Written)
		}
	}
	if b.State == entity.BlobUploading {
		return c.uploadBlob(k, id)
	}
	if b.State != entity.BlobAttached {
		_, known, err := tables.Tasks.Get(c.view, entity.DropBlobTask(c.app, id))
		if err != nil {
			return err
		}
		if !known {
			c.problem(k, "blob %s is not attached to an entity and has no removal task", id)
		}
		return nil
	}
	if b.Written != b.Chunks() {
		c.problem(k, "attached blob has only %d of %d chunks", b.Written, b.Chunks())
	}
	if b.Owner == (entity.End{}) {
		return c.releaseBlob(k, id)
	}
	e, found, err := storage.ReadEntity(c.view, c.app, b.Owner.Collection, b.Owner.Seq)
	if err != nil {
		return err
	}
	if !found || e.Blob != id {
		c.problem(k, "blob is not referenced by its owner, entity %d of collection %d", b.Owner.Seq, b.Owner.Collection)
	}
	return nil
}

// hasBlob checks that the blob that an entity refers to exists and is attached to that entity.
func (c *checker) hasBlob(k []byte, collection entity.CollectionID, e *entity.Entity) error {
	if e.Blob.IsZero() {
		return nil
	}
	b, known, err := tables.Blobs.In(c.app).Get(c.view, e.Blob)
	if err != nil {
		return err
	}
	owner := entity.End{Collection: collection, Seq: e.Seq}
	if !known || b.State != entity.BlobAttached || b.Owner != owner {
		c.problem(k, "entity %s refers to blob %s, which is not attached to it", e.ID, e.Blob)
	}
	return nil
}
