package entity

import (
	"encoding/binary"
	"math"

	"github.com/trellisdb/trellis/storage/record"
)

// Limits on the call queue. Sizes are in bytes.
const (
	MaxCalls          = 1_000_000
	MaxCallBytes      = 1 << 30
	MaxFailedCalls    = 1000
	MaxCallArgs       = 64 << 10
	MaxCallError      = 1 << 10
	MaxTriggerDepth   = 8
	MaxTriggerVersion = DefaultEntityBytes // larger entity versions are stored without their JSON
)

// TaskCalls is the kind of the task that runs an application's queued calls.
const TaskCalls = "function-calls"

// CallsTask returns the ID of an application's [TaskCalls] task.
func CallsTask(app AppID) ID {
	return HashID([]byte(TaskCalls), binary.BigEndian.AppendUint32(nil, uint32(app)))
}

// TriggerCallID returns the ID of the call that the creation or deletion of a revision queues. A
// revision is created once and deleted at most once, so it identifies the change.
func TriggerCallID(app AppID, c CollectionID, rev Seq, deleted bool) ID {
	label := "trigger-write"
	if deleted {
		label = "trigger-delete"
	}
	return HashID([]byte(label), binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(app)<<32|uint64(c)), uint64(rev)))
}

// MigrationsCall is the function name of the call with which release 0.3 ran an application's
// migrations. An application has at most one such call, and no export can have this name.
const MigrationsCall = "_migrations"

// CallsChanged takes the place of a collection ID in the change notification that reports a newly
// queued or rescheduled call.
const CallsChanged CollectionID = math.MaxUint32

// CallState is the state of a call. A completed call is deleted.
type CallState byte

// Call states.
const (
	CallWaiting CallState = 1 + iota
	CallRetrying
	CallFailed
)

// CallKind specifies what a call runs.
type CallKind byte

// Call kinds.
const (
	CallFunction CallKind = 1 + iota
	CallEmail
	CallTrigger
)

// Cause identifies the caller on whose behalf a call was queued.
type Cause struct {
	User  ID // zero for guests, administrators and background work
	Admin bool
	Depth uint32 // number of triggers in the chain that led to the call, including the call itself
}

// Fields encodes or decodes the cause.
func (a *Cause) Fields(c *record.Codec) {
	c.Fixed(a.User[:])
	c.Bool(&a.Admin)
	c.Uvarint32(&a.Depth)
}

// Call is a queued or failed call.
type Call struct {
	ID       ID
	Kind     CallKind
	State    CallState
	Function string // empty for an email
	Args     []byte // JSON arguments, or the email
	// Former and Entity are the entity records (see [DecodeRecord]) that a trigger receives. Former is
	// empty for a create, and Entity for a delete. A record without JSON was truncated.
	Former, Entity []byte
	Cause          Cause
	Created        int64  // in Unix milliseconds
	Due            int64  // earliest time of the next attempt, in Unix milliseconds
	Attempts       uint32 // number of failed attempts
	// Revision increases with every change. Unlike Attempts it is never reset, so it identifies one
	// attempt.
	Revision  uint64
	LastError string
	Cron      string // schedule that queued the call; empty for other calls
	Failure   uint64 // position among the failed calls; set only in state CallFailed
}

// Fields encodes or decodes the call.
func (a *Call) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(a.ID[:])
	c.Byte((*byte)(&a.Kind), (*byte)(&a.State))
	c.Check(a.Kind >= CallFunction && a.Kind <= CallTrigger && a.State >= CallWaiting && a.State <= CallFailed)
	a.Cause.Fields(c)
	c.Varint(&a.Created)
	c.Unsigned(&a.Due)
	c.Uvarint32(&a.Attempts)
	c.Uvarint(&a.Revision, &a.Failure)
	c.Text(&a.Function, &a.Cron, &a.LastError)
	c.Bytes(&a.Args, &a.Former, &a.Entity)
}

// Size returns the number of bytes that the call counts toward [MaxCallBytes].
func (a *Call) Size() uint64 {
	const overhead = 128 // keys and fixed fields
	return uint64(overhead + len(a.Function) + len(a.Cron) + len(a.LastError) + len(a.Args) + len(a.Former) + len(a.Entity))
}

// CallPosition orders the calls of one state.
type CallPosition struct {
	Order uint64 // Call.Failure for a failed call, and otherwise Call.Due
	ID    ID
}

// Position returns the call's position among the calls in its state.
func (a *Call) Position() CallPosition {
	if a.State == CallFailed {
		return CallPosition{a.Failure, a.ID}
	}
	return CallPosition{uint64(a.Due), a.ID}
}

// CallQueue holds the totals of an application's call queue.
type CallQueue struct {
	Calls, Bytes uint64 // number and size of the waiting and retrying calls
	Failed       uint64 // number of failed calls
	Evicted      uint64 // Call.Failure of the most recently evicted call
	LastFailure  uint64 // most recently assigned Call.Failure
}

// Fields encodes or decodes the totals.
func (q *CallQueue) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&q.Calls, &q.Bytes, &q.Failed, &q.Evicted, &q.LastFailure)
}

// Schedule is the state of a function's cron schedule, which always has exactly one queued call.
type Schedule struct {
	Call     ID
	Time     int64 // cron time of the queued call, in Unix milliseconds
	Previous int64 // cron time of the last call that ended; 0 if there is none
}

// Fields encodes or decodes the schedule.
func (s *Schedule) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(s.Call[:])
	c.Varint(&s.Time, &s.Previous)
}
