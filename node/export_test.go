package node

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/metrics/metricstest"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Raft returns the Raft instance of this node's replica of partition p.
func (n *Node) Raft(p entity.Partition) *raft.Raft { return n.replicas.Running(p).Raft() }

// Machine returns the state machine of this node's replica of partition p.
func (n *Node) Machine(p entity.Partition) *raftfsm.Machine { return n.replicas.Running(p).Machine() }

// Reconcile applies one change to bring the Raft configuration of partition p closer to the
// placement table. This node must be the partition's leader.
func (n *Node) Reconcile(ctx context.Context, p entity.Partition) error {
	pl, err := n.tables.Placement(p)
	if err != nil {
		return err
	}
	return n.replicas.Running(p).Reconcile(ctx, &pl)
}

// CopyStateFrom replaces the state of this node's replica of partition p with the state from
// another node, leaving the log unchanged. The replica must not apply entries during the call.
func (n *Node) CopyStateFrom(ctx context.Context, p entity.Partition, from *Node) error {
	spool, err := from.store.State().Spool(ctx, p, from.store.FS().PathJoin(from.store.SpoolDir(), "taken"))
	if err != nil {
		return err
	}
	r, err := spool.Open()
	if err == nil {
		err = n.replicas.Running(p).Machine().Restore(r)
	}
	return errors.Join(err, spool.Remove())
}

// ReadIndexRounds returns the number of times the node has contacted other nodes to obtain a read
// index.
func (n *Node) ReadIndexRounds() uint64 {
	return metricstest.Count(n.counters.replicas.ReadIndexRequests) + metricstest.Count(n.counters.replicas.QuorumChecks)
}

// FirstLogIndex returns the index of the first entry in the local log of partition p.
func (n *Node) FirstLogIndex(p entity.Partition) uint64 { return n.store.Log().First(p) }

// ReadLog returns the entries of the local replica of partition p, starting at an index.
func (n *Node) ReadLog(p entity.Partition, from uint64) ([]*raft.Log, error) {
	return n.replicas.Running(p).ReadLog(from, servedLogBytes)
}

// ProposeUnpublished is like Propose, but does not wait for other nodes to observe the registry.
func (n *Node) ProposeUnpublished(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	cmd.App = app
	return n.router.ProposeUnpublished(ctx, cmd)
}

// PartitionOf returns the partition of an application after bringing the routes up to date.
func (n *Node) PartitionOf(ctx context.Context, app entity.AppID) (entity.Partition, error) {
	if _, err := n.Version(ctx, entity.Management); err != nil {
		return 0, err
	}
	return n.router.PartitionOf(ctx, app)
}

// ServePropose handles proposals as if another node had forwarded them.
func (n *Node) ServePropose(ctx context.Context, list []rpc.Proposal) []rpc.ProposalResult {
	return n.router.ServePropose(ctx, list)
}

// Hosts reports whether the node runs a replica of partition p.
func (n *Node) Hosts(p entity.Partition) bool { return n.replicas.Running(p) != nil }

// RejectReplica stops the local replica of partition p as if it had a corrupt file.
func (n *Node) RejectReplica(p entity.Partition) error {
	return n.replicas.Running(p).Fail(Failure{Cause: replica.CauseCorrupt})
}

// CancelMove proposes a [MoveCancellation].
func (n *Node) CancelMove(ctx context.Context, id uint32) error {
	return n.router.ProposeSystem(ctx, MoveCancellation(id))
}

// SetPartitions proposes the result of [Node.PlanPartitions].
func (n *Node) SetPartitions(ctx context.Context, total uint32) error {
	op, err := n.PlanPartitions(ctx, total)
	if op == nil {
		return err
	}
	defer n.router.Publish(ctx)
	return n.router.ProposeSystem(ctx, op)
}

// StartMove proposes the result of [Node.PlanMove], and returns the ID of the move.
func (n *Node) StartMove(ctx context.Context, app entity.AppID, to entity.Partition) (uint32, error) {
	op, err := n.PlanMove(ctx, app, to)
	if err != nil {
		return 0, err
	}
	out, err := n.Propose(ctx, entity.Management, command.Command{Op: op})
	if err == nil && out.Fault != nil {
		err = out.Fault
	}
	return uint32(out.Handled), err
}

// StoredReplica returns the number of the replica of partition p on the node's disk, or 0.
func (n *Node) StoredReplica(p entity.Partition) (uint32, error) { return n.store.Replica(p) }

// ServeHasReplica responds to a node that asks whether it must keep a replica.
func (n *Node) ServeHasReplica(ctx context.Context, p entity.Partition, r entity.Replica) (bool, error) {
	return n.supervisor.ServeHasReplica(ctx, rpc.Replica{Partition: p, Server: r.ServerID()})
}

// Store returns the node's store, so that tests can change it without a command.
func (n *Node) Store() *storage.Store { return n.store }

// Memory returns [Config.Memory].
func (n *Node) Memory() *fairshare.Pool { return n.cfg.Memory }

// FreezeSystem keeps the local replica of the system partition from receiving further log entries.
func (n *Node) FreezeSystem(ctx context.Context) error {
	number := n.replicas.System().Number()
	return repairHost{n}.ReopenSystem(ctx, number, func() error { return n.store.Renumber(entity.System, number+10) })
}

// RewritePlacement writes the placement of partition p again, with a new version.
func (n *Node) RewritePlacement(ctx context.Context, p entity.Partition) error {
	pl, err := n.tables.CurrentPlacement(ctx, p)
	if err != nil {
		return err
	}
	pl.Version++
	return n.manager.SetPlacements(ctx, []entity.Placement{pl})
}
