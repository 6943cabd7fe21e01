package hosting

import (
	"context"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage/entity"
)

// removeReplica closes and deletes a replica that is no longer in the placement table. It keeps the
// replica running until the Raft group has also removed it, because the group may still need its
// vote. A node that was removed from the cluster only closes the replica, which may have the last
// copy of writes that a repair has lost.
func (sv *Supervisor) removeReplica(ctx context.Context, pl *entity.Placement, number uint32) error {
	p := pl.Partition
	old := entity.Replica{Node: sv.cfg.Members.Self(), Number: number}
	if slices.Contains(sv.kept, p) {
		return nil
	}
	if number < pl.Repair.Number && sv.cfg.Tables.WasRemoved(sv.cfg.Members.Self()) {
		return sv.keepReplica(p, number) // A repair has replaced its group.
	}
	// If the replica is not running, the node must have restarted after the replica was removed
	// from the placement table. Open the replica, because its Raft group may still need its vote.
	if !sv.removalFailed(p) {
		if _, err := sv.ensureOpen(p, number); err != nil {
			return err
		}
	}
	released, err := sv.released(ctx, pl, old)
	if err != nil {
		return err
	}
	if !released {
		return nil
	}
	if sv.cfg.Tables.WasRemoved(sv.cfg.Members.Self()) {
		return sv.keepReplica(p, number)
	}
	return sv.dropReplica(ctx, p, number)
}

// ensureOpen returns the local replica of partition p, and opens it first if necessary.
func (sv *Supervisor) ensureOpen(p entity.Partition, number uint32) (*replica.Replica, error) {
	if r := sv.cfg.Replicas.Get(p); r != nil {
		return r, nil
	}
	r, err := sv.cfg.Open(p, entity.Replica{Node: sv.cfg.Members.Self(), Number: number}, nil)
	if err != nil {
		return r, err
	}
	sv.cfg.Replicas.Put(p, r)
	return r, nil
}

// keepReplica closes the local replica of partition p permanently, and leaves its data on disk.
func (sv *Supervisor) keepReplica(p entity.Partition, number uint32) error {
	sv.kept = append(sv.kept, p)
	sv.cfg.Log.Info("keeping the data of a replica on this removed node", "partition", p, "replica", number)
	return sv.closeReplica(p, number)
}

// closeReplica closes the local replica of partition p, if it is open.
func (sv *Supervisor) closeReplica(p entity.Partition, number uint32) error {
	if r := sv.cfg.Replicas.Get(p); r != nil {
		sv.cfg.Replicas.Put(p, nil)
		// Notify clients that subscribe to changes, so that they reconnect to another node.
		sv.cfg.Changed(raftfsm.ChangeScope{})
		if err := r.Close(); err != nil {
			return fmt.Errorf("close replica %d of partition %d: %w", number, p, err)
		}
	}
	return nil
}

// dropReplica closes and deletes the local replica of partition p.
func (sv *Supervisor) dropReplica(ctx context.Context, p entity.Partition, number uint32) error {
	if err := sv.closeReplica(p, number); err != nil {
		return err
	}
	sv.dropping = append(sv.dropping, p)
	if err := sv.cfg.Store.Drop(ctx, p); err != nil {
		return fmt.Errorf("drop replica %d of partition %d: %w", number, p, err)
	}
	sv.dropping = slices.DeleteFunc(sv.dropping, func(other entity.Partition) bool { return other == p })
	sv.cfg.Log.Info("replica removed", "partition", p, "replica", number)
	return sv.cfg.Store.RemoveApplyRecord(p)
}

// removalFailed reports whether an earlier attempt to delete the replica of partition p failed.
func (sv *Supervisor) removalFailed(p entity.Partition) bool { return slices.Contains(sv.dropping, p) }

// released queries the partition's leader and reports whether the given replica has been removed
// from the Raft group. After a repair, the leader of the new group responds, so the other survivors
// are kept until the repair has succeeded.
func (sv *Supervisor) released(ctx context.Context, pl *entity.Placement, old entity.Replica) (bool, error) {
	callCtx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	defer cancel()
	req := rpc.Replica{Partition: pl.Partition, Server: old.ServerID()}
	for _, r := range pl.Replicas {
		if r.Node == sv.cfg.Members.Self() {
			continue
		}
		client, err := sv.cfg.Links.Client(r.Node)
		if err != nil {
			return false, err
		}
		if placed, err := client.HasReplica(callCtx, req); err == nil {
			return !placed, nil
		}
	}
	return false, nil // No leader responded. Run will retry at its next periodic check.
}

// ServeHasReplica reports whether a replica is a member of a Raft group led by this node.
func (sv *Supervisor) ServeHasReplica(ctx context.Context, req rpc.Replica) (bool, error) {
	r := sv.cfg.Replicas.Running(req.Partition)
	if r == nil {
		return false, fault.New(fault.NoQuorum, "this node is not the leader of partition %d", req.Partition)
	}
	// A node that does not know of its removal yet must not delete the writes that a repair lost.
	if old, ok := entity.ParseServerID(req.Server); ok && sv.cfg.Tables.WasRemoved(old.Node) {
		pl, err := sv.cfg.Tables.Placement(req.Partition)
		if err != nil {
			return true, err
		}
		if old.Number < pl.Repair.Number {
			return true, nil
		}
	}
	return r.HasServer(ctx, req.Server)
}
