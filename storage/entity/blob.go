package entity

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/record"
)

// Blob is the metadata record of a file attached to an entity. A blob has a unique ID and immutable
// contents; replacing an entity's file creates a new blob.
type Blob struct {
	State BlobState
	Size  uint64 // size of the contents, in bytes
	// Chunk is the size of each chunk in bytes, except that the last chunk may be shorter. Written
	// is the number of chunks stored so far.
	Chunk   uint64
	Written uint64
	// Owner is the entity that the blob is attached to, if any. It is zero for the blob of a
	// [SiteRelease].
	Owner End
	// Object is the name of the object that holds the contents in an external object store. If it
	// is set, the blob has no chunks.
	Object string
}

// BlobState is the lifecycle state of a blob.
type BlobState byte

// Blob states. Every unattached blob has a background task that will delete it or its upload.
const (
	BlobOpen     BlobState = 1 // the blob is being written and can be attached to an entity
	BlobAttached BlobState = 2 // the blob is attached to an entity or to a release of a site
	BlobDeleting BlobState = 3 // the blob can no longer be attached, and its object is being deleted
	// BlobUploading is the state of the blob of an unfinished [Upload]. It needs protocol 14.
	BlobUploading BlobState = 4
)

// Blob limits. They are not configurable, because all replicas must apply commands identically.
const (
	MaxBlobChunk  = 1 << 20 // maximum chunk size, in bytes
	MaxBlobChunks = 1 << 20
	MaxBlobObject = 256 // maximum length of an object name, in bytes
)

// Chunks returns the number of chunks that the blob has once it is fully written.
func (b *Blob) Chunks() uint64 {
	if b.Object != "" || b.Size == 0 {
		return 0
	}
	return (b.Size-1)/b.Chunk + 1
}

// ChunkSize returns the size in bytes of the chunk with the given number, which must be less than
// [Blob.Chunks].
func (b *Blob) ChunkSize(number uint64) uint64 { return min(b.Chunk, b.Size-number*b.Chunk) }

// Fields encodes or decodes the blob record: a version byte; State (1 byte); Size, Chunk, Written
// and the owner's collection and sequence number as uvarints; and the length-prefixed Object.
func (b *Blob) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&b.State))
	c.Check(b.State >= BlobOpen && b.State <= BlobUploading)
	c.Uvarint(&b.Size, &b.Chunk, &b.Written)
	b.Owner.Fields(c)
	c.Text(&b.Object)
	c.Check(b.Valid() && b.Written <= b.Chunks())
}

// Valid reports whether the blob's size, chunk size and object name are within the limits.
func (b *Blob) Valid() bool {
	if b.Object != "" {
		return len(b.Object) <= MaxBlobObject
	}
	return b.Chunk > 0 && b.Chunk <= MaxBlobChunk && b.Size <= b.Chunk*MaxBlobChunks
}

// DropBlobTask returns the ID of the task that deletes a blob. The ID is a hash, so that it cannot
// collide with a UUID chosen by a client.
func DropBlobTask(app AppID, blob ID) ID {
	return HashID([]byte(TaskDropBlob), binary.BigEndian.AppendUint32(nil, uint32(app)), blob[:])
}
