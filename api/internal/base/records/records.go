// Package records stores a feature's state as small JSON values that are changed by
// compare-and-swap. A feature declares its record types in its own package, and needs no command or
// table of its own:
//
//	var notes = records.Declare[note]("note/", 100)
//
//	err := notes.Update(call, app, key, func(r *records.Record[note]) error {
//		r.Value.Text = text
//		return nil
//	})
//
// A record is stored in an application, or in the registry if the application is
// [entity.Management]. It is deleted with its application, with its owner, or after it expires.
// Records are included in backups, but not in exports. Under a storage quota, those with an owner
// are charged to [tables.AccountBytes].
//
// # Rules
//
//   - A value has at most 8 KiB. The prefix and the key together have at most 255 bytes, and are
//     case-sensitive. The prefix and the JSON field names cannot change after a release.
//   - The limit of [Declare] counts the records per owner, or per application if they have no
//     owner. An owner has at most 128 records of all types.
//   - Start the key with the owner's UUID to keep users or tenants apart. All owners in an
//     application, and all organizations in the registry, share one set of keys.
//   - [Type.Update] calls its function again after a concurrent change, so the function must have
//     no side effects.
//   - Store a secret with the record's Seal method, so that key rotation covers it.
//   - To change several records atomically, pass the results of their Put, Remove and Unchanged
//     methods to [Change], and propose it inside [Retry].
//
// Add a command to the state machine instead for an invariant on entities or a frequent write.
package records

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Unlimited is the limit of a type whose number of records is bounded by other means, for example
// because the key is the UUID of the owner.
const Unlimited = 0

// Empty is the value of a record that only exists or does not exist.
type Empty struct{}

// Type is a set of records whose values have type T. It is safe for concurrent use.
type Type[T any] struct{ spec spec }

// spec implements the methods of [Type] without a type parameter, because the compiler instantiates
// generic code again for each type and in each package.
type spec struct {
	prefix string
	limit  int
}

// prefixes lists the declared prefixes. It is constant once all packages have been initialized.
var prefixes []string

// Declare declares a record type, and must be called to initialize a package-level variable. The
// stored name of a record is the prefix followed by its key. The prefix and the JSON encoding of T
// are storage formats. Declare panics if the names could collide with those of another type.
//
// limit is the maximum number of records per owner, and of ownerless records per application.
// Creating a record counts the others, so the limit should be at most about a thousand. An owner
// has at most [entity.MaxOwnedRecords] records of all types together.
func Declare[T any](prefix string, limit int) Type[T] { return Type[T]{declare(prefix, limit)} }

func declare(prefix string, limit int) spec {
	for _, other := range prefixes {
		if strings.HasPrefix(prefix, other) || strings.HasPrefix(other, prefix) {
			panic(fmt.Sprintf("records: prefix %q overlaps the declared prefix %q", prefix, other))
		}
	}
	prefixes = append(prefixes, prefix)
	return spec{prefix, limit}
}

// Record is a record as it was read. If it was absent or had expired, only its key is set. The
// changes that its methods return apply only if the stored record has not been modified since.
type Record[T any] struct {
	Header

	Value T
}

// Header is the part of a [Record] that does not depend on its type.
type Header struct {
	Key      string    // unique within the type and the application, even among different owners
	Revision entity.ID // changes with every write; zero if the record does not exist
	// Owner, if not zero, is the entity with which the record is deleted. In an application, it must
	// be a user. In the registry, it must be an administrator, an organization or an application.
	Owner entity.ID
	// OwnerSeq, if not zero, is the sequence number that the owner must have when the record is
	// stored. It distinguishes a user from a later user with the same UUID.
	OwnerSeq entity.Seq
	Expires  int64  // time from which the record counts as absent, in Unix milliseconds; 0 means never
	Sealed   []byte // optional encrypted secret; see [Header.Seal]

	spec        spec
	encoded     []byte    // value when the record was read
	storedOwner entity.ID // owner when the record was read
	sealedFor   entity.ID // owner for which Sealed was encrypted
}

// never is the stored expiry of a permanent record without an owner, because the state machine
// requires an owner or an expiry.
const never = math.MaxInt64

// Absent returns the record with the given key without reading it. Its changes apply only if the
// record does not exist.
func (t Type[T]) Absent(key string) Record[T] {
	return Record[T]{Header: Header{Key: key, spec: t.spec}}
}

