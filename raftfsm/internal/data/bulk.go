package data

import (
	"bytes"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/rowrules"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
)

// bulkWrite is a [command.UpdateEntities] or a [command.DeleteEntities] that is being applied.
type bulkWrite struct {
	tx         *Tx
	collection *catalog.Collection
	result     txn.Result
	bytesLeft  int // remaining size of the entities in result
	// missing is set when an entity lacks a schema result or a hook's verdict. The command is then
	// rejected, but continues in order to report all such entities together.
	missing error
}

func startBulkWrite(tx *Tx, collection string, unique []string, ids []entity.ID) (*bulkWrite, error) {
	if err := txn.CheckIDCount(ids); err != nil {
		return nil, err
	}
	c, err := tx.Finder.Open(collection, unique)
	if err != nil {
		return nil, err
	}
	return &bulkWrite{tx: tx, collection: c, result: txn.NewResult(len(ids)), bytesLeft: command.MaxManyBytes}, nil
}

// each calls apply for each of the entities that exists, and skips the others.
func (b *bulkWrite) each(ids []entity.ID, apply func(i int, e *entity.Entity) error) (err error) {
	b.result.Handled, err = b.tx.EachItem(len(ids), func(i int) error {
		e, found, err := b.tx.Finder.Find(b.collection, &command.Target{ID: ids[i]})
		if err != nil {
			return err
		}
		if !found {
			return skipItem(b.tx, &b.result, i, lookup.ErrNoSuchEntity(b.collection.Name))
		}
		return apply(i, &e)
	})
	if err != nil {
		return err
	}
	return b.missing
}

// fits reports whether the result can hold another entity of the given size.
func (b *bulkWrite) fits(size int) bool { return size <= b.bytesLeft || len(b.result.Entities) == 0 }

// handleError returns the result for [txn.Tx.EachItem] after the write of item i has failed.
func (b *bulkWrite) handleError(i int, err error) error {
	switch {
	case rowrules.IsDenial(err):
		return skipItem(b.tx, &b.result, i, err)
	case verdicts.IsUnhooked(err):
		return b.deferUnhooked()
	case verdicts.IsMissing(err):
		b.missing = err
		return nil
	}
	// The command keeps its earlier writes, and leaves the item for the next command. The effect of a
	// failed request then does not depend on how it is divided into commands.
	hasEarlierResults := len(b.result.Entities) > 0 || len(b.result.Errors) > 0 || b.missing != nil
	if b.tx.MayStop && hasEarlierResults && command.RejectionCause(err) != nil {
		return txn.ErrFull
	}
	return err
}

// deferUnhooked handles an item that lacks a verdict. If all earlier items had verdicts and some
// were written, the command keeps them and leaves this item for the next command.
func (b *bulkWrite) deferUnhooked() error {
	if b.missing == nil && len(b.result.Entities) > 0 && b.tx.MayStop {
		return txn.ErrFull
	}
	b.missing = verdicts.ErrUnhooked
	if b.tx.verdicts.IsFull() {
		return txn.ErrFull
	}
	return nil
}

// DeleteEntities applies a [command.DeleteEntities]. It skips entities that do not exist, that the
// caller may not delete, or that a reference restricts.
func DeleteEntities(tx *Tx, op *command.DeleteEntities) (txn.Result, error) {
	b, err := startBulkWrite(tx, op.Collection, nil, op.IDs)
	if err != nil {
		return txn.Result{}, err
	}
	err = tx.Writer.DeleteMany(tx.policy, func(deleter *write.Deleter) error {
		return b.each(op.IDs, func(i int, e *entity.Entity) error { return b.delete(deleter, i, e) })
	})
	return b.result, err
}

func (b *bulkWrite) delete(deleter *write.Deleter, i int, e *entity.Entity) error {
	if !b.fits(len(e.JSON)) { // An entity that the caller may not delete does not stop the command.
		if err := deleter.Authorize(b.collection, e); err != nil {
			return b.handleError(i, err)
		}
		return txn.ErrFull
	}
	e.JSON = bytes.Clone(e.JSON)
	err := deleter.Delete(b.collection, e)
	if !rowrules.IsDenial(err) {
		b.bytesLeft -= len(e.JSON)
	}
	if constraints.IsRestricted(err) {
		return skipItem(b.tx, &b.result, i, err)
	}
	if err != nil {
		return b.handleError(i, err)
	}
	addCopy(b.tx, &b.result, b.collection, *e)
	return nil
}

// UpdateEntities applies a [command.UpdateEntities]. It skips entities that do not exist, or that
// the caller may not update.
func UpdateEntities(tx *Tx, op *command.UpdateEntities) (txn.Result, error) {
	b, err := startBulkWrite(tx, op.Rules.Collection, op.Rules.Unique, op.IDs)
	if err != nil {
		return txn.Result{}, err
	}
	seen := make(map[entity.ID]bool)
	err = b.each(op.IDs, func(i int, old *entity.Entity) error {
		if seen[old.ID] {
			return nil
		}
		seen[old.ID] = true
		d, err := tx.Writer.PrepareUpdate(tx.policy, b.collection, &op.Rules, old, op.Patch)
		if err != nil {
			return b.handleError(i, err)
		}
		if !b.fits(d.Size()) {
			return txn.ErrFull
		}
		b.bytesLeft -= d.Size()
		return commitTo(tx, &b.result, b.collection, d)
	})
	return b.result, err
}

// skipItem records the rejection of item i in res and returns nil, so that the operation continues
// with the next item. If err is not a rejection, or if it means that the operation must stop,
// skipItem returns err unchanged.
func skipItem(tx *Tx, res *txn.Result, i int, err error) error {
	f := command.RejectionCause(err)
	// A full queue or a pause is not the item's fault, and the whole command can be retried.
	isTemporary := f == functions.ErrQueueFull.Fault || f == command.ErrPaused
	if f == nil || isTemporary {
		return err
	}
	if tx.StopsAt(i, err) || verdicts.IsUnhooked(err) {
		return err
	}
	res.Errors = append(res.Errors, command.ItemError{Index: i, Code: f.Code, Message: f.Message, Reason: f.Reason, Property: f.Property})
	return nil
}
