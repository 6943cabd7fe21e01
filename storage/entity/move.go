package entity

import "github.com/trellisdb/trellis/storage/record"

// ResidenceState is the state of a partition's copy of an application.
type ResidenceState byte

// Residence states. The values are stored.
const (
	ResidenceActive   ResidenceState = iota // The partition serves the application.
	ResidenceIncoming                       // The partition is receiving a copy, which may be incomplete.
	ResidenceFenced                         // The copy is complete, but is neither read nor changed.
	ResidenceGone                           // The copy has been deleted.
)

// Residence describes a partition's copy of an application that has been part of a move. The zero
// value describes an application that has never moved. See
// docs/design/cluster.md#moving-an-application.
type Residence struct {
	State ResidenceState
	// Attempt is the [Move.Attempt] number of the latest attempt that has changed this record.
	Attempt uint32
	// Activated is the number of the attempt that moved the application to this partition, or 0 if no
	// move has done so.
	Activated uint32
	// Offset converts the partition's log indexes to application indexes, which identify positions in
	// change journals and keep increasing across moves. The addition wraps around.
	Offset   uint64
	Index    uint64 // log index of the last change of State
	Sequence uint64 // number of chunks that an incoming copy has received
}

// Fields implements [record.Record].
func (r *Residence) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&r.State))
	c.Check(r.State <= ResidenceGone)
	c.Uvarint32(&r.Attempt, &r.Activated)
	c.Uvarint(&r.Offset, &r.Index, &r.Sequence)
}

// IsActive reports whether the partition accepts the application's commands.
func (r Residence) IsActive() bool { return r.State == ResidenceActive }

// MoveState is the state of a [Move].
type MoveState byte

// Move states. The values are stored.
const (
	MoveCopying MoveState = iota // The source serves the application.
	MoveMoved                    // The route names the target, and the source keeps a fenced copy.
	MoveDone                     // The source may delete its copy.
	MoveAborted                  // The application stays in the source.
)

// String returns the name of the state in the REST API.
func (s MoveState) String() string { return [...]string{"copying", "moved", "done", "aborted"}[s] }

// Move is the system partition's record of a request to move an application.
//
// The leader of the source partition copies the application while the source still serves it. It
// then fences the source's copy, which stops reads and writes, and sends the remaining changes.
// Finally, the system partition switches the application's route to the target. If the copying is
// interrupted, for example by a new leader, it starts again as a new attempt.
type Move struct {
	ID       uint32
	App      AppID
	From, To Partition
	State    MoveState
	// Attempt identifies the latest attempt, and is 0 before the first. It is not a count: the
	// numbers increase across all moves of a cluster.
	Attempt uint32
	// Attempts counts the attempts that this move has started.
	Attempts uint32
	// Previous identifies the attempt of an earlier move that brought the application to the source
	// (see [Residence.Activated]), or is 0. Reverting this move restores that number in the route.
	Previous uint32
	// Sequence is the number of chunks in the complete copy. It is 0 until the route is switched.
	Sequence uint64
	// Index is the application index (see [Residence.Offset]) at which the source's copy was fenced,
	// and from which the target continues. It is 0 until the route is switched.
	Index   uint64
	Bytes   uint64 // uncompressed size of the keys and values that the latest attempt has sent
	Percent uint32 // estimated share of the data that the latest attempt has sent
	Started int64  // time of the request, in milliseconds since the Unix epoch
	Changed int64  // time of the last change of State, in the same unit
	Error   string // reason why the move was aborted or is waiting
}

// Fields implements [record.Record].
func (m *Move) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint32(&m.ID, (*uint32)(&m.App), (*uint32)(&m.From), (*uint32)(&m.To))
	c.Byte((*byte)(&m.State))
	c.Check(m.State <= MoveAborted)
	c.Uvarint32(&m.Attempt, &m.Attempts, &m.Previous, &m.Percent)
	c.Uvarint(&m.Sequence, &m.Index, &m.Bytes)
	c.Varint(&m.Started, &m.Changed)
	c.Text(&m.Error)
}

// IsFinished reports whether the move is done or aborted.
func (m *Move) IsFinished() bool { return m.State >= MoveDone }

// Activation describes the end of a move as the target partition has recorded it. Its fields are
// those of the [Move]. Sequence and Index are 0 if a later move has fenced the copy.
type Activation struct {
	App      AppID     `json:"app"`
	To       Partition `json:"to"`
	Attempt  uint32    `json:"attempt"`
	Sequence uint64    `json:"sequence"`
	Index    uint64    `json:"index"`
}
