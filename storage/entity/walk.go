package entity

import (
	"github.com/trellisdb/trellis/storage/record"
)

// Walk is the body of a [TaskReindex] or [TaskClear] task, which iterates over the entities of a
// collection, oldest first.
type Walk struct {
	Collection string
	Next       Seq // sequence number of the next entity to process
	Until      Seq // sequence number at which to stop (exclusive), so that entities created after the task are skipped
	// Time is a cutoff in Unix milliseconds, or 0 for no cutoff. A reindex task processes only
	// entities modified at or after it, and a clear task only entities modified before it. A
	// [TaskDropCollection] task has deleted the collection's uploads that expire before it.
	Time int64
	// Generation has a different meaning for each task kind. For [TaskReindex], it is the minimum
	// index plan generation that every entity must have when the task completes. For [TaskClear],
	// it is 0 or [WalkOrphans].
	Generation uint32
	// A [TaskClear] task repeats its walk, newest first, for the entities that references have
	// restricted. Next is then an exclusive upper bound. Previous is the number of entities that the
	// previous pass has found, or 0 in the first pass, and Found counts those of this pass.
	Previous, Found uint64
}

// IsRepeated reports whether the first pass has ended.
func (w *Walk) IsRepeated() bool { return w.Previous > 0 }

// WalkOrphans is a special value of [Walk.Generation] for a [TaskClear] task. Clearing the "groups"
// collection takes two phases: the task first deletes the groups and then the roles that belonged
// to them. This value indicates the second phase.
const WalkOrphans = 1

// Orphans reports whether a [TaskClear] task is in the phase that deletes the roles of deleted
// groups; see [WalkOrphans].
func (w *Walk) Orphans() bool { return w.Generation == WalkOrphans }

// Fields encodes or decodes the task body: a version byte; Next, Until and Generation as uvarints;
// Time (varint); in version 2, Previous and Found (uvarints); and Collection (the remaining bytes).
func (w *Walk) Fields(c *record.Codec) {
	version := byte(1)
	if w.IsRepeated() {
		version = 2
	}
	c.Byte(&version)
	c.Uvarint((*uint64)(&w.Next), (*uint64)(&w.Until))
	c.Uvarint32(&w.Generation)
	c.Varint(&w.Time)
	if version == 2 {
		c.Uvarint(&w.Previous, &w.Found)
	}
	c.Check(version == 1 || w.IsRepeated())
	c.RestText(&w.Collection)
}

// AppendWalk appends the encoding of w to dst.
func AppendWalk(dst []byte, w *Walk) []byte { return record.Append(dst, w) }

// DecodeWalk decodes a task body written by [AppendWalk]. It returns a Corrupt error if b is
// malformed.
func DecodeWalk(b []byte) (w Walk, err error) {
	r := record.Reader(b)
	w.Fields(&r)
	if !r.Done() {
		return Walk{}, errCorrupt("collection walk task body")
	}
	return w, nil
}
