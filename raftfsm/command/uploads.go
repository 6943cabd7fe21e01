package command

import "github.com/trellisdb/trellis/storage/entity"

// CreateUpload starts a resumable upload, and creates its empty blob with the same ID. Once all
// bytes are stored, an [AttachBlob] of that blob also finishes the upload. The fields are those of
// [entity.Upload].
//
// It is rejected with QuotaExceeded if Length bytes would exceed a quota, with TooManyRequests if
// the client has [entity.MaxUnfinishedUploads], and with Conflict if the ID is in use.
type CreateUpload struct {
	ID, Caller, Client, User entity.ID

	Collection string
	Metadata   string
	Object     string
	Length     uint64
	Chunk      uint64 // size of each chunk in bytes, if Object is empty
	Expires    int64

	// AsGuest specifies that [entity.Model.GuestBytes] applies to the caller. The command is then
	// rejected with EntityTooLarge if Length exceeds that limit.
	AsGuest bool
}

func (CreateUpload) kind() Kind { return KindCreateUpload }

func (o CreateUpload) fields(c *codec) Op {
	c.Fixed(o.ID[:], o.Caller[:], o.Client[:], o.User[:])
	c.Text(&o.Collection, &o.Metadata, &o.Object)
	c.Uvarint(&o.Length, &o.Chunk)
	c.Varint(&o.Expires)
	c.Bool(&o.AsGuest)
	return o
}

// ClaimUpload increments the writer number of an upload, which supersedes the previous writer. It
// is rejected with EntityNotFound if the upload does not exist. It is rejected with Conflict unless
// the upload is unfinished and still has the given writer number and offset.
type ClaimUpload struct {
	ID             entity.ID
	Writer, Offset uint64
}

func (ClaimUpload) kind() Kind { return KindClaimUpload }

func (o ClaimUpload) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	c.Uvarint(&o.Writer, &o.Offset)
	return o
}

// AdvanceUpload records that Size more bytes of an upload are stored. It has the rejections of
// [ClaimUpload], and is rejected with IllegalArgument if the data does not fit the upload.
type AdvanceUpload struct {
	ID             entity.ID
	Writer, Offset uint64
	Size           uint64
	Checksum       string // new [entity.Upload.Checksum]

	// Data holds the bytes, at most [entity.MaxBlobChunk], unless they are in an object store.
	Data []byte

	// Multipart and Tail replace the fields of an upload to an object store. Part is the ETag of its
	// next part, if the bytes have completed one.
	Multipart, Tail, Part string
}

func (AdvanceUpload) kind() Kind { return KindAdvanceUpload }

func (o AdvanceUpload) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	c.Uvarint(&o.Writer, &o.Offset, &o.Size)
	c.Text(&o.Checksum, &o.Multipart, &o.Tail, &o.Part)
	c.Bytes(&o.Data)
	return o
}

// DeleteUpload removes an upload, and its data unless the upload is finished. A missing upload is
// ignored. If Writer is not zero, the command is rejected with Conflict unless the upload is
// unfinished and has that writer number. If tasks must delete data from the object store, the
// record remains as [entity.Upload.Removed], unless the command is the effect of the expiry task.
type DeleteUpload struct {
	ID     entity.ID
	Writer uint64
}

func (DeleteUpload) kind() Kind { return KindDeleteUpload }

func (o DeleteUpload) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	c.Uvarint(&o.Writer)
	return o
}
