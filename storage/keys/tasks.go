package keys

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
)

// Queued is the position of a task in its partition's task queue.
type Queued struct {
	State     entity.TaskState
	Priority  entity.Priority
	App       entity.AppID
	NotBefore int64
	ID        entity.ID
}

// QueuedOf returns the queue position of t.
func QueuedOf(t *entity.Task) Queued {
	return Queued{State: t.State, Priority: t.Priority, App: t.App, NotBefore: t.NotBefore, ID: t.ID}
}

// AppendQueued appends the key of a task queue entry, whose value is the task's kind. The key
// consists of the partition (4 bytes), entity.NoApp (4), 'q', state (1), priority (1), application
// (4), due time (8) and task ID (16).
//
// The application precedes the due time so that the scheduler can seek from one application to the
// next, regardless of how many tasks each one has.
func AppendQueued(dst []byte, p entity.Partition, q Queued) []byte {
	dst = append(appendApp(dst, p, entity.NoApp, metaQueue), byte(q.State), byte(q.Priority))
	dst = binary.BigEndian.AppendUint32(dst, uint32(q.App))
	dst = binary.BigEndian.AppendUint64(dst, uint64(q.NotBefore))
	return append(dst, q.ID[:]...)
}

// QueueRange returns the key range of the queue entries of all tasks in the given state.
func QueueRange(p entity.Partition, state entity.TaskState) (lower, upper []byte) {
	return rangeOf(append(appendApp(nil, p, entity.NoApp, metaQueue), byte(state)))
}

// QueuedRange returns the key range of an application's queue entries with the given state and
// priority.
func QueuedRange(p entity.Partition, state entity.TaskState, priority entity.Priority, app entity.AppID) (lower, upper []byte) {
	k := append(appendApp(nil, p, entity.NoApp, metaQueue), byte(state), byte(priority))
	return rangeOf(binary.BigEndian.AppendUint32(k, uint32(app)))
}

// DecodeQueued is the inverse of AppendQueued.
func DecodeQueued(k []byte) (Queued, bool) {
	if len(k) != 9+2+4+8+16 || k[8] != metaQueue || !isMeta(k) {
		return Queued{}, false
	}
	q := Queued{
		State: entity.TaskState(k[9]), Priority: entity.Priority(k[10]),
		App: entity.AppID(binary.BigEndian.Uint32(k[11:])), NotBefore: int64(binary.BigEndian.Uint64(k[15:])),
		ID: entity.ID(k[23:]),
	}
	return q, q.NotBefore >= 0
}

func isMeta(k []byte) bool { return k[4]|k[5]|k[6]|k[7] == 0 }
