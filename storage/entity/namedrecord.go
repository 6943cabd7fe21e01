package entity

import (
	"github.com/trellisdb/trellis/storage/record"
)

// Limits on named records.
const (
	MaxRecordName   = 255     // maximum length of a name, in bytes
	MaxRecordSize   = 8 << 10 // maximum combined size of Value and Sealed, in bytes
	MaxOwnedRecords = 128     // maximum number of records per owner
)

// RecordSealKind is the credential kind with which [NamedRecord.Sealed] is sealed. No credential
// is stored under this kind.
const RecordSealKind byte = 'h'

// NamedRecord is a small piece of a feature's state, such as a second factor or a certificate,
// that is stored under a name that is unique within its application.
type NamedRecord struct {
	// Owner is the entity with which the record is deleted. It is zero for an ownerless record, which
	// must expire.
	Owner    ID
	Revision ID     // changes with every write; never zero in a stored record
	Expires  int64  // time from which the record counts as absent, in Unix milliseconds; 0 means never
	Value    []byte // unencrypted contents
	Sealed   []byte // optional secret, sealed for Owner and [RecordSealKind]; follows key rotation
}

// Fields encodes or decodes the record.
func (r *NamedRecord) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(r.Owner[:], r.Revision[:])
	c.Varint(&r.Expires)
	c.Bytes(&r.Value, &r.Sealed)
}

// Expired reports whether the record has expired at the given time, in Unix milliseconds.
func (r *NamedRecord) Expired(now int64) bool { return r.Expires != 0 && now >= r.Expires }

// SecondFactorRecord returns the name of the sign-in record that exists while an account has a
// second factor.
func SecondFactorRecord(account ID) string { return SecondFactorRecordPrefix + account.String() }
