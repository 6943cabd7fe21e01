package push

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// phase is the stage that a notification's task has reached.
type phase byte

const (
	phaseNew     phase = iota // sending of the notification has not started
	phaseResolve              // target devices are being resolved
	phaseSend                 // all target devices are resolved, and deliveries are being sent
	phaseEnd                  // all deliveries have finished, and their records have been removed
)

// progress is the state of a notification's task, stored as the task body.
type progress struct {
	notification entity.ID
	phase        phase
	number       entity.Seq // sequence number of the notification in its collection; 0 if not yet known
	waits        uint64     // number of consecutive checks that found unfinished deliveries; determines the polling backoff
	cursor       entity.Seq // last device scanned while aborting unfinished deliveries
	// rest holds data that depends on the phase. In phaseResolve, it is the position at which the
	// scan of target devices resumes. In phaseEnd, it is the reason why the notification failed.
	rest []byte
}

// Fields encodes or decodes the task body. The layout is:
//
//	notification ID (16 bytes)
//	version (1 byte, currently 1)
//	phase (1 byte)
//	number, waits, cursor (uvarints)
//	rest (remaining bytes)
//
// The body of a new task contains only the notification ID.
func (p *progress) Fields(c *record.Codec) {
	c.Fixed(p.notification[:])
	if c.Reading() && c.Done() {
		return
	}
	c.Version(1)
	c.Byte((*byte)(&p.phase))
	c.Check(p.phase <= phaseEnd)
	c.Uvarint((*uint64)(&p.number), &p.waits, (*uint64)(&p.cursor))
	c.Rest(&p.rest)
}

func (p *progress) append(dst []byte) []byte { return record.Append(dst, p) }

func decodeProgress(b []byte) (p progress, err error) {
	c := record.Reader(b)
	p.Fields(&c)
	if !c.Done() {
		return progress{}, fault.New(fault.Corrupt, "notification task body is malformed or has an unsupported version")
	}
	return p, nil
}
