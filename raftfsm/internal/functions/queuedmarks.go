package functions

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	queuedPrefix   = "queued/"           // precedes the name of the function in the record's name
	queuedLifetime = 24 * 60 * 60 * 1000 // in milliseconds
)

// markQueued gives a new revision to the named record of a call's function. A deployment that has
// checked the queue requires the revision that it has seen, so it cannot strand a later call.
// [PriceCall] covers the write.
func markQueued(tx *txn.Tx, call *entity.Call) {
	if !tx.Has(protocol.QueuedCallMarks) {
		return
	}
	// A retrying call was in the queue before, and a deployment removes the calls of schedules.
	if call.State != entity.CallWaiting || call.Function == "" || call.Cron != "" {
		return
	}
	record := entity.NamedRecord{Revision: call.ID, Expires: tx.Time + queuedLifetime}
	// The log index distinguishes a failed call that is queued again.
	binary.BigEndian.PutUint64(record.Revision[:], tx.AppIndex())
	tables.Records.In(tx.App).Put(tx.Batch, queuedPrefix+call.Function, record)
}
