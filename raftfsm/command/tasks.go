package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// NewTask describes a task to be created for the command's application.
type NewTask struct {
	ID        entity.ID
	Kind      string
	Priority  entity.Priority // An out-of-range priority is clamped to the nearest valid value.
	NotBefore int64           // earliest start time, in milliseconds since the epoch
	Total     uint64
	Body      []byte
}

func (t *NewTask) fields(c *codec) {
	c.Fixed(t.ID[:])
	c.Text(&t.Kind)
	c.Byte((*byte)(&t.Priority))
	c.Varint(&t.NotBefore)
	c.Uvarint(&t.Total)
	c.Bytes(&t.Body)
}

// PutTask creates a task. It has no effect if the partition already has a task with the same ID. It
// is rejected with IllegalArgument if the task is invalid.
type PutTask struct{ Task NewTask }

func (PutTask) kind() Kind { return KindPutTask }

func (o PutTask) fields(c *codec) Op {
	o.Task.fields(c)
	return o
}

// StepTask completes one step of a task. It atomically applies the operation in Effect and stores
// the task's new state.
//
// It is rejected with Conflict if the task has failed permanently or if its revision differs. A
// different revision means that the step has already been applied or that the task has changed. It
// is rejected with EntityNotFound if the task has finished or was canceled. It can also be rejected
// with IllegalArgument or with any error from Effect.
type StepTask struct {
	ID       entity.ID
	Revision uint64
	// Effect, if not nil, is applied to the task's application. It must satisfy [Kind.MayBeEffect];
	// otherwise the log entry cannot be decoded.
	Effect    Op
	Validated *Validated // validation results for Effect, or nil
	Finish    bool       // whether the task is complete and should be removed
	// The following fields are the task's new state. They are ignored if Finish is set.
	NotBefore   int64
	Done, Total uint64
	Body        []byte
}

func (StepTask) kind() Kind { return KindStepTask }

func (o StepTask) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	c.Uvarint(&o.Revision)
	c.Bool(&o.Finish)
	c.Varint(&o.NotBefore)
	c.Uvarint(&o.Done, &o.Total)
	c.Bytes(&o.Body)
	kind := o.Validated.wireKind(o.Effect)
	c.Byte((*byte)(&kind))
	if kind != 0 {
		c.validatedOp(&o.Validated, &o.Effect, kind, Kind.MayBeEffect)
	}
	return o
}

// FailTask records that a task step has failed. The next attempt is due at NotBefore or, if Dead is
// set, only after a [RetryTask]. It is rejected with EntityNotFound if the task does not exist, and
// with Conflict if the task's revision differs.
type FailTask struct {
	ID        entity.ID
	Revision  uint64
	Error     string // error message, truncated to entity.MaxTaskError bytes
	NotBefore int64
	Dead      bool
}

func (FailTask) kind() Kind { return KindFailTask }

func (o FailTask) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	c.Uvarint(&o.Revision)
	c.Text(&o.Error)
	c.Varint(&o.NotBefore)
	c.Bool(&o.Dead)
	return o
}

// CancelTask removes a task regardless of its state. It is rejected with EntityNotFound if the task
// does not exist.
//
// Canceling an [entity.TaskCalls] task is rejected with Conflict while the task is needed.
type CancelTask struct{ ID entity.ID }

func (CancelTask) kind() Kind { return KindCancelTask }

func (o CancelTask) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	return o
}

// RetryTask schedules a failed task to run immediately and resets its attempt count. It is rejected
// with EntityNotFound if the task does not exist, and with Conflict if its last step did not fail.
type RetryTask struct{ ID entity.ID }

func (RetryTask) kind() Kind { return KindRetryTask }

func (o RetryTask) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	return o
}

// ReplaceTaskBody replaces the body of a task in any state, and keeps its schedule and failures. It
// is rejected with EntityNotFound if the task does not exist, with Conflict if the task's revision
// differs, and with IllegalArgument if the body is too large.
type ReplaceTaskBody struct {
	ID       entity.ID
	Revision uint64
	Body     []byte
}

func (ReplaceTaskBody) kind() Kind { return KindReplaceTaskBody }

func (o ReplaceTaskBody) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	c.Uvarint(&o.Revision)
	c.Bytes(&o.Body)
	return o
}

// PurgeApplication removes all data of the command's application from the partition, in time that
// does not depend on the amount of data. Later commands for the application are rejected with
// NotFound.
type PurgeApplication struct{}

func (PurgeApplication) kind() Kind { return KindPurgeApplication }

func (o PurgeApplication) fields(c *codec) Op {
	return o
}

// ForgetApplication removes a deleted application's record, client secret and route. The name
// becomes available again, but the application number is never reused. It has no effect if the
// application is not deleted.
type ForgetApplication struct{ Application entity.ID }

func (ForgetApplication) kind() Kind { return KindForgetApplication }

func (o ForgetApplication) fields(c *codec) Op {
	c.Fixed(o.Application[:])
	return o
}

// ExpireTokens removes the listed tokens whose expiration time is earlier than the cutoff in
// Before.
type ExpireTokens struct {
	Before int64 // cutoff in milliseconds since the epoch
	Tokens []TokenRef
}

func (ExpireTokens) kind() Kind { return KindExpireTokens }

func (o ExpireTokens) fields(c *codec) Op {
	c.Varint(&o.Before)
	for i := range record.List(&c.Codec, &o.Tokens, 1+32) {
		c.Uvarint32((*uint32)(&o.Tokens[i].App))
		c.Fixed(o.Tokens[i].Hash[:])
	}
	return o
}

// TokenRef identifies a token by its application and hash.
type TokenRef struct {
	App  entity.AppID
	Hash [32]byte
}

// ClearOrphanedRoles returns the operation whose task deletes the roles of deleted groups.
func ClearOrphanedRoles(task entity.ID) PutTask {
	walk := entity.Walk{Collection: "roles", Next: 1, Until: ^entity.Seq(0), Generation: entity.WalkOrphans}
	return PutTask{Task: NewTask{ID: task, Kind: entity.TaskClear, Priority: entity.Normal, Body: entity.AppendWalk(nil, &walk)}}
}
