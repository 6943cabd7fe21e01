package hosting

import (
	"context"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// rebuildReplica starts the repair that pl assigns to this node. The store's replica of the
// partition has the number has, which is 0 if there is none.
func (sv *Supervisor) rebuildReplica(ctx context.Context, pl *entity.Placement, has uint32) error {
	p := pl.Partition
	if !sv.cfg.Opened() {
		return nil // A slow or failing repair must not keep the other partitions from starting.
	}
	if sv.cfg.Repairer.HasAttempted(p, pl.Repair) {
		return nil
	}
	now, err := sv.cfg.Tables.CurrentPlacement(ctx, p)
	if err != nil {
		return err
	}
	// After a crash, the local table can show a repair that was completed long ago.
	if now.Version != pl.Version {
		return nil
	}
	if has != 0 && has != pl.Repair.From {
		if err := sv.dropReplica(ctx, p, has); err != nil {
			return err
		}
	}
	old, err := sv.ensureOpen(p, pl.Repair.From)
	if err != nil {
		return err
	}
	if err := repairer.StopReplica(ctx, old); err != nil {
		return err
	}
	locations, err := sv.stopMoves(ctx, p)
	if err != nil {
		return err
	}
	sv.cfg.Repairer.StartRebuild(old, pl.Repair, locations)
	return nil
}

// finishRebuild reports whether no rebuild of partition p is running. After a successful one, it
// closes the old replica, so that the new one can be opened.
func (sv *Supervisor) finishRebuild(p entity.Partition) (bool, error) {
	running, succeeded := sv.cfg.Repairer.PollRebuild(p)
	if !succeeded {
		return !running, nil
	}
	old := sv.cfg.Replicas.Get(p)
	sv.cfg.Replicas.Put(p, nil)
	return true, old.Close()
}

// stopMoves aborts the move that is copying from or to partition p, and then returns the current
// locations. Otherwise, a delayed switch could rely on log entries that a repair of p has lost.
func (sv *Supervisor) stopMoves(ctx context.Context, p entity.Partition) (l raftfsm.Locations, err error) {
	list, err := sv.cfg.Router.Moves(ctx)
	for _, m := range list {
		if m.State == entity.MoveCopying && (m.From == p || m.To == p) {
			m.Error = fmt.Sprintf("partition %d was repaired", p)
			err = sv.cfg.Router.ProposeSystem(ctx, command.SetMove{Action: command.MoveCancel, Move: m})
		}
	}
	if err != nil && !fault.Is(err, fault.Conflict) {
		return l, err
	}
	view, err := sv.cfg.Router.LongView(ctx, entity.Management)
	if err != nil {
		return l, err
	}
	l, err = raftfsm.ReadLocations(view)
	return l, errors.Join(err, view.Close())
}
