package storage

import (
	"bytes"
	"cmp"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// AppIndex returns the application index of a view: the applied log index plus the application's
// [entity.Residence.Offset]. Positions in change journals must be compared with it.
func AppIndex(v *View, app entity.AppID) (uint64, error) {
	applied, err := v.Applied()
	r, _, readErr := tables.Residences.Get(v, app)
	return applied + r.Offset, cmp.Or(err, readErr)
}

// KeySpan is the key range [Lower, Upper).
type KeySpan struct{ Lower, Upper []byte }

// Contains reports whether key is in the span.
func (s KeySpan) Contains(key []byte) bool {
	return bytes.Compare(key, s.Lower) >= 0 && bytes.Compare(key, s.Upper) < 0
}

// MovingSpans returns the sorted key ranges that move with an application. The record of a task is
// outside them, and moves with the task's queue entry.
func MovingSpans(p entity.Partition, app entity.AppID) (spans []KeySpan) {
	add := func(lower, upper []byte) { spans = append(spans, KeySpan{lower, upper}) }
	add(tables.Journals.Of(app).Range(p))
	for _, state := range []entity.TaskState{entity.TaskReady, entity.TaskDead} {
		for priority := entity.Urgent; priority <= entity.Idle; priority++ {
			add(keys.QueuedRange(p, state, priority, app))
		}
	}
	add(keys.AppRange(p, app))
	return spans
}

// EachChange calls visit for each range that the batch deletes, and with a nil upper bound for each
// key that it changes. size is the length of the key's new value. visit must not retain the keys.
func (b *Batch) EachChange(visit func(lower, upper []byte, size int)) {
	for _, r := range b.ranges {
		visit(r[0], r[1], 0)
	}
	for i := range b.ops {
		visit(b.keyOf(&b.ops[i]), nil, len(b.valueOf(&b.ops[i])))
	}
}
