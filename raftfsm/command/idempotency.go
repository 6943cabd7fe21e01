package command

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Idempotent identifies the request with an idempotency key that a command belongs to. The command
// is rejected with KeyReused if an earlier request used the same key with a different Fingerprint.
// If the request modifies the entities that match a query, two concurrent attempts of the request
// may match different entities; the later attempt is then rejected with Overloaded.
//
// The outcome is kept in an [IdempotencyRecord]. The record remains until [ForgetAnswers] removes
// it, or until it is evicted because the application has too many records.
type Idempotent struct {
	Key         RequestID // idempotency key combined with the caller's identity
	Fingerprint RequestID // hash that identifies the request's contents
	// Selected is the encoded [Selection] for a request that updates or deletes the entities that
	// match a query. It is included in the request's first command so that retries operate on the
	// same entities.
	Selected []byte
}

// RecordNoOp records the result of a request that completed without a write. Its outcome is the
// error that the client received, or success if Code is empty.
//
// In a command with an [Idempotent] field, it marks the request's idempotency key as used. This
// prevents an earlier attempt that is still in flight from taking effect after the response has
// been sent.
type RecordNoOp struct {
	Code     fault.Code
	Message  string
	Property string
}

func (RecordNoOp) kind() Kind { return KindRecordNoOp }

func (o RecordNoOp) fields(c *codec) Op {
	c.Text((*string)(&o.Code), &o.Message)
	c.errorProperty(&o.Property, o.Code != "")
	return o
}

// Selection is the set of entities that matched the query of an update or delete request.
type Selection struct {
	Entities []Selected
	Cursor   string // cursor for the next page of query results
}

// Selected identifies one entity in a [Selection].
type Selected struct {
	Collection entity.CollectionID
	ID         entity.ID
}

// Fields encodes or decodes the selection, which the state machine treats as opaque bytes. The
// layout is:
//
//	version (1 byte) · count (uvarint) · count × (collection (uvarint) · ID (16)) · cursor
func (s *Selection) Fields(c *record.Codec) {
	c.Version(1)
	for i := range record.List(c, &s.Entities, 17) {
		c.Uvarint32((*uint32)(&s.Entities[i].Collection))
		c.Fixed(s.Entities[i].ID[:])
	}
	c.RestText(&s.Cursor)
}

// DecodeSelection decodes a selection. Empty input yields an empty selection. It returns a Corrupt
// error if b is malformed.
func DecodeSelection(b []byte) (s Selection, err error) {
	if len(b) == 0 {
		return s, nil
	}
	c := record.Reader(b)
	s.Fields(&c)
	if !c.Done() {
		return Selection{}, fault.New(fault.Corrupt, "recorded selection is malformed or has an unsupported version")
	}
	return s, nil
}

// IdempotencyShards is the number of shards for an application's idempotency records. All records
// of one caller are in the same shard.
const IdempotencyShards = 64

// ShardOf returns the shard that holds the records for an idempotency key. The shard depends only
// on the key's last byte, which is derived from the caller's identity, so all keys of one caller
// map to the same shard.
func ShardOf(key RequestID) byte { return key[len(key)-1] % IdempotencyShards }

// MaxForgotten is the maximum number of idempotency records that one [ForgetAnswers] operation
// removes.
const MaxForgotten = 2000

// ForgetAnswers removes up to [MaxForgotten] of an application's oldest idempotency records, and
// the expired generation of its [entity.Details].
//
// The type must not be renamed, because its name can appear in a replicated error message.
type ForgetAnswers struct {
	App    entity.AppID
	Before int64 // cutoff in milliseconds since the epoch; newer records are kept
}

func (ForgetAnswers) kind() Kind { return KindForgetAnswers }

func (o ForgetAnswers) fields(c *codec) Op {
	c.Uvarint32((*uint32)(&o.App))
	c.Varint(&o.Before)
	return o
}

// IdempotencyRecord is the stored outcome of one command of a request with an idempotency key.
type IdempotencyRecord struct {
	Number      uint64    // sequence number within the record's shard
	Fingerprint RequestID // hash that identifies the request's contents
	Command     RequestID // request ID of the command
	Record      Record
	// Selected lists the entities that the request's query matched. It is copied from
	// [Idempotent.Selected].
	Selected []byte
}

// Fields encodes or decodes the record. The layout is:
//
//	version (1 byte) · number (uvarint) · fingerprint (16) · command (16) · record · selection
func (a *IdempotencyRecord) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&a.Number)
	c.Fixed(a.Fingerprint[:], a.Command[:])
	a.Record.Fields(c)
	c.Rest(&a.Selected)
}

// DecodeIdempotencyRecord decodes a stored idempotency record. Entity JSON in the result aliases b.
// It returns a Corrupt error if b is malformed.
func DecodeIdempotencyRecord(b []byte) (a IdempotencyRecord, err error) {
	c := record.Reader(b)
	a.Fields(&c)
	if !c.Done() {
		return IdempotencyRecord{}, fault.New(fault.Corrupt, "idempotency record is malformed or has an unsupported version")
	}
	return a, nil
}
