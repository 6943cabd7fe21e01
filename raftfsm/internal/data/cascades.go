package data

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Cascade applies a [command.Cascade].
func Cascade(tx *Tx, op *command.Cascade) (txn.Result, error) {
	for i := range op.Parts {
		if i > 0 && tx.Budget.IsSliceUsed() {
			break
		}
		if err := cascadePart(tx, &op.Parts[i], i == 0); err != nil {
			return txn.Result{}, err
		}
	}
	return txn.Result{}, nil
}

// cascadePart processes dependents of one deleted entity, or ends its cascade.
func cascadePart(tx *Tx, part *command.CascadePart, isFirst bool) error {
	queued, err := tables.Cascades.In(tx.App).Of(part.Collection).Has(tx.Batch, part.Deleted)
	if err != nil {
		return err
	}
	if !queued {
		return nil
	}
	if len(part.Seqs) == 0 {
		return dequeueCascade(tx, part)
	}
	c, err := tx.Finder.Open(part.Referrer.Collection, nil)
	if err != nil {
		return err
	}
	r := c.Model().Reference(part.Referrer.Number)
	if r == nil {
		return nil
	}
	tx.Ledger.WaiveDerived(func() {
		err = tx.Writer.DeleteMany(write.Cascade, func(deleter *write.Deleter) error {
			step := cascadeStep{tx: tx, deleter: deleter, part: part, collection: c, reference: r}
			return step.run(isFirst)
		})
	})
	return err
}

func dequeueCascade(tx *Tx, part *command.CascadePart) error {
	app, err := tx.Finder.AppModel()
	if err != nil {
		return err
	}
	app.Queued--
	putAppModel(tx, &app)
	tables.Cascades.In(tx.App).Of(part.Collection).Delete(tx.Batch, part.Deleted)
	return nil
}

// cascadeStep processes the dependents that refer to one deleted entity with one reference.
type cascadeStep struct {
	tx         *Tx
	deleter    *write.Deleter
	part       *command.CascadePart
	collection *catalog.Collection // that of the dependents
	reference  *model.Reference
}

// run processes dependents until the work limit is reached, and stores its position. isFirst
// reports whether the command has processed nothing yet.
func (s *cascadeStep) run(isFirst bool) error {
	tx := s.tx
	queue := tables.Cascades.In(tx.App).Of(s.part.Collection)
	// The read bypasses the meter, because released protocols fix the price of a cascade.
	queued, _, err := queue.Get(tx.Unmetered, s.part.Deleted)
	if err != nil {
		return err
	}
	tx.ContinueTriggerChain(queued.Depth)
	position := entity.CascadePosition{Referrer: s.part.Referrer, Depth: queued.Depth}
	for i, seq := range s.part.Seqs {
		var err error
		if isFirst && i == 0 {
			err = s.processFirst(seq)
		} else {
			err = s.processLater(seq)
		}
		if txn.IsOverBudget(err) {
			break
		}
		if err != nil {
			return err
		}
		position.Seq = seq
	}
	if position.Seq != 0 {
		queue.Put(tx.Batch, s.part.Deleted, position)
	}
	return nil
}

// processFirst processes the first dependent of the command, so that the task always makes
// progress. If an update is too expensive, the task fails.
func (s *cascadeStep) processFirst(seq entity.Seq) error {
	process := func() error { return s.process(seq) }
	if s.reference.OnDelete == entity.Cascade {
		return s.tx.Budget.With(work.FirstDependent, process)
	}
	err := s.tx.Budget.With(work.Rewrite, process)
	if txn.IsOverBudget(err) { // A retry with fewer dependents would not help.
		return command.Reject(fault.Conflict, "clearing a reference in collection %q exceeds the work limit; index fewer properties and retry the task", s.collection.Name)
	}
	return err
}

func (s *cascadeStep) processLater(seq entity.Seq) error {
	if s.tx.Budget.IsSliceUsed() {
		return txn.ErrOverBudget
	}
	return s.tx.Budget.With(work.LaterItem, func() error { return s.process(seq) })
}

// process deletes or clears one dependent, if it still refers to the deleted entity.
//
// An orphan is always deleted, because clearing its reference could grant access to it. A
// restricting dependent that is not an orphan has bypassed the checks of the deletion, for example
// in a restore. It keeps its reference, which the status of its collection reports as invalid.
func (s *cascadeStep) process(seq entity.Seq) error {
	tx := s.tx
	c := s.collection
	r := s.reference
	e, found, err := tx.Finder.EntityAt(c.ID, seq)
	if err != nil || !found {
		return err
	}
	targets, value, err := tx.constraints.StoredTargets(&e, r)
	if err != nil {
		return err
	}
	if !slices.Contains(targets, s.part.Deleted) {
		return nil
	}
	if r.OnDelete == entity.Cascade {
		return s.deleter.Delete(c, &e)
	}
	orphan, err := tx.Finder.IsOrphan(c, &e)
	if err != nil && !lookup.HasTooManyAncestors(err) {
		return err
	}
	if orphan {
		return s.deleter.Delete(c, &e)
	}
	if r.OnDelete == entity.Restrict {
		return nil
	}
	deleted, err := s.deletedTargets(targets)
	if err != nil {
		return err
	}
	c.DiscardProvisional()
	patch := model.With([]byte("{}"), r.Name, withoutTargets(value, deleted))
	return updateAsServer(tx, write.Cascade, c, nil, &e, patch)
}

// deletedTargets returns the targets to clear from a reference. They include all deleted entities
// whose cascades are pending, so that deleting many targets does not rewrite a list for each of
// them. The search for them ends with the slice, which leaves the rest of the budget for the write.
func (s *cascadeStep) deletedTargets(targets []entity.ID) (map[entity.ID]bool, error) {
	tx := s.tx
	deleted := map[entity.ID]bool{s.part.Deleted: true}
	if !tx.Has(protocol.SharedCascades) || len(targets) == 1 {
		return deleted, nil
	}
	queue := tables.Cascades.In(tx.App).Of(s.part.Collection)
	for _, id := range targets {
		if tx.Budget.IsSliceUsed() {
			break
		}
		queued, err := queue.Has(tx.Batch, id)
		if err != nil {
			return nil, err
		}
		if queued {
			deleted[id] = true
		}
	}
	return deleted, nil
}

// withoutTargets returns the value that clears targets from the value of a reference.
func withoutTargets(value []byte, targets map[entity.ID]bool) []byte {
	if jsontext.First(value) != '[' {
		return []byte("null")
	}
	var kept [][]byte
	for element := range jsontext.Elements(value) {
		if id, ok := index.Target(element); !ok || !targets[id] {
			kept = append(kept, element)
		}
	}
	return slices.Concat([]byte("["), bytes.Join(kept, []byte(",")), []byte("]"))
}

// checkNotHiddenOrphan rejects a command from which a pending cascade hides an entity. It accepts
// an entity that does not exist.
func checkNotHiddenOrphan(tx *Tx, collection string, id entity.ID) error {
	if !tx.HidesOrphans {
		return nil
	}
	target, found, err := tx.Finder.Resolve(&command.Ref{Collection: collection, Target: command.Target{ID: id}})
	if err != nil || !found {
		return err
	}
	hidden, err := tx.Finder.IsHiddenOrphan(target.Collection, &target.Entity)
	if err != nil {
		return err
	}
	if hidden {
		return lookup.ErrNoSuchEntity(collection)
	}
	return nil
}
