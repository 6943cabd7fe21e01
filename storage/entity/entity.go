// Package entity defines the identifiers and stored record types that all other Trellis packages
// share.
//
// It performs no I/O and depends only on the internal/fault and storage/record packages.
package entity

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"time"

	"github.com/google/uuid"
)

// Partition identifies a Raft group and the keyspace that it replicates.
type Partition uint32

// System is the partition that stores organizations, administrators and their tokens, and the
// application registry. Applications are stored in partitions 1 and higher.
const System Partition = 0

// AppID is the internal number of an application, which appears in each of its keys. It is unique
// within the cluster and never reused. Clients identify applications by UUID instead.
type AppID uint32

const (
	// NoApp is the application ID in the keys of data that belongs to the partition rather than to
	// an application, such as the applied index and the request deduplication records.
	NoApp AppID = 0
	// Management is the built-in application in the system partition. Its collections hold
	// administrators, organizations and application records.
	Management AppID = 1
	// FirstApp is the ID assigned to the first application that is created.
	FirstApp AppID = 16
)

// ManagementID is the UUID of the management application in the REST API.
var ManagementID = ID{15: 1}

// SuperuserID is the UUID of the superuser's administrator account. The superuser is identified by
// UUID rather than by name because a client that registers an administrator can choose the name,
// but not the UUID.
var SuperuserID = ID{15: 2}

// CollectionID identifies a collection within its application.
type CollectionID uint32

// StorageID identifies the key ranges that hold a collection's entity records, index entries and
// property names. Each collection has two. One is in use, and a deployment builds its copy of the
// collection under the other. All other data refers to the [CollectionID], which never changes.
type StorageID uint32

const alternateBit = 1 << 31

// FirstStorage returns the storage that a new collection uses. The collections of [Management]
// always keep it.
func (c CollectionID) FirstStorage() StorageID { return StorageID(c) }

// Other returns the other storage of the same collection.
func (s StorageID) Other() StorageID { return s ^ alternateBit }

// Collection returns the collection to which the storage belongs.
func (s StorageID) Collection() CollectionID { return CollectionID(s &^ alternateBit) }

// PropertyID identifies a property within its collection's storage.
type PropertyID uint32

// Seq is the sequence number of an entity within its collection. The state machine assigns it in
// creation order, and index keys use it as a compact reference to the entity. Zero is not a valid
// sequence number.
type Seq uint64

// VerbID identifies a connection verb within its application.
type VerbID uint32

// End identifies the entity at one end of a connection. It remains valid if the entity is renamed,
// and never refers to a different entity, because sequence numbers are not reused.
type End struct {
	Collection CollectionID
	Seq        Seq
}

// ID is a UUID. The zero value identifies no entity.
type ID [16]byte

// NewID returns a version 7 UUID (RFC 9562) that is monotonic within this process. It is not
// deterministic, so it must be called when proposing a command, never when applying one. It is safe
// for concurrent use, and panics only if the system has no source of randomness.
func NewID() ID { return ID(uuid.Must(uuid.NewV7())) }

// HashID returns a version 8 UUID derived from a hash of its arguments. The result is
// deterministic, and clients cannot choose a UUID that collides with it.
func HashID(parts ...[]byte) ID {
	sum := sha256.Sum256(bytes.Join(parts, nil))
	id := ID(sum[:16])
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80
	return id
}

// ParseID parses a UUID in the canonical 8-4-4-4-12 hex format, ignoring case. It returns false for
// any other format.
func ParseID(s string) (ID, bool) {
	var id ID
	if len(s) != 36 {
		return ID{}, false
	}
	hasDashes := s[8] == '-' && s[13] == '-' && s[18] == '-' && s[23] == '-'
	if !hasDashes {
		return ID{}, false
	}
	j := 0
	for i := 0; i < 36; {
		if i == 8 || i == 13 || i == 18 || i == 23 {
			i++
			continue
		}
		hi, ok1 := nibble(s[i])
		lo, ok2 := nibble(s[i+1])
		if !ok1 || !ok2 {
			return ID{}, false
		}
		id[j] = hi<<4 | lo
		j++
		i += 2
	}
	return id, true
}

