package data

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/raftfsm/readset"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

var errStaleRun = fault.Replicated(fault.Conflict, "the function's code, call or data changed while it ran")

func conflict(cause command.ConflictCause, read int) txn.Result {
	return txn.Result{Outcome: command.Outcome{Fault: errStaleRun, Conflict: &command.Conflict{Cause: cause, Read: read}}}
}

// Commit applies a [command.Commit].
func Commit(tx *Tx, op *command.Commit) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	if err := checkCommit(tx, op); err != nil {
		return txn.Result{}, err
	}
	var queued *entity.Call
	if op.Completes != nil {
		call, found, err := tables.Calls.In(tx.App).Get(tx.Batch, op.Completes.ID)
		if err != nil {
			return txn.Result{}, err
		}
		if !found || call.Revision != op.Completes.Revision || call.State == entity.CallFailed {
			return conflict(command.ConflictCall, 0), nil
		}
		queued = &call
	}
	tx.RunForMutation(op.Cause, queued)
	d, err := tx.Bundle(tx.App)
	if err != nil {
		return txn.Result{}, err
	}
	if !d.Live || d.Number != op.Deployment {
		return conflict(command.ConflictDeployment, 0), nil
	}
	v := readValidator{tx: tx, index: op.Index, changes: command.MaxValidatedChanges, bytes: command.MaxValidatedBytes}
	for i := range op.Reads {
		cause, err := v.validate(&op.Reads[i])
		if err != nil {
			return txn.Result{}, err
		}
		if cause != 0 {
			paused, err := tx.pause.Request(op)
			if paused {
				cause = command.ConflictPaused
			}
			return conflict(cause, i), err
		}
	}
	tx.pause.NoteWrite()     // End the commit's own pause, even if it writes nothing.
	if op.Completes != nil { // Remove the call first, so that its successor fits into a full queue.
		if err := functions.EndCall(tx.Tx, queued, op.Completes.NextCron); err != nil {
			return txn.Result{}, err
		}
	}
	if err := functions.Enqueue(tx.Tx, op.Calls); err != nil {
		return txn.Result{}, err
	}
	res, err := runBatch(tx.withPolicy(write.Mutation), op.Ops, false)
	if len(res.Steps) == 0 {
		res.Steps = nil // A recorded outcome decodes an empty list as nil.
	}
	res.Function = &op.Result
	return res, err
}

// checkCommit rejects a Commit that exceeds a limit, and charges for recording its result.
func checkCommit(tx *Tx, op *command.Commit) error {
	queries := 0
	for i := range op.Reads {
		if kind := op.Reads[i].Kind; kind == command.ReadQuery || kind == command.ReadMatches || kind == command.ReadEdges {
			queries++
		}
	}
	size := len(op.Result.JSON) + len(op.Result.Reason) + len(op.Result.Message) + len(op.Result.Property)
	writes := len(op.Ops) + len(op.Calls)
	switch {
	case op.Progress != nil:
		return command.Reject(fault.IllegalArgument, "migrations must run in a deployment")
	case op.Index >= tx.AppIndex():
		return command.Reject(fault.IllegalArgument, "log index of the reads must be below %d (got %d)", tx.AppIndex(), op.Index)
	case len(op.Reads) > command.MaxReads || queries > command.MaxQueries:
		return command.Reject(fault.RequestTooLarge, "mutation must make at most %d reads and %d queries", command.MaxReads, command.MaxQueries)
	case writes > command.MaxBatch:
		return command.Reject(fault.RequestTooLarge, "mutation must make at most %d writes (got %d)", command.MaxBatch, writes)
	case size > command.MaxResult:
		return command.Reject(fault.RequestTooLarge, "result of a mutation must be at most %d bytes long (got %d)", command.MaxResult, size)
	case op.Result.Rejected && writes > 0:
		return command.Reject(fault.IllegalArgument, "rejected mutation must not write")
	}
	return tx.Charge(work.Of(size, txn.PriceWriteByte))
}

