package entity

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/record"
)

// Limits of resumable uploads. They are part of the replication protocol.
const (
	// MaxUnfinishedUploads is the number of unfinished uploads that one client may have.
	MaxUnfinishedUploads = 100
	// MaxUploads is the number of a client's uploads that are remembered, including finished ones.
	MaxUploads = 1000
	// MaxUploadMetadata is the maximum size of [Upload.Metadata], in bytes.
	MaxUploadMetadata = 14 << 10
	// MaxUploadField is the maximum size of any other string of an upload, in bytes.
	MaxUploadField = 2 << 10
	// MaxUploadParts is the maximum value of [Upload.Parts].
	MaxUploadParts = 10_000
)

// Kinds of the tasks for resumable uploads.
const (
	// TaskExpireUploads removes the expired uploads of an application. An application has one such
	// task, because a task for each upload would use up [MaxTasks].
	TaskExpireUploads = "expire-uploads"
	// TaskCleanUpload deletes what a removed upload has left in the object store. Its body is
	// [Upload.Object].
	TaskCleanUpload = "clean-upload"
)

// UserClient returns the [Upload.Client] of an application user. It differs from the user's UUID,
// which a tenant can choose to be that of another caller.
func UserClient(user ID) ID { return HashID([]byte("uploads of user"), user[:]) }

// Upload is the record of a resumable upload. Until the upload is finished, its data is a blob with
// the same ID and the state [BlobUploading]. The record needs protocol 14.
type Upload struct {
	Caller ID // identifies the caller who may continue the upload; zero for guests
	Client ID // identifies the caller, or the address of a guest, for [MaxUploads]
	User   ID // user, or a guest's Client, against whose quota the stored bytes count, if any

	Collection string
	Metadata   string // description of the file, which only the API interprets; empty once finished
	Length     uint64 // size of the whole file, in bytes
	Expires    int64  // time at which the record is removed, in milliseconds since the epoch
	Object     string // name of the file in the object store; empty if it is stored in chunks

	Offset   uint64 // number of bytes stored
	Writer   uint64 // number of the only request that may store more bytes
	Checksum string // state of the checksum of the stored bytes

	// In an object store, the stored bytes consist of the parts of a multipart upload, followed by
	// the objects that Tail lists. Multipart and Tail are empty while there is none.
	Multipart string
	Parts     uint32
	Tail      string

	Entity ID // entity to which the file was attached; zero until then

	// Removed reports that the upload no longer exists for its caller. The record remains so that the
	// tasks that delete its data count toward [MaxUnfinishedUploads].
	Removed bool
}

// IsFinished reports whether the file has been attached to an entity.
func (u *Upload) IsFinished() bool { return !u.Entity.IsZero() }

// Usage returns the number of bytes that an unfinished upload counts toward a quota.
func (u *Upload) Usage() int64 {
	return int64(min(u.Offset, maxFileUsage)) + int64(len(u.Metadata)) // #nosec G115 -- at most maxFileUsage
}

// Valid reports whether the upload is within the limits.
func (u *Upload) Valid() bool {
	longest := max(len(u.Collection), len(u.Object), len(u.Checksum), len(u.Multipart), len(u.Tail))
	hasValidStrings := longest <= MaxUploadField && len(u.Metadata) <= MaxUploadMetadata
	hasValidSizes := u.Offset <= u.Length && u.Length <= maxFileUsage && u.Parts <= MaxUploadParts
	return hasValidStrings && hasValidSizes && u.Expires >= 0
}

// Fields encodes or decodes the record; see docs/format/state.md.
func (u *Upload) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(u.Caller[:], u.Client[:], u.User[:], u.Entity[:])
	c.Uvarint(&u.Length, &u.Offset, &u.Writer)
	c.Uvarint32(&u.Parts)
	c.Unsigned(&u.Expires)
	c.Text(&u.Collection, &u.Metadata, &u.Object, &u.Checksum, &u.Multipart, &u.Tail)
	c.Flags(&u.Removed)
	c.Check(u.Valid())
}

// UploadPosition orders uploads by their expiry.
type UploadPosition struct {
	Expires uint64
	ID      ID
}

// Position returns the position of the upload with the given ID.
func (u *Upload) Position(id ID) UploadPosition {
	return UploadPosition{Expires: uint64(u.Expires), ID: id} // #nosec G115 -- not negative
}

// TailPrefix returns the start of the names of the tails that belong to an [Upload.Object].
func TailPrefix(object string) string { return object + ".tail" }

// ExpireUploadsTask returns the ID of an application's [TaskExpireUploads] task.
func ExpireUploadsTask(app AppID) ID {
	return HashID([]byte(TaskExpireUploads), binary.BigEndian.AppendUint32(nil, uint32(app)))
}

// CleanUploadTask returns the ID of the [TaskCleanUpload] task for an [Upload.Object].
func CleanUploadTask(object string) ID { return HashID([]byte(TaskCleanUpload), []byte(object)) }

// UserReservation is the part of a user's usage that belongs to a file that is being stored.
type UserReservation struct {
	User  ID
	Bytes int64
}

// Fields encodes or decodes the record: User (16 bytes) and Bytes (uvarint).
func (r *UserReservation) Fields(c *record.Codec) {
	c.Fixed(r.User[:])
	c.Unsigned(&r.Bytes)
}
