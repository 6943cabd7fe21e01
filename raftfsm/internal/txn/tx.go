// Package txn provides the transaction in which the state machine applies one command. A [Tx]
// combines the command's header with a metered view of the partition, a work budget and a
// savepoint.
//
// A handler is a function that receives a Tx and an operation. It rejects the command by returning
// a [command.Rejection]. Any other error is treated as a storage failure and halts the node.
package txn

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/counters"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Tx is the transaction of the command that is being applied. A state machine uses the same Tx for
// all of its commands, so a handler must not retain it. It is not safe for concurrent use.
type Tx struct {
	// State outlives the command. All other fields are replaced by [Tx.Begin].
	*State

	App entity.AppID
	// By is the caller whose rights apply. It differs from the header while the server acts on its
	// own authority; see rowrules.Checker.AsServer.
	By      command.Caller
	Request command.RequestID
	Session [32]byte // see [command.Command.Session]
	Time    int64    // time at which the command was proposed, in milliseconds since the epoch
	// Protocol is the protocol version whose rules apply to the command.
	Protocol uint32
	// Unversioned reports that the header has no version; see [command.Command.IsSupported].
	Unversioned bool
	// FromUser reports that a user or guest has requested the command, even if no rules apply to it.
	FromUser bool
	// HidesOrphans is [command.Command.HideOrphans], but is false while the server acts on its own
	// authority.
	HidesOrphans bool
	// OwnCascades holds the entities whose cascades the command has queued, if HidesOrphans is set.
	OwnCascades map[entity.ID]bool

	MayStop bool // whether the current operation may stop before its last item
	Volume  Volume

	// CopyWork is the work that a command of protocol 13 has done on the copies of a build, which
	// Meter omits.
	CopyWork work.Units

	Calls CallContext

	// Unlinked lists the users for whom the command has ended links to devices, whose edges must be
	// removed after the command's operation.
	Unlinked []entity.ID

	IsTaskStep bool
	TaskUser   *entity.ID // [entity.Task.User] of the task whose step this is
}

// Volume counts the entity data that the operations of a [command.Batch] have read and written. The
// counts must be the same on every replica. They therefore cannot be taken from the storage write
// batch, whose contents depend on how each replica groups log entries.
type Volume struct {
	Entries int // number of index entries built for the old and new versions of the changed entities
	Written int // size of the entity records written, in bytes
	// Read is the size of the entities read, in bytes. An entity counts again each time a rule or
	// condition is evaluated on it.
	Read int
}

// CallContext holds the state of a command that affects the function calls that it queues.
type CallContext struct {
	Cause        entity.Cause
	Background   bool // whether the command belongs to a queued call, and may use the whole queue
	Admitted     bool // whether the queue has already accepted the command's calls
	ExceedsShare bool // whether the command's latest call has exceeded the user's share
	// Privileged reports whether the command has an administrator's quotas regardless of its Cause,
	// as a sign-in does. It is false for the commands of functions.
	Privileged bool
}

// New returns a Tx for the commands of partition p, whose [State.Apply] is the given function. It
// calls onLarge as described for [work.Terms.OnLarge].
func New(state *storage.State, p entity.Partition, apply func(command.Op) (Result, error), onLarge func()) *Tx {
	tx := new(Tx)
	batch := state.NewBatch(p)
	controller := new(work.Controller)
	meter := controller.Budget().Meter()
	ledger := usage.New(batch, meter)
	tx.State = &State{
		Partition:   p,
		Apply:       apply,
		Meter:       meter,
		Budget:      controller.Budget(),
		Batch:       &Batch{Batch: batch, meter: meter, ledger: ledger},
		Unmetered:   batch,
		Catalog:     catalog.New(state, batch, meter),
		Counters:    counters.New(p, batch, tx.CheckNotPurged, meter),
		Ledger:      ledger,
		Idempotency: dedup.NewIdempotencyStore(batch, tx.CheckNotPurged),
		controller:  controller,
		onLarge:     onLarge,
	}
	tx.Counters.Ledger = ledger
	tx.Catalog.OnName = ledger.ChargeName
	tx.Idempotency.Meter = meter
	return tx
}

// Has reports whether the rules of the command have a feature.
func (tx *Tx) Has(f protocol.Feature) bool { return f.In(tx.Protocol) }