// readValidator validates the reads of one Commit. Its methods return 0 for a valid read.
type readValidator struct {
	tx             *Tx
	index          uint64
	changes, bytes int // remaining validation budget
}

func (v *readValidator) validate(r *command.Read) (command.ConflictCause, error) {
	if err := v.tx.Charge(txn.PricePeek); err != nil {
		return 0, err
	}
	if r.Kind == command.ReadEdges {
		return conflictUnless(v.sameEdges(r))
	}
	c, err := v.tx.Finder.Open(r.Collection, nil)
	switch {
	case err != nil:
		return 0, err
	case r.Kind == command.ReadEntity:
		return conflictUnless(v.sameEntity(c, r))
	case r.Kind == command.ReadSettings:
		return conflictUnless(v.sameSettings(c, r))
	case r.Kind == command.ReadCounter:
		last, _, err := constraints.Counters(c, r.Sequence).Get(v.tx.Batch, r.ID)
		return conflictUnless(uint64(last) == r.Count, err)
	}
	return v.validateQuery(c, r)
}

func conflictUnless(same bool, err error) (command.ConflictCause, error) {
	if same {
		return 0, err
	}
	return command.ConflictRead, err
}

func (v *readValidator) sameEntity(c *catalog.Collection, r *command.Read) (bool, error) {
	for _, alias := range r.Target.Aliases {
		if err := v.tx.Charge(txn.PriceGet + work.Of(len(alias.Value), txn.PriceUniqueByte)); err != nil {
			return false, err
		}
	}
	e, _, err := v.tx.Finder.Find(c, &r.Target)
	if f := command.RejectionCause(err); f != nil && f.Code == fault.ServiceResourceNotFound {
		return r.ID.IsZero(), nil // Names do not resolve in this collection.
	}
	return e.ID == r.ID && e.Rev == r.Rev, err
}

func (v *readValidator) sameSettings(c *catalog.Collection, r *command.Read) (same bool, err error) {
	s := c.Settings
	if !c.Live() {
		if s, err = storage.InitialSettings(v.tx.Batch, v.tx.App, c.Name); err != nil {
			return false, err
		}
	}
	sum, size := command.Fingerprint(s, nil)
	return sum == r.State, v.tx.Charge(work.Of(size, txn.PriceHashByte+txn.PriceWriteByte))
}

// sameEdges relies on edge numbers never being reused: if the newest edge is the same, no edge has
// been added, and if the count is also the same, none has been removed.
func (v *readValidator) sameEdges(r *command.Read) (bool, error) {
	if r.Direction != keys.Outbound && r.Direction != keys.Inbound {
		return false, command.Reject(fault.IllegalArgument, "invalid edge direction %d", r.Direction)
	}
	verb, known, err := storage.VerbID(v.tx.Batch, v.tx.App, r.Verb)
	if err != nil {
		return r.Count == 0, err
	}
	if !known {
		return r.Count == 0, nil
	}
	count, err := storage.EdgeCount(v.tx.Batch, v.tx.App, r.Source, r.Direction, verb)
	if err != nil {
		return count == r.Count, err
	}
	if count != r.Count {
		return false, nil
	}
	if count == 0 {
		return true, nil
	}
	var newest entity.Seq
	lower, upper := keys.EdgeRange(v.tx.Partition, v.tx.App, r.Direction, r.Source, verb)
	err = v.tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		_, _, _, newest, _, _ = keys.DecodeEdge(key)
		return false
	})
	return newest == r.Newest, err
}

