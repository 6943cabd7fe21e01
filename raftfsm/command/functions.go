package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Deploy replaces an application's functions, or deletes them if Code is empty. Outcome.Handled is
// the new bundle's number. A function whose schedule is unchanged keeps its queued cron call. The
// command is rejected with Conflict if a new schedule would repeat a time that has already run.
type Deploy struct {
	Manifest        entity.Manifest
	Code, SourceMap []byte
	// FirstDue has one element for each function in the manifest: the next time of its schedule, in
	// Unix milliseconds, or 0 if it has none.
	FirstDue []int64
}

func (Deploy) kind() Kind { return KindDeploy }

func (o Deploy) fields(c *codec) Op {
	o.Manifest.Fields(&c.Codec)
	c.Bytes(&o.Code, &o.SourceMap)
	for i := range record.List(&c.Codec, &o.FirstDue, 1) {
		c.Varint(&o.FirstDue[i])
	}
	return o
}

// NewCall is a call to be queued.
type NewCall struct {
	ID       entity.ID
	Function string // name of a mutation or an action; empty for an email
	Args     []byte // JSON arguments, or the email
	Due      int64  // in Unix milliseconds; a time in the past means now
}

func (c *codec) newCalls(list *[]NewCall) {
	for i := range record.List(&c.Codec, list, 19) {
		call := &(*list)[i]
		c.Fixed(call.ID[:])
		c.Text(&call.Function)
		c.Bytes(&call.Args)
		c.Varint(&call.Due)
	}
}

// CallRef identifies one attempt of a call.
type CallRef struct {
	ID       entity.ID
	Revision uint64
	// NextCron is the next time of the call's schedule, in Unix milliseconds. It is required when a
	// queued cron call ends, and must be later than that call's cron time.
	NextCron int64
}

func (r *CallRef) fields(c *codec) {
	c.Fixed(r.ID[:])
	c.Uvarint(&r.Revision)
	c.Varint(&r.NextCron)
}

// QueueCalls atomically queues up to [MaxBatch] calls outside a transaction. It is rejected with
// TooManyRequests if the queue is half full or, if Background is set, completely full.
type QueueCalls struct {
	Calls      []NewCall
	Cause      entity.Cause
	Background bool // whether the calling action is itself a queued call
}

func (QueueCalls) kind() Kind { return KindQueueCalls }

func (o QueueCalls) fields(c *codec) Op {
	c.newCalls(&o.Calls)
	o.Cause.Fields(&c.Codec)
	c.Bool(&o.Background)
	return o
}

// CallChange selects the effect of a [ChangeCall].
type CallChange byte

// Values of [CallChange].
const (
	FinishCall   CallChange = 1 + iota // Remove a queued call that has run.
	BackOffCall                        // Count a failed attempt, and run the call again at Due.
	FailCall                           // Count a failed attempt, and mark the call as failed.
	PostponeCall                       // Run the call at Due without counting an attempt.
	RetryCall                          // Run a retrying or failed call now. A failed call restarts its attempts.
	DeleteCall                         // Remove a call in any state.
)

// ChangeCall changes the state of a call. Finishing, failing or deleting a queued cron call queues
// the next one. The command is rejected with EntityNotFound if the call does not exist, and with
// Conflict if its revision differs or its state does not allow the change.
type ChangeCall struct {
	Call   CallRef
	Change CallChange
	Due    int64  // in Unix milliseconds
	Error  string // truncated to entity.MaxCallError bytes
}

func (ChangeCall) kind() Kind { return KindChangeCall }

func (o ChangeCall) fields(c *codec) Op {
	o.Call.fields(c)
	c.Byte((*byte)(&o.Change))
	c.Varint(&o.Due)
	c.Text(&o.Error)
	return o
}

// SetSecret stores a function secret, or deletes it if Sealed is empty. Deleting a missing secret
// is rejected with EntityNotFound. If Expect is not empty, the command is rejected with Conflict
// unless the stored value equals Expect.
type SetSecret struct {
	Name           string // letters, digits and underscores
	Sealed, Expect []byte
}

func (SetSecret) kind() Kind { return KindSetSecret }

func (o SetSecret) fields(c *codec) Op {
	c.Text(&o.Name)
	c.Bytes(&o.Sealed, &o.Expect)
	return o
}