// Read reads a record from a view. A missing record is not an error; see [Header.Exists].
func (t Type[T]) Read(v *storage.View, app entity.AppID, key string) (r Record[T], err error) {
	r.Header, err = t.spec.read(v, app, key, &r.Value)
	return r, err
}

func (s spec) read(v *storage.View, app entity.AppID, key string, value any) (Header, error) {
	stored, _, err := tables.Records.In(app).Get(v, s.prefix+key)
	h := s.header(key, &stored)
	if err == nil {
		err = h.decode(value)
	}
	return h, err
}

// header returns the header of a stored record, which is the zero value if it does not exist.
func (s spec) header(key string, stored *entity.NamedRecord) Header {
	h := Header{Key: key, spec: s}
	if stored.Expired(time.Now().UnixMilli()) {
		return h
	}
	h.Revision = stored.Revision
	h.Sealed = stored.Sealed
	h.encoded = stored.Value
	h.Owner = stored.Owner
	h.storedOwner = stored.Owner
	h.sealedFor = stored.Owner
	if stored.Expires != never {
		h.Expires = stored.Expires
	}
	return h
}

func (h *Header) decode(value any) error {
	if len(h.encoded) == 0 {
		return nil
	}
	if err := json.Unmarshal(h.encoded, value); err != nil {
		return fault.Wrap(err, fault.Corrupt, "decode record %s", h.name())
	}
	return nil
}

func (h *Header) name() string { return h.spec.prefix + h.Key }

// Exists reports whether the record existed when it was read.
func (h *Header) Exists() bool { return !h.Revision.IsZero() }

// Put returns the change that stores the record. Only [Type.Update] can create a record of a type
// that has a limit, or change its owner.
func (r *Record[T]) Put() (command.RecordChange, error) {
	if r.needsCount() {
		return command.RecordChange{}, fmt.Errorf("record %s must be stored with Update, which enforces its limit", r.name())
	}
	return r.put(&r.Value)
}

// needsCount reports whether storing the record could exceed the limit of its type.
func (h *Header) needsCount() bool {
	return h.spec.limit != Unlimited && (!h.Exists() || h.Owner != h.storedOwner)
}

func (h *Header) put(value any) (change command.RecordChange, err error) {
	if len(h.Sealed) > 0 && h.sealedFor != h.Owner {
		return change, fmt.Errorf("secret of record %s was sealed for another owner", h.name())
	}
	next := &entity.NamedRecord{Owner: h.Owner, Revision: entity.NewID(), Expires: h.Expires, Sealed: h.Sealed}
	if h.Owner.IsZero() && h.Expires == 0 {
		next.Expires = never
	}
	if _, empty := value.(*Empty); !empty {
		if next.Value, err = json.Marshal(value); err != nil {
			return change, fmt.Errorf("encode record %s: %w", h.name(), err)
		}
	}
	return command.RecordChange{Name: h.name(), Expect: h.Revision, Record: next, OwnerSeq: h.OwnerSeq}, nil
}

// Remove returns the change that deletes the record.
func (h *Header) Remove() command.RecordChange {
	return command.RecordChange{Name: h.name(), Expect: h.Revision}
}

// Unchanged returns the change that only checks that the record has not been modified.
func (h *Header) Unchanged() command.RecordChange {
	return command.RecordChange{Name: h.name(), Expect: h.Revision, CheckOnly: true}
}

// Change returns the operation that applies all of the changes or none. It is rejected with
// Conflict if one of the records has been modified; see [Retry].
func Change(changes ...command.RecordChange) command.ChangeRecords {
	return command.ChangeRecords{Changes: changes}
}

// Sealer encrypts and decrypts secrets with the cluster's keys. The directory implements it.
type Sealer interface {
	Seal(owner entity.ID, kind byte, secret []byte) ([]byte, error)
	Open(owner entity.ID, kind byte, sealed []byte) ([]byte, error)
}

// Seal encrypts a secret into h.Sealed. Set h.Owner first, because the result is bound to it. After
// a key rotation, a background task encrypts the stored secret again, which changes the revision.
func (h *Header) Seal(s Sealer, secret []byte) (err error) {
	h.sealedFor = h.Owner
	h.Sealed, err = s.Seal(h.Owner, entity.RecordSealKind, secret)
	return err
}

// Open returns the decrypted secret, or nil if the record has none.
func (h *Header) Open(s Sealer) ([]byte, error) {
	return s.Open(h.sealedFor, entity.RecordSealKind, h.Sealed)
}
