package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxRecordChanges is the maximum number of named records that one operation can name.
const MaxRecordChanges = 256

// ChangeRecords changes named records atomically, with compare-and-swap. Outcome.Handled is the
// number of changes whose record existed.
//
// It is rejected with Conflict if a record does not have the expected revision, with
// ServiceResourceNotFound if an owner does not exist, and with IllegalArgument if a record is
// invalid or an owner would have more than [entity.MaxOwnedRecords] records.
type ChangeRecords struct {
	Changes []RecordChange
	// Invalidate makes all nodes discard the principals that they have cached for the application.
	Invalidate bool
}

// RecordChange is the change of one named record.
type RecordChange struct {
	Name   string
	Expect entity.ID           // current revision; zero if the record must be absent or expired
	Record *entity.NamedRecord // new record; nil deletes the record, unless CheckOnly is set
	// OwnerSeq, if not zero, is the sequence number that the new record's owner must have. It
	// distinguishes the owner from a later account with the same UUID.
	OwnerSeq  entity.Seq
	CheckOnly bool // whether to compare the revision without changing the record
}

func (o *RecordChange) fields(c *codec) {
	c.Text(&o.Name)
	c.Fixed(o.Expect[:])
	if r := record.Optional(&c.Codec, &o.Record); r != nil {
		r.Fields(&c.Codec)
	}
	c.Uvarint((*uint64)(&o.OwnerSeq))
	c.Bool(&o.CheckOnly)
}

func (ChangeRecords) kind() Kind { return KindChangeRecords }

func (o ChangeRecords) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Changes, len(entity.ID{})) {
		o.Changes[i].fields(c)
	}
	c.Bool(&o.Invalidate)
	c.Check(len(o.Changes) <= MaxRecordChanges)
	return o
}

// ExpireRecords deletes each listed record that had expired at the time Before,
// in Unix milliseconds.
type ExpireRecords struct {
	Before int64
	Names  []string
}

func (ExpireRecords) kind() Kind { return KindExpireRecords }

func (o ExpireRecords) fields(c *codec) Op {
	c.Varint(&o.Before)
	c.TextList(&o.Names)
	c.Check(len(o.Names) <= MaxRecordChanges)
	return o
}
