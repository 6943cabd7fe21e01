package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

const (
	// MaxAuditEvents is the maximum number of events that one [RecordAuditEvents] adds, and the
	// maximum number of expired events that it removes.
	MaxAuditEvents = 256
)

// RecordAuditEvents removes expired events from the audit log and then adds events, subject to the
// limits of their pools. It is never rejected, and does not change the registry's version.
type RecordAuditEvents struct {
	Events       []entity.AuditEvent
	ExpireBefore int64 // time before which events have expired, in Unix milliseconds
}

func (RecordAuditEvents) kind() Kind { return KindRecordAuditEvents }

func (o RecordAuditEvents) fields(c *codec) Op {
	for i := range record.List(&c.Codec, &o.Events, 2*len(entity.ID{})) {
		o.Events[i].Fields(&c.Codec)
	}
	c.Check(len(o.Events) <= MaxAuditEvents)
	c.Varint(&o.ExpireBefore)
	return o
}