func nibble(c byte) (byte, bool) {
	switch {
	case c >= '0' && c <= '9':
		return c - '0', true
	case c >= 'a' && c <= 'f':
		return c - 'a' + 10, true
	case c >= 'A' && c <= 'F':
		return c - 'A' + 10, true
	}
	return 0, false
}

// AppendText appends the 36-byte lowercase string form of id to dst.
func (id ID) AppendText(dst []byte) []byte {
	order := binary.BigEndian
	second := hexOf(id[4:])
	third := hexOf(id[8:])
	dst = append(order.AppendUint64(dst, hexOf(id[:])), '-')
	dst = append(order.AppendUint32(dst, uint32(second>>32)), '-')
	dst = append(order.AppendUint32(dst, uint32(second)), '-')
	dst = append(order.AppendUint32(dst, uint32(third>>32)), '-')
	return order.AppendUint64(order.AppendUint32(dst, uint32(third)), hexOf(id[12:]))
}

// hexOf returns the eight hex digits of the first four bytes of b, packed into a uint64. It
// computes all digits in parallel with bit operations. Speed matters because a single page of
// results can contain a hundred UUIDs.
func hexOf(b []byte) uint64 {
	const ones = 0x0101010101010101
	x := uint64(binary.BigEndian.Uint32(b))
	x = (x | x<<16) & 0x0000ffff0000ffff
	x = (x | x<<8) & 0x00ff00ff00ff00ff
	x = (x | x<<4) & (0x0f * ones) // Each byte now holds one nibble.
	letters := (x + 6*ones) >> 4 & ones
	return x + '0'*ones + letters*('a'-'0'-10)
}

// String returns the UUID in canonical lowercase form.
func (id ID) String() string { return string(id.AppendText(make([]byte, 0, 36))) }

// IsZero reports whether id is the zero UUID.
func (id ID) IsZero() bool { return id == ID{} }

// Time returns the timestamp of a version 1, 6 or 7 UUID in Unix milliseconds. It returns false for
// other versions.
func (id ID) Time() (ms int64, ok bool) {
	u := uuid.UUID(id)
	if u.Variant() != uuid.RFC4122 {
		return 0, false
	}
	switch u.Version() {
	case 7:
		for _, b := range id[:6] {
			ms = ms<<8 | int64(b)
		}
		return ms, true
	case 1, 6:
		sec, nsec := u.Time().UnixTime()
		return time.Unix(sec, nsec).UnixMilli(), true
	}
	return 0, false
}

// Version returns the version of the UUID.
func (id ID) Version() int { return int(uuid.UUID(id).Version()) }

// Entity is a stored entity: a header maintained by the server, and the client's properties as
// compact JSON. The JSON excludes the system properties (uuid, type, created, modified and
// metadata), which are added when the entity is returned to a client.
type Entity struct {
	ID       ID
	Created  int64 // creation time, in Unix milliseconds
	Modified int64 // time of the last change, in Unix milliseconds; never before Created
	Seq      Seq
	Rev      Seq  // revision number; each change to the entity takes the collection's next sequence number
	HasOut   bool // whether the entity has outgoing connections
	HasIn    bool // whether the entity has incoming connections
	// Truncated reports that JSON is an empty object in place of the properties, which are not
	// available. It is never stored, and is set only in the result of a write.
	Truncated bool
	Blob      ID // ID of the attached blob, or zero if there is none
	// Generation identifies the version of the collection's [IndexPlan] that was used to index the
	// entity. Only the state machine sets it; code that creates an entity leaves it zero.
	Generation uint32
	JSON       []byte
}

// Truncate removes the entity's properties, and marks it as [Entity.Truncated].
func (e *Entity) Truncate() { e.JSON, e.Truncated = []byte("{}"), true }
