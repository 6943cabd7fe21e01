// Package moves applies the commands that add partitions and move applications between them. The
// protocol of a move is described in docs/design/cluster.md#moving-an-application.
package moves

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Set applies a [command.SetMove].
func Set(tx *data.Tx, op *command.SetMove) (txn.Result, error) {
	if op.Action == command.MoveRequest {
		return request(tx, op.Move.App, op.Move.To)
	}
	m, found, err := tables.Moves.Get(tx.Batch, op.Move.ID)
	switch {
	case err != nil:
		return txn.Result{}, err
	case !found:
		return txn.Result{}, command.Reject(fault.EntityNotFound, "move %d not found", op.Move.ID)
	case op.Action != command.MoveCancel && op.Move.Attempt != m.Attempt:
		return txn.Result{}, command.Reject(fault.Conflict, "attempt %d of move %d has been replaced", op.Move.Attempt, m.ID)
	}
	before := m.State
	m.Error = fault.Truncate(op.Move.Error, entity.MaxTaskError)
	if err := advance(tx, &m, op); err != nil {
		return txn.Result{}, err
	}
	if m.State != before {
		m.Changed = tx.Time
	}
	tables.Moves.Put(tx.Batch, m.ID, m)
	if m.IsFinished() {
		return txn.Result{}, trim(tx, m.ID)
	}
	return txn.Result{Outcome: command.Outcome{Handled: int(m.Attempt)}}, nil
}

func advance(tx *data.Tx, m *entity.Move, op *command.SetMove) error {
	copying := m.State == entity.MoveCopying
	moved := m.State == entity.MoveMoved
	switch action := op.Action; {
	case action == command.MoveAttempt && copying:
		return startAttempt(tx, m)
	case action == command.MoveProgress && m.State == op.Move.State && !m.IsFinished():
		m.Bytes, m.Percent = op.Move.Bytes, op.Move.Percent
	case action == command.MoveSwitch && copying:
		if _, err := liveRoute(tx, m.App); err != nil {
			return err
		}
		m.State = entity.MoveMoved
		m.Sequence = op.Move.Sequence
		m.Index = op.Move.Index
		m.Bytes = op.Move.Bytes
		m.Percent = 100
		return SetRoute(tx, m.App, m.To, m.Attempt)
	case (action == command.MoveAbort || action == command.MoveCancel) && copying:
		m.State = entity.MoveAborted
	case action == command.MoveRevert && moved:
		m.State = entity.MoveAborted
		return SetRoute(tx, m.App, m.From, m.Previous)
	case action == command.MoveFinish && moved:
		m.State = entity.MoveDone
	case action == command.MoveCancel:
		return command.Reject(fault.Conflict, "move %d is already in state %q; only a move that is copying can be canceled", m.ID, m.State.String())
	default:
		return command.Reject(fault.Conflict, "move %d is already in state %q", m.ID, m.State.String())
	}
	return nil
}

func startAttempt(tx *data.Tx, m *entity.Move) error {
	if m.Attempts == command.MaxMoveAttempts {
		m.State, m.Error = entity.MoveAborted, fmt.Sprintf("%d attempts were interrupted, usually by a new leader of partition %d", m.Attempts, m.From)
		return nil
	}
	last, _, err := tables.LastAttempt.Get(tx.Batch)
	m.Attempt = last + 1
	m.Attempts++
	m.Bytes = 0
	m.Percent = 0
	tables.LastAttempt.Put(tx.Batch, m.Attempt)
	return err
}

func request(tx *data.Tx, app entity.AppID, to entity.Partition) (txn.Result, error) {
	route, routeErr := liveRoute(tx, app)
	cluster, _, clusterErr := tables.Cluster.Get(tx.Batch)
	others, listErr := tables.Values(tx.Batch, tables.Moves)
	if err := cmp.Or(clusterErr, listErr, routeErr); err != nil {
		return txn.Result{}, err
	}
	switch {
	case to == entity.System || uint32(to) > cluster.Partitions:
		return txn.Result{}, command.Reject(fault.IllegalArgument, "target partition must be between 1 and %d (got %d)", cluster.Partitions, to)
	case to == route.Partition:
		return txn.Result{}, command.Reject(fault.Conflict, "the application is already in partition %d", to)
	}
	m := entity.Move{ID: 1, App: app, From: route.Partition, To: to, Previous: route.Attempt, Started: tx.Time, Changed: tx.Time}
	for _, other := range others {
		if other.App == app && !other.IsFinished() {
			return txn.Result{}, command.Reject(fault.Conflict, "move %d of the application has not finished; its cleanup starts 30 seconds or more after its switch", other.ID)
		}
		for _, p := range []entity.Partition{m.From, m.To} {
			if other.State == entity.MoveCopying && (other.From == p || other.To == p) {
				return txn.Result{}, command.Reject(fault.Conflict, "partition %d is copying another application in move %d", p, other.ID)
			}
		}
		m.ID = other.ID + 1
	}
	tables.Moves.Put(tx.Batch, m.ID, m)
	return txn.Result{Outcome: command.Outcome{Handled: int(m.ID)}}, nil
}

// trim deletes the oldest finished move beyond the limit, but never the move keep.
func trim(tx *data.Tx, keep uint32) error {
	list, err := tables.Values(tx.Batch, tables.Moves)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(m entity.Move) bool { return !m.IsFinished() || m.ID == keep })
	if len(list) >= command.KeptMoves {
		tables.Moves.Delete(tx.Batch, list[0].ID)
	}
	return nil
}

// liveRoute returns an application's route. It rejects the command if the application is deleted.
func liveRoute(tx *data.Tx, app entity.AppID) (tables.Route, error) {
	route, found, err := tables.Routes.Get(tx.Batch, app)
	if err != nil {
		return route, err
	}
	if found {
		if found, err = hasRecord(tx, command.Applications(), route.ID); err != nil {
			return route, err
		}
	}
	if !found {
		return route, command.Reject(fault.Conflict, "the application has been deleted")
	}
	return route, nil
}

func hasRecord(tx *data.Tx, rules command.Rules, id entity.ID) (bool, error) {
	_, _, found, err := tx.Finder.LookUp(rules.Collection, rules.Unique, &command.Target{ID: id})
	return found, err
}

// SetRoute routes an application to the copy in partition p that an attempt has activated, and
// updates the application's record. It does nothing if the application has been purged.
func SetRoute(tx *data.Tx, app entity.AppID, p entity.Partition, attempt uint32) error {
	route, found, err := tables.Routes.Get(tx.Batch, app)
	if err != nil || !found {
		return err
	}
	rules := command.Applications()
	if found, err = hasRecord(tx, rules, route.ID); err != nil {
		return err
	} else if !found {
		rules = command.DeletedApplications()
	}
	route.Partition, route.Attempt = p, attempt
	tables.Routes.Put(tx.Batch, app, route)
	tx.TouchPrincipals()
	_, err = tx.Apply(command.UpdateEntity{Rules: rules, Target: command.Target{ID: route.ID}, Patch: fmt.Appendf(nil, `{"partition":%d}`, p)})
	return err
}
