package command

import (
	"github.com/trellisdb/trellis/storage/entity"
)

// BeginBlob creates a blob whose contents are either written by [PutChunk] or stored in the object
// store. It schedules a task that removes the blob after Expires unless the blob has been attached
// by then. It is rejected with Conflict if the blob already exists, and with IllegalArgument if the
// ID or sizes are invalid.
//
// From protocol 14, the reserved size also counts against the quota of the command's actor.
type BeginBlob struct {
	Blob    entity.ID
	Size    uint64 // total size, in bytes
	Chunk   uint64 // size of every chunk except the last, in bytes
	Object  string // name of the object that stores the contents; empty if they are stored in chunks
	Expires int64  // expiration time, in milliseconds since the epoch
}

func (BeginBlob) kind() Kind { return KindBeginBlob }

func (o BeginBlob) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	c.Uvarint(&o.Size, &o.Chunk)
	c.Text(&o.Object)
	c.Varint(&o.Expires)
	return o
}

// PutChunk writes one chunk of a blob. Chunks may be written in any order, and an existing chunk is
// left unchanged. It is rejected with EntityNotFound if the blob does not exist, with Conflict if
// the blob is no longer open for writing, and with IllegalArgument if the chunk number or size is
// invalid.
type PutChunk struct {
	Blob   entity.ID
	Number uint32
	Data   []byte
}

func (PutChunk) kind() Kind { return KindPutChunk }

func (o PutChunk) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	c.Uvarint32(&o.Number)
	c.Bytes(&o.Data)
	return o
}

// AppendBlob appends data to a blob. It is rejected with EntityNotFound if the blob does not exist,
// and with IllegalArgument if the blob would become too large. It is rejected with Conflict unless
// the blob is open for writing, has all of its chunks, and is exactly Offset bytes long.
type AppendBlob struct {
	Blob   entity.ID
	Offset uint64
	Data   []byte
}

func (AppendBlob) kind() Kind { return KindAppendBlob }

func (o AppendBlob) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	c.Uvarint(&o.Offset)
	c.Bytes(&o.Data)
	return o
}

// AttachBlob updates or creates an entity like [UpdateEntity] and atomically attaches a blob to it,
// replacing any previous blob. If Change.Target is zero, it always creates the entity.
//
// If Whole is set, the operation creates the blob from Data. Otherwise the blob must already exist
// with all of its chunks. If it belongs to a resumable upload, the operation finishes that upload.
//
// If Blob is zero, nothing is attached and the entity keeps its current blob. This is used to
// record a failed upload: the Rejected field may then contain a JSON object that describes the
// failure, and that object is merged into the entity's file metadata.
//
// In addition to the errors of UpdateEntity, the operation is rejected with EntityNotFound if the
// blob does not exist, and with Conflict if the blob is incomplete or already attached.
//
// From protocol 15, the operation advances the time in the file metadata by whole seconds if an
// earlier file of the entity may have the same HTTP date.
type AttachBlob struct {
	Blob     entity.ID
	Whole    bool
	Data     []byte
	Rejected []byte
	Change   UpdateEntity

	// Trial makes the operation a [KindTryAttachBlob], which uses only Change and is always rejected.
	// The code is PreconditionFailed if Change has passed every check. In a collection with a hook,
	// the trial ends before that hook.
	Trial bool
}

func (o AttachBlob) kind() Kind {
	if o.Trial {
		return KindTryAttachBlob
	}
	return KindAttachBlob
}

func (o AttachBlob) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	c.Bool(&o.Whole)
	c.Bytes(&o.Data, &o.Rejected)
	c.updateEntity(&o.Change)
	return o
}

// DetachBlob updates an entity like [UpdateEntity] and atomically removes its blob. Blob is the
// expected ID of the entity's current blob, or zero if the entity is expected to have none.
//
// In addition to the errors of UpdateEntity, the operation is rejected with Conflict if the entity
// has a different blob, and with EntityNotFound if the entity has no file.
type DetachBlob struct {
	Blob   entity.ID
	Change UpdateEntity
}

func (DetachBlob) kind() Kind { return KindDetachBlob }

func (o DetachBlob) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	c.updateEntity(&o.Change)
	return o
}

// DropBlob removes an unattached blob and its chunks. A missing blob is ignored. It is rejected
// with Conflict if the blob is attached to an entity or belongs to a resumable upload.
type DropBlob struct{ Blob entity.ID }

func (DropBlob) kind() Kind { return KindDropBlob }

func (o DropBlob) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	return o
}

// MarkBlobForDeletion prevents a blob from ever being attached to an entity, so that the blob's
// contents can safely be deleted from the object store. A missing blob is ignored. The command is
// rejected with Conflict if the blob is already attached.
type MarkBlobForDeletion struct{ Blob entity.ID }

func (MarkBlobForDeletion) kind() Kind { return KindMarkBlobForDeletion }

func (o MarkBlobForDeletion) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	return o
}

// FileMetadata is the name of the property that describes an entity's file.
const FileMetadata = "file-metadata"
