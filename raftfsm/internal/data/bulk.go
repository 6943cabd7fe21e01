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
		if err != nil {
			return err
		}
		if !found {
			return skipItem(tx, &res, i, errNoSuchEntity(c.Name))
		}
		if err := checkDelete(tx, c, &e); err != nil {
			if isDeniedByRules(err) {
				return skipItem(tx, &res, i, err)
			}
			return deferRejection(tx, err, len(res.Entities)+len(res.Errors) > 0 || unhooked != nil)
		}
		if bytesLeft -= len(e.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
			return txn.ErrFull
		}
		e.JSON = bytes.Clone(e.JSON)
		switch err := Remove(tx, c, &e); {
		case isRestricted(err):
			return skipItem(tx, &res, i, err)
		case isUnhooked(err):
			return deferUnhooked(tx, len(res.Entities), &unhooked)
		case err != nil:
			return deferRejection(tx, err, len(res.Entities)+len(res.Errors) > 0 || unhooked != nil)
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
// The command keeps its earlier writes, and leaves the item for the next command. The effect of a
// failed request then does not depend on how it is divided into commands.
func deferRejection(tx *Tx, err error, hasEarlierResults bool) error {
	if tx.MayStop && hasEarlierResults && command.RejectionCause(err) != nil {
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
		if err == nil && !found {
			return skipItem(tx, &res, i, errNoSuchEntity(c.Name))
		}
		if err != nil || seen[old.ID] {
			return err
		}
		seen[old.ID] = true
		d := draftAt(tx, 0)
		switch err := revise(tx, d, c, &op.Rules, &old, op.Patch); {
		case isDeniedByRules(err):
			return skipItem(tx, &res, i, err)
		case isUnhooked(err):
			return deferUnhooked(tx, len(res.Entities), &unvalidated)
		case isUnvalidated(err): // Continue, so that all entities that need schema validation are reported together.
			unvalidated = err
			return nil
		case err != nil:
			return deferRejection(tx, err, len(res.Entities)+len(res.Errors) > 0 || unvalidated != nil)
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

// skipItem records the rejection of item i in res and returns nil, so that the operation continues
// with the next item. If err is not a rejection, or if it means that the operation must stop,
// skipItem returns err unchanged.
func skipItem(tx *Tx, res *txn.Result, i int, err error) error {
	f := command.RejectionCause(err)
	// A full queue rejects the first item that would be written, and the whole request can be retried.
	if f == nil || tx.StopsAt(i, err) || f == errUnhooked.Fault || f == functions.ErrQueueFull.Fault {
		return err
	}
	res.Errors = append(res.Errors, command.ItemError{Index: i, Code: f.Code, Message: f.Message, Reason: f.Reason, Property: f.Property})
	return nil
}
