package entity

import "github.com/trellisdb/trellis/storage/record"

// Fixed parts of an application's usage, in bytes. They are part of the stored format.
const (
	EntityOverhead  = 256 // added to the size of each entity's JSON
	ConnectionUsage = 128
)

// MaxQuota is the largest quota, in bytes. JavaScript represents it exactly.
const MaxQuota = 1<<53 - 1

// maxFileUsage limits the usage of one file, so that a declared size cannot overflow a counter. It
// exceeds the size of any file that can be stored.
const maxFileUsage = 1 << 43

// TaskCountUsage is the kind of the periodic task that counts the existing data of applications.
const TaskCountUsage = "count-usage"

// Usage is the record of an application's storage quotas and logical usage. Usage does not depend
// on compression, indexes or the location of files, so it is identical on all replicas.
type Usage struct {
	Quota     int64 // limit of Bytes; 0 means unlimited
	UserQuota int64 // limit of each user's usage, in bytes; 0 means unlimited
	Bytes     int64 // usage of entities, connections and files
	FileBytes int64 // part of Bytes that files use, including uploads in progress
	Creators  int64 // number of entities and connections whose creator is recorded
	// Cursor is the first key that has not been counted yet, without its partition and application.
	// It is empty when the count is complete.
	Cursor string
}

// Counting reports whether existing data is still being counted. In that case, the counters are too
// low and quotas are not enforced.
func (u *Usage) Counting() bool { return u.Cursor != "" }

// Enforced reports whether any quota is enforced.
func (u *Usage) Enforced() bool { return (u.Quota != 0 || u.UserQuota != 0) && !u.Counting() }

// Fields encodes or decodes the record: a version byte; Quota and UserQuota as uvarints; Bytes,
// FileBytes and Creators as varints; and the length-prefixed Cursor.
func (u *Usage) Fields(c *record.Codec) {
	c.Version(1)
	c.Unsigned(&u.Quota, &u.UserQuota)
	c.Varint(&u.Bytes, &u.FileBytes, &u.Creators)
	c.Text(&u.Cursor)
}

// Usage returns the number of bytes that the entity counts toward a quota, excluding its file.
func (e *Entity) Usage() int64 { return int64(len(e.JSON)) + EntityOverhead }

// Usage returns the number of bytes that the blob counts toward a quota while it is attached or
// while space is reserved for it.
func (b *Blob) Usage() int64 { return int64(min(b.Size, maxFileUsage)) } // #nosec G115 -- at most maxFileUsage

// minAllowance is the size, in bytes, below which a quota does not lower a limit.
const minAllowance = 1 << 20

// ScaleLimit scales a limit on data that a quota does not count to that quota, which is 0 if there
// is none. The result is part of the replication protocol.
func ScaleLimit(limit uint64, quota int64) uint64 {
	if quota <= 0 {
		return limit
	}
	return min(limit, max(uint64(quota), minAllowance))
}

// ExtraTokens lists the hashes of the tokens that an account has received while its application
// was at the limit for tokens, oldest first. Some of the tokens may no longer exist.
type ExtraTokens [][32]byte

// MaxExtraTokens is the maximum length of [ExtraTokens].
const MaxExtraTokens = 16

// Fields encodes or decodes the record: a version byte and the list of hashes.
func (t *ExtraTokens) Fields(c *record.Codec) {
	c.Version(1)
	for i := range record.List(c, (*[][32]byte)(t), 32) {
		c.Fixed((*t)[i][:])
	}
}
