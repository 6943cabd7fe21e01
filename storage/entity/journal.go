package entity

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/record"
)

// Journal is the header of a collection's change journal, which stores the previous versions of
// changed entities. Only collections with subscribers have a journal.
type Journal struct {
	Floor uint64 // the journal records only changes made after this log index
	Until int64  // time after which the journal may be deleted, in Unix milliseconds
}

// Fields encodes or decodes the header: a version byte, Floor (uvarint) and Until (varint).
func (j *Journal) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&j.Floor)
	c.Varint(&j.Until)
}

// JournalEntry records one change to an entity in a collection's journal.
type JournalEntry struct {
	Time   int64  // time of the command, in Unix milliseconds
	Seq    Seq    // sequence number of the changed entity
	Former []byte // entity record before the change; empty if the change created the entity
}

// Fields encodes or decodes the entry: a version byte, Time (varint), Seq (uvarint) and Former (the
// remaining bytes).
func (r *JournalEntry) Fields(c *record.Codec) {
	c.Version(1)
	c.Varint(&r.Time)
	c.Uvarint((*uint64)(&r.Seq))
	c.Rest(&r.Former)
}

// DecodeJournalEntry decodes a stored journal entry. It returns a Corrupt error if b is malformed.
// The Former field aliases b.
func DecodeJournalEntry(b []byte) (r JournalEntry, err error) {
	c := record.Reader(b)
	r.Fields(&c)
	if !c.Done() {
		return JournalEntry{}, fault.New(fault.Corrupt, "malformed journal entry")
	}
	return r, nil
}
