package data

import (
	"bytes"
	"cmp"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// DeleteEntities applies a [command.DeleteEntities].
func DeleteEntities(tx *Tx, op *command.DeleteEntities) (txn.Result, error) {
	if err := txn.CheckIDCount(op.IDs); err != nil {
		return txn.Result{}, err
	}
	c, err := Open(tx, op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	var connected []entity.End
	var unhooked error
	bytesLeft := command.MaxManyBytes
	res := txn.NewResult(len(op.IDs))
	res.Handled, err = tx.EachItem(len(op.IDs), func(i int) error {
		e, found, err := Find(tx, c, &command.Target{ID: op.IDs[i]})
		if err != nil || !found {
			return err
		}
		if err := checkDelete(tx, c, &e); err != nil {
			if isDeniedByRules(err) || tx.Protocol < 12 && command.RejectionCause(err) != nil && !txn.IsOverBudget(err) && len(res.Entities) > 0 {
				return nil
			}
			return deferRejection(tx, err, len(res.Entities) > 0 || unhooked != nil)
		}
		if bytesLeft -= len(e.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
			return txn.ErrFull
		}
		e.JSON = bytes.Clone(e.JSON)
		switch err := Remove(tx, c, &e); {
		case isRestricted(err):
			return nil
		case isUnhooked(err):
			return deferUnhooked(tx, len(res.Entities), &unhooked)
		case err != nil:
			return deferRejection(tx, err, len(res.Entities) > 0 || unhooked != nil)
		}
		if mayHaveEdges(c, &e) {
			connected = append(connected, entity.End{Collection: c.ID, Seq: e.Seq})
		}
		addCopy(tx, &res, c, e)
		return RemoveAccessData(tx, c, e.ID)
	})
	if err := cmp.Or(err, unhooked); err != nil {
		return txn.Result{}, err
	}
	if len(res.Entities) > 0 {
		touch(tx, c.Name)
	}
	return res, unlinkDeleted(tx, connected)
}

// deferRejection returns the result for [txn.Tx.EachItem] after an item of a bulk write has failed.
// From protocol 12, the command keeps its earlier writes, and leaves the item for the next command.
// The effect of a failed request then does not depend on how it is divided into commands.
func deferRejection(tx *Tx, err error, hasEarlierWrites bool) error {
	if tx.Protocol >= 12 && tx.MayStop && hasEarlierWrites && command.RejectionCause(err) != nil {
		return txn.ErrFull
	}
	return err
}

// UpdateEntities patches entities one at a time. It skips entities that do not exist or that
// row-level rules do not allow the caller to update. For other failures, see [deferRejection].
func UpdateEntities(tx *Tx, op *command.UpdateEntities) (txn.Result, error) {
	if err := txn.CheckIDCount(op.IDs); err != nil {
		return txn.Result{}, err
	}
	if tx.Protocol < 10 {
		return updateUnmetered(tx, op)
	}
	c, err := Open(tx, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return txn.Result{}, err
	}
	seen := make(map[entity.ID]bool)
	var unvalidated error
	bytesLeft := command.MaxManyBytes
	res := txn.NewResult(len(op.IDs))
	res.Handled, err = tx.EachItem(len(op.IDs), func(i int) error {
		old, found, err := Find(tx, c, &command.Target{ID: op.IDs[i]})
		if err != nil || !found || seen[old.ID] {
			return err
		}
		seen[old.ID] = true
		d := draftAt(tx, 0)
		switch err := revise(tx, d, c, &op.Rules, &old, op.Patch); {
		case isDeniedByRules(err):
			return nil
		case isUnhooked(err):
			return deferUnhooked(tx, len(res.Entities), &unvalidated)
		case isUnvalidated(err): // Continue, so that all entities that need schema validation are reported together.
			unvalidated = err
			return nil
		case err != nil:
			return deferRejection(tx, err, len(res.Entities) > 0 || unvalidated != nil)
		}
		if bytesLeft -= len(d.entity.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
			return txn.ErrFull
		}
		if err := replace(tx, c, &old, d); err != nil {
			return err
		}
		res.Add(c, d.entity)
		return nil
	})
	if len(res.Entities) > 0 {
		touch(tx, c.Name)
	}
	return res, cmp.Or(err, unvalidated)
}

// updateUnmetered applies an UpdateEntities operation as in protocol version 9, which has no work
// budgets. It first validates every update, and rejects the command if any is invalid. It then
// applies the updates one at a time. If an earlier update has made a later one invalid, it stops
// and leaves the remaining entities for a later command.
func updateUnmetered(tx *Tx, op *command.UpdateEntities) (txn.Result, error) {
	positions, handled, err := updatable(tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	res := txn.Result{Where: make([]entity.CollectionID, 0, len(positions))}
	res.Entities = make([]entity.Entity, 0, len(positions))
	res.Handled = handled
	for _, i := range positions {
		one, err := UpdateEntity(tx, &command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.IDs[i]}, Patch: op.Patch})
		if command.RejectionCause(err) != nil && len(res.Entities) > 0 {
			res.Handled = i
			break
		}
		if err != nil {
			return txn.Result{}, err
		}
		res.Entities = append(res.Entities, one.Entities[0])
		res.Where = append(res.Where, one.Where[0])
	}
	return res, nil
}

// updatable returns the indexes in op.IDs of the entities to update, and the number of IDs that it
// examined. It skips duplicates and missing entities, and stops at the size limit of one command.
// It rejects the command if any update is invalid.
func updatable(tx *Tx, op *command.UpdateEntities) (positions []int, handled int, err error) {
	c, err := Open(tx, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return nil, 0, err
	}
	seen := make(map[entity.ID]struct{}, len(op.IDs))
	claimed := make(map[string]struct{}) // values that the patch has assigned to unique properties so far
	var unvalidated error
	bytesLeft := command.MaxManyBytes
	for i, id := range op.IDs {
		_, again := seen[id]
		seen[id] = struct{}{}
		old, found, err := Find(tx, c, &command.Target{ID: id})
		if err != nil {
			return nil, 0, err
		}
		if found && !again {
			d := draftAt(tx, 0)
			if err := revise(tx, d, c, &op.Rules, &old, op.Patch); isDeniedByRules(err) {
				handled = i + 1
				continue
			} else if isUnvalidated(err) {
				unvalidated = err
				continue
			} else if err != nil {
				return nil, 0, err
			}
			if bytesLeft -= len(d.entity.JSON); bytesLeft < 0 && len(positions) > 0 {
				break
			}
			if err := claim(tx, claimed, d, &op.Rules); err != nil {
				return nil, 0, err
			}
			positions = append(positions, i)
		}
		handled = i + 1
	}
	return positions, handled, unvalidated
}

// claim records in claimed the values that an update assigns to unique properties. It rejects the
// command if one of those values has already been recorded.
func claim(tx *Tx, claimed map[string]struct{}, d *draft, rules *command.Rules) error {
	for _, e := range d.entries.Entries() {
		if e.Unique == "" || tx.before.Has(e.Key) {
			continue
		}
		if _, claims := claimed[string(e.Key)]; claims {
			return command.Rejection{Fault: duplicateError(rules, &e, d.entity.ID)}
		}
		claimed[string(e.Key)] = struct{}{}
	}
	return nil
}

// skipItem records the rejection of item i in res and returns nil, so that the operation continues
// with the next item. If err is not a rejection, or if it means that the operation must stop,
// skipItem returns err unchanged.
func skipItem(tx *Tx, res *txn.Result, i int, err error) error {
	f := command.RejectionCause(err)
	// A full queue rejects the first item that would be written, and the whole request can be retried.
	if f == nil || tx.StopsAt(i, err) || f == errUnhooked.Fault || f == functions.ErrQueueFull.Fault {
		return err
	}
	f = f.ForProtocol(tx.Protocol)
	res.Errors = append(res.Errors, command.ItemError{Index: i, Code: f.Code, Message: f.Message, Reason: f.Reason, Property: f.Property})
	return nil
}