// validateQuery checks that no entity has entered the result of a query. For a ReadQuery, entities
// that have left the result are detected by their own reads. For a ReadMatches, they are detected
// by their replaced versions.
func (v *readValidator) validateQuery(c *catalog.Collection, r *command.Read) (command.ConflictCause, error) {
	if !c.Live() {
		return conflictUnless(r.State == [16]byte{}, nil)
	}
	allVersions := r.Kind == command.ReadMatches
	unchanged := c.Next == r.Next && (!allVersions || c.Count == r.Count) // A delete does not advance Next.
	sum, size := readset.QueryState(&c.Settings, c.Older)
	sameState := sum == r.State
	if err := v.tx.Charge(work.Of(size, txn.PriceHashByte+txn.PriceWriteByte)); err != nil {
		return conflictUnless(sameState, err)
	}
	if !sameState {
		return command.ConflictRead, nil
	}
	if unchanged {
		return 0, nil
	}
	if len(r.Condition) > command.MaxCondition {
		return 0, command.Reject(fault.IllegalArgument, "condition of a read must be at most %d bytes long", command.MaxCondition)
	}
	if err := v.tx.Charge(work.Of(len(r.Condition), txn.PriceRuleByte)); err != nil {
		return 0, err
	}
	condition, err := rule.DecodeCondition(r.Condition)
	if err != nil {
		return 0, command.Reject(fault.IllegalArgument, "condition of a read is malformed")
	}
	var replaced *rule.Rule
	if allVersions {
		replaced = condition
	}
	seqs, cause, err := v.changed(c, replaced)
	if err != nil || cause != 0 {
		return cause, err
	}
	for _, seq := range seqs {
		e, found, err := v.tx.Finder.EntityAt(c.ID, seq)
		if err != nil {
			return 0, err
		}
		v.bytes -= len(e.JSON)
		if v.bytes < 0 {
			return command.ConflictBudget, nil
		}
		if !found {
			continue
		}
		if cause, err := v.conflictIfMatches(condition, &e); err != nil || cause != 0 {
			return cause, err
		}
	}
	return 0, nil
}

func (v *readValidator) conflictIfMatches(condition *rule.Rule, e *entity.Entity) (command.ConflictCause, error) {
	matches, err := condition.MatchesMetered(v.tx.Meter, &rule.Caller{}, e, rule.Stored)
	switch {
	case err != nil && v.tx.Budget.ReachedThrottle():
		return 0, txn.ErrOverBudget // The command is throttled and will be retried.
	case txn.IsOverBudget(txn.OverBudget(err)):
		return command.ConflictBudget, nil
	case matches || fault.Is(err, fault.Corrupt): // An entity with malformed JSON might match.
		return command.ConflictRead, nil
	}
	return 0, err
}

// changed returns the entities that have changed since the run's view, according to the journal.
// If replaced is not nil, a replaced version that matches it is a conflict.
func (v *readValidator) changed(c *catalog.Collection, replaced *rule.Rule) (seqs []entity.Seq, cause command.ConflictCause, err error) {
	head, known, err := tables.Journals.Of(v.tx.App).Get(v.tx.Batch, c.ID)
	if err != nil {
		return nil, command.ConflictJournal, err
	}
	if !known || head.Floor > v.index {
		return nil, command.ConflictJournal, nil
	}
	_, upper := keys.ChangeRange(c.Partition, v.tx.App, c.ID)
	scanned := v.tx.Batch.Scan(keys.AppendChange(nil, c.Partition, v.tx.App, c.ID, keys.Change{Index: v.index + 1}), upper, func(_, value []byte) bool {
		v.changes--
		v.bytes -= len(value)
		if v.changes < 0 || v.bytes < 0 {
			cause = command.ConflictBudget
			return false
		}
		var change entity.JournalEntry
		change, err = entity.DecodeJournalEntry(value)
		seqs = append(seqs, change.Seq)
		if err == nil && replaced != nil && len(change.Former) > 0 {
			var former entity.Entity
			if former, err = entity.DecodeRecord(change.Former); err == nil {
				cause, err = v.conflictIfMatches(replaced, &former)
			}
		}
		return err == nil && cause == 0
	})
	slices.Sort(seqs)
	return slices.Compact(seqs), cause, cmp.Or(err, scanned)
}
