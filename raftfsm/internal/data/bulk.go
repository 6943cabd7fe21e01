package raftfsm

import (
	"bytes"
	"cmp"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

func checkIDCount(ids []entity.ID) error {
	if len(ids) > command.MaxMany {
		return command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(ids), command.MaxMany)
	}
	return nil
}

func (m *Machine) deleteEntities(cmd *command.Command, op *command.DeleteEntities) (result, error) {
	if err := checkIDCount(op.IDs); err != nil {
		return result{}, err
	}
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil {
		return result{}, err
	}
	var connected []entity.End
	var unhooked error
	bytesLeft := command.MaxManyBytes
	res := m.newResult(len(op.IDs))
	res.Handled, err = m.eachItem(len(op.IDs), func(i int) error {
		e, found, err := m.find(c, &command.Target{ID: op.IDs[i]})
		if err != nil || !found {
			return err
		}
		if err := m.checkDelete(c, &e); err != nil {
			if command.RejectionCause(err) != nil && !isOverBudget(err) && (isDeniedByRules(err) || len(res.Entities) > 0) {
				return nil
			}
			return err
		}
		if bytesLeft -= len(e.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
			return errFull
		}
		e.JSON = bytes.Clone(e.JSON)
		switch err := m.remove(c, &e); {
		case isRestricted(err):
			return nil
		case isUnhooked(err):
			return m.deferUnhooked(len(res.Entities), &unhooked)
		case err != nil:
			return err
		}
		if mayHaveEdges(c, &e) {
			connected = append(connected, entity.End{Collection: c.ID, Seq: e.Seq})
		}
		m.addCopy(&res, c, e)
		return m.removeAccessData(c, e.ID)
	})
	if err := cmp.Or(err, unhooked); err != nil {
		return result{}, err
	}
	if len(res.Entities) > 0 {
		m.touch(cmd.App, c.Name)
	}
	return res, m.unlinkDeleted(cmd, connected)
}

func (m *Machine) updateEntities(cmd *command.Command, op *command.UpdateEntities) (result, error) {
	if err := checkIDCount(op.IDs); err != nil {
		return result{}, err
	}
	if !m.metered() {
		return m.updateUnmetered(cmd, op)
	}
	return m.atomically(func() (result, error) { return m.updateEach(cmd, op) })
}

// updateEach patches entities one at a time. It skips entities that do not exist or that row-level
// rules do not allow the caller to update. Any other failure rejects the command.
func (m *Machine) updateEach(cmd *command.Command, op *command.UpdateEntities) (result, error) {
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return result{}, err
	}
	seen := make(map[entity.ID]bool)
	var unvalidated error
	bytesLeft := command.MaxManyBytes
	res := m.newResult(len(op.IDs))
	res.Handled, err = m.eachItem(len(op.IDs), func(i int) error {
		old, found, err := m.find(c, &command.Target{ID: op.IDs[i]})
		if err != nil || !found || seen[old.ID] {
			return err
		}
		seen[old.ID] = true
		d := m.draftAt(0)
		switch err := m.revise(cmd, d, c, &op.Rules, &old, op.Patch); {
		case isDeniedByRules(err):
			return nil
		case isUnhooked(err):
			return m.deferUnhooked(len(res.Entities), &unvalidated)
		case isUnvalidated(err): // Continue, so that all entities that need schema validation are reported together.
			unvalidated = err
			return nil
		case err != nil:
			return err
		}
		if bytesLeft -= len(d.entity.JSON); bytesLeft < 0 && len(res.Entities) > 0 {
			return errFull
		}
		if err := c.Register(); err != nil {
			return err
		}
		c.Revised()
		if err := m.replace(c, &old, d); err != nil {
			return err
		}
		res.add(c, d.entity)
		return nil
	})
	if len(res.Entities) > 0 {
		m.touch(cmd.App, c.Name)
	}
	return res, cmp.Or(err, unvalidated)
}

// updateUnmetered applies an UpdateEntities operation as in protocol version 9, which has no work
// budgets. It first validates every update, and rejects the command if any is invalid. It then
// applies the updates one at a time. If an earlier update has made a later one invalid, it stops
// and leaves the remaining entities for a later command.
func (m *Machine) updateUnmetered(cmd *command.Command, op *command.UpdateEntities) (result, error) {
	positions, handled, err := m.updatable(cmd, op)
	if err != nil {
		return result{}, err
	}
	res := result{where: make([]entity.CollectionID, 0, len(positions))}
	res.Entities = make([]entity.Entity, 0, len(positions))
	res.Handled = handled
	for _, i := range positions {
		one, err := m.updateEntity(cmd, &command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.IDs[i]}, Patch: op.Patch})
		if command.RejectionCause(err) != nil && len(res.Entities) > 0 {
			res.Handled = i
			break
		}
		if err != nil {
			return result{}, err
		}
		res.Entities = append(res.Entities, one.Entities[0])
		res.where = append(res.where, one.where[0])
	}
	return res, nil
}

// updatable returns the indexes in op.IDs of the entities to update, and the number of IDs that it
// examined. It skips duplicates and missing entities, and stops at the size limit of one command.
// It rejects the command if any update is invalid.
func (m *Machine) updatable(cmd *command.Command, op *command.UpdateEntities) (positions []int, handled int, err error) {
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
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
		old, found, err := m.find(c, &command.Target{ID: id})
		if err != nil {
			return nil, 0, err
		}
		if found && !again {
			d := m.draftAt(0)
			if err := m.revise(cmd, d, c, &op.Rules, &old, op.Patch); isDeniedByRules(err) {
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
			if err := m.claim(claimed, d, &op.Rules); err != nil {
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
func (m *Machine) claim(claimed map[string]struct{}, d *draft, rules *command.Rules) error {
	for _, e := range d.entries.Entries() {
		if e.Unique == "" || m.before.Has(e.Key) {
			continue
		}
		if _, claims := claimed[string(e.Key)]; claims {
			return command.Rejection{Fault: duplicateError(rules, &e, d.entity.ID)}
		}
		claimed[string(e.Key)] = struct{}{}
	}
	return nil
}