// Begin starts the transaction of a decoded command.
func (tx *Tx) Begin(cmd *command.Command) {
	isTaskStep := cmd.Kind() == command.KindStepTask
	actor := cmd.Actor()
	*tx = Tx{
		State:       tx.State,
		App:         cmd.App,
		By:          cmd.By,
		Request:     cmd.Request,
		Session:     cmd.Session,
		Time:        cmd.Time,
		Protocol:    max(cmd.Protocol, protocol.Oldest),
		Unversioned: cmd.Protocol == 0,
		FromUser:    actor.Kind == command.ActorUser || actor.Kind == command.ActorGuest,
		MayStop:     command.MayStop(cmd.Op),
		IsTaskStep:  isTaskStep,
		Calls: CallContext{
			Cause:      entity.Cause{User: actor.User, Admin: actor.Kind == command.ActorAdmin && !isTaskStep},
			Privileged: !cmd.By.SubjectToRules && !isTaskStep,
		},
	}
	tx.HidesOrphans = cmd.HideOrphans && tx.Has(protocol.HiddenOrphans)
	terms := work.Terms{Amount: cmd.Budget, Ceiling: command.Ceiling(cmd.Budget), OnLarge: tx.onLarge}
	if !tx.Has(protocol.WorkCeiling) {
		terms.Ceiling = work.NoCeiling
	}
	tx.controller.Start(terms)
	tx.Catalog.StartCommand()
}

// RunForMutation attributes the rest of the command to the caller of a mutation, or to the queued
// call that the mutation completes. queued is nil if the mutation was called directly.
func (tx *Tx) RunForMutation(cause entity.Cause, queued *entity.Call) {
	tx.Calls.Privileged = false
	tx.Calls.Cause = cause
	tx.FromUser = !cause.Admin && queued == nil
	if queued != nil {
		tx.Calls.Cause = queued.Cause
		tx.Calls.Background = true
	}
}

// ceiling returns the share of each allowance that the command may fill. It depends on the cause
// rather than on tx.By, because mutations are exempt from rules regardless of their caller.
func (tx *Tx) ceiling() usage.Ceiling {
	switch {
	case tx.Calls.Cause.Admin || tx.Calls.Privileged:
		return usage.AdminCeiling
	case tx.Calls.Background || tx.IsTaskStep:
		return usage.BackgroundCeiling
	}
	return usage.UserCeiling
}

// ShareUser returns the user whose shares the command uses, or nil if it uses none. The zero ID
// represents guests, and the queued calls that neither a user nor an administrator has caused.
func (tx *Tx) ShareUser() *entity.ID {
	switch {
	case tx.ceiling() == usage.AdminCeiling:
		return nil
	case tx.IsTaskStep:
		return tx.TaskUser
	}
	return &tx.Calls.Cause.User
}

// Writer returns the application user on whose behalf the command writes, or zero if there is none.
// The data that the command creates counts against that user's quota.
func (tx *Tx) Writer() entity.ID {
	switch {
	case tx.By.SubjectToRules:
		return tx.By.User
	case !tx.Calls.Background && !tx.Calls.Privileged: // A function writes on behalf of its caller.
		return tx.Calls.Cause.User
	}
	return entity.ID{}
}

// ExceedsShare reports whether the command uses a share of a resource, and that share is exceeded.
func (tx *Tx) ExceedsShare(level usage.Level) bool {
	user := tx.ShareUser()
	return user != nil && tx.Ledger.ExceedsShare(level, *user, tx.ceiling())
}

// CheckQuotas rejects a command whose net effect exceeds a quota or an allowance. It must be called
// once, at the end of the command's savepoint.
func (tx *Tx) CheckQuotas() error {
	if tx.Ledger.Quota(tx.App) != 0 {
		tx.Catalog.MeasureSettings(tx.Ledger.ChargeSettings)
	}
	quotaErr := tx.Ledger.Check(tx.App)
	allowanceErr := tx.Ledger.CheckAllowances(tx.App, tx.ceiling(), tx.ShareUser())
	return cmp.Or(quotaErr, allowanceErr)
}

// Result is the outcome of an operation, with details that the proposer does not receive.
type Result struct {
	command.Outcome
	Where []entity.CollectionID // collection of each entity; stored in command.Record.Collections
	Sums  []string              // new values of the incremented properties; reported in command.Step.Added
	// Copied reports that a retry may be unable to read the entities from their collections, so
	// copies are recorded even without an idempotency key.
	Copied bool
}

// NewResult returns an empty result with capacity for n entities.
func NewResult(n int) (r Result) {
	r.Entities, r.Where = slices.Grow(r.Entities, n), slices.Grow(r.Where, n)
	return r
}

// ResultOf returns a result that contains one entity of collection c.
func ResultOf(c *catalog.Collection, e entity.Entity) (r Result) {
	r.Add(c, e)
	return r
}

// Add appends an entity of collection c to the result.
func (r *Result) Add(c *catalog.Collection, e entity.Entity) {
	r.Entities, r.Where = append(r.Entities, e), append(r.Where, c.ID)
}

// IsFinal reports whether the result should be recorded, so that a retry returns it instead of
// running the command again.
func (r *Result) IsFinal() bool {
	return len(r.Unvalidated) == 0 && len(r.Unhooked) == 0 && !r.Throttled && r.Conflict == nil && !r.IsPaused()
}

// ContinueTriggerChain gives the triggers of the command's later writes the depth of the deletion
// whose cascade the command continues.
func (tx *Tx) ContinueTriggerChain(depth uint32) { tx.Calls.Cause.Depth = depth }
