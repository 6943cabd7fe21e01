package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage/entity"
)

// hostPollInterval is the minimum interval between checks for placement table changes.
// hostResyncInterval is the interval at which all replicas are checked even if the table has not
// changed.
const (
	hostPollInterval   = 50 * time.Millisecond
	hostResyncInterval = time.Second
)

// openReplica starts a replica of partition p. See [replica.Open].
func (n *Node) openReplica(p entity.Partition, self entity.Replica, bootstrap []raft.Server) (*replica.Replica, error) {
	fatal, err := recovery.FatalEntry(n.store, p, self.Number)
	if err != nil {
		return nil, err
	}
	return replica.Open(replica.Config{
		Partition: p, Replica: self, Store: n.store, Network: n.network, Peers: peers{n.links, n}, Space: n.disk, Metrics: n.counters.replicas,
		EntryCommands: n.cfg.EntryCommands, EntryBytes: n.cfg.EntryBytes,
		ProposeTimeout: n.cfg.ProposeTimeout, ReadTimeout: n.cfg.ReadTimeout, SlowApply: n.cfg.StallLimit,
		MarkerLogBytes: n.cfg.MarkerLogBytes, MarkerMaxAge: n.cfg.MarkerMaxAge, TrailingEntries: n.cfg.TrailingEntries,
		EarlyElection: n.cfg.Speedup > 1, KeepLogFrom: n.keepLogFrom(p), Rejects: n.links.Rejects, LargeApplies: n.largeApplies, LargeAppends: n.largeAppends,
		Log: n.cfg.Log, Halt: n.halt, Wake: func() { n.tasks.Wake(p) }, Changed: n.notifyListener, Organization: n.Organization, Permits: n.permits,
		BeforeCommand: n.cfg.BeforeCommand, BeforeLogWrite: n.cfg.BeforeLogWrite, Transfers: n.transfers,
		ApplicationName: n.ApplicationName, CorrectTime: n.correctTime, FatalEntry: fatal,
	}, bootstrap)
}

// hostLoop opens and removes replicas to match the placement table until ctx is canceled.
func (n *Node) hostLoop(ctx context.Context) {
	var seen uint64
	var last time.Time
	for {
		system := n.replicas.System().Machine()
		applied := system.Applied()
		version := system.Version(entity.Management).Principals
		if version != seen || time.Since(last) >= hostResyncInterval {
			seen, last = version, time.Now()
			if members, protocol, err := n.tables.Members(); err == nil {
				n.tables.SetProtocol(protocol)
				if systables.IsRemoved(members, n.ID()) {
					select {
					case n.removalSeen <- struct{}{}:
					default:
					}
				}
			}
			if err := n.syncReplicas(ctx); err != nil && ctx.Err() == nil {
				n.log.Warn("failed to sync replicas with placement table; retrying", "error", err)
			}
		}
		select {
		case <-time.After(n.cfg.interval(hostPollInterval)):
		case <-ctx.Done():
			return
		}
		round, cancel := context.WithDeadline(ctx, last.Add(hostResyncInterval))
		// Ignore the error, which can occur only if the next periodic check of the replicas is due
		// or the node is stopping.
		_ = system.WaitApplied(round, applied+1)
		cancel()
		if ctx.Err() != nil {
			return
		}
	}
}

// syncReplicas opens the replicas that the placement table assigns to this node and removes all
// others.
func (n *Node) syncReplicas(ctx context.Context) error {
	table, err := n.tables.Placements()
	if err != nil {
		return err
	}
	var leaving []entity.Partition
	for _, pl := range table {
		if _, wanted := pl.Replica(n.ID()); !wanted && n.replicas.Running(pl.Partition) != nil {
			leaving = append(leaving, pl.Partition)
		}
	}
	n.replicas.SetLeaving(leaving)
	var errs []error
	var opening sync.WaitGroup
	var mu sync.Mutex
	opened := map[entity.Partition]*replica.Replica{}
	for _, pl := range table {
		if pl.Partition == entity.System {
			continue // The system replica is opened at startup and kept until the node is removed.
		}
		if _, isResuming := n.resuming.Load(pl.Partition); isResuming {
			continue
		}
		if idle, err := n.finishRebuild(pl.Partition); !idle || err != nil {
			errs = append(errs, err)
			continue
		}
		want, wanted := pl.Replica(n.ID())
		has, err := n.store.Replica(pl.Partition)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		n.router.ForgetReplacedLeader(&pl)
		switch {
		case wanted && pl.IsRepairing() && has < want.Number:
			errs = append(errs, n.rebuildReplica(ctx, &pl, has))
		case has != 0 && (!wanted || want.Number != has):
			errs = append(errs, n.removeReplica(ctx, &pl, has))
		case wanted && n.replicas.Get(pl.Partition) == nil:
			opening.Go(func() {
				r, err := n.openReplica(pl.Partition, want, initialServers(&pl))
				mu.Lock()
				defer mu.Unlock()
				if err != nil {
					errs = append(errs, err)
					return
				}
				opened[pl.Partition] = r
			})
		}
	}
	opening.Wait()
	for p, r := range opened {
		n.replicas.Put(p, r)
	}
	return errors.Join(errs...)
}

// initialServers returns the bootstrap configuration of a partition's Raft group, or nil if the
// group has already been bootstrapped.
func initialServers(pl *entity.Placement) []raft.Server {
	if pl.Formed {
		return nil
	}
	list := make([]raft.Server, len(pl.Replicas))
	for i, r := range pl.Replicas {
		list[i] = server(r)
	}
	slices.SortFunc(list, func(a, b raft.Server) int { // The order must be identical on every node.
		if a.ID < b.ID {
			return -1
		}
		return 1
	})
	return list
}

// removeReplica closes and deletes a replica that is no longer in the placement table. It keeps the
// replica running until the Raft group has also removed it, because the group may still need its
// vote. A node that was removed from the cluster only closes the replica, which may have the last
// copy of writes that a repair has lost.
func (n *Node) removeReplica(ctx context.Context, pl *entity.Placement, number uint32) error {
	p := pl.Partition
	old := entity.Replica{Node: n.ID(), Number: number}
	if slices.Contains(n.kept, p) {
		return nil
	}
	if number < pl.Repair.Number && n.tables.WasRemoved(n.ID()) {
		return n.keepReplica(p, number) // A repair has replaced its group.
	}
	// If the replica is not running, the node must have restarted after the replica was removed
	// from the placement table. Open the replica, because its Raft group may still need its vote.
	if !n.removalFailed(p) {
		if _, err := n.ensureOpen(p, number); err != nil {
			return err
		}
	}
	if released, err := n.released(ctx, pl, old); err != nil || !released {
		return err
	}
	if n.tables.WasRemoved(n.ID()) {
		return n.keepReplica(p, number)
	}
	return n.dropReplica(ctx, p, number)
}

// ensureOpen returns the local replica of partition p, and opens it first if necessary.
func (n *Node) ensureOpen(p entity.Partition, number uint32) (r *replica.Replica, err error) {
	r = n.replicas.Get(p)
	if r == nil {
		if r, err = n.openReplica(p, entity.Replica{Node: n.ID(), Number: number}, nil); err == nil {
			n.replicas.Put(p, r)
		}
	}
	return r, err
}

// keepReplica closes the local replica of partition p permanently, and leaves its data on disk.
func (n *Node) keepReplica(p entity.Partition, number uint32) error {
	n.kept = append(n.kept, p)
	n.log.Info("keeping the data of a replica on this removed node", "partition", p, "replica", number)
	return n.closeReplica(p, number)
}

// closeReplica closes the local replica of partition p, if it is open.
func (n *Node) closeReplica(p entity.Partition, number uint32) error {
	if r := n.replicas.Get(p); r != nil {
		n.replicas.Put(p, nil)
		// Notify clients that subscribe to changes, so that they reconnect to another node.
		n.notifyListener(raftfsm.ChangeScope{})
		if err := r.Close(); err != nil {
			return fmt.Errorf("close replica %d of partition %d: %w", number, p, err)
		}
	}
	return nil
}

// dropReplica closes and deletes the local replica of partition p.
func (n *Node) dropReplica(ctx context.Context, p entity.Partition, number uint32) error {
	if err := n.closeReplica(p, number); err != nil {
		return err
	}
	n.dropping = append(n.dropping, p)
	if err := n.store.Drop(ctx, p); err != nil {
		return fmt.Errorf("drop replica %d of partition %d: %w", number, p, err)
	}
	n.dropping = slices.DeleteFunc(n.dropping, func(other entity.Partition) bool { return other == p })
	n.log.Info("replica removed", "partition", p, "replica", number)
	return n.store.RemoveApplyRecord(p)
}

// removalFailed reports whether an earlier attempt to delete the replica of partition p failed.
func (n *Node) removalFailed(p entity.Partition) bool { return slices.Contains(n.dropping, p) }

// released queries the partition's leader and reports whether the given replica has been removed
// from the Raft group. After a repair, the leader of the new group responds, so the other survivors
// are kept until the repair has succeeded.
func (n *Node) released(ctx context.Context, pl *entity.Placement, old entity.Replica) (bool, error) {
	callCtx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	defer cancel()
	req := rpc.Replica{Partition: pl.Partition, Server: old.ServerID()}
	for _, r := range pl.Replicas {
		if r.Node == n.ID() {
			continue
		}
		client, err := n.links.Client(r.Node)
		if err != nil {
			return false, err
		}
		if placed, err := client.HasReplica(callCtx, req); err == nil {
			return !placed, nil
		}
	}
	return false, nil // No leader responded. hostLoop will retry at its next periodic check.
}

// refreshLoop periodically confirms that the local replicas are up to date with their leaders. The
// node is ready only while these confirmations succeed. The time of the last confirmation also
// gives an upper bound on the age of data returned by stale reads.
func (n *Node) refreshLoop(ctx context.Context) {
	tick := time.NewTicker(refreshInterval)
	defer tick.Stop()
	var idleDue time.Time // Idle replicas share a round, so that their requests share RPCs.
	for {
		includeIdle := time.Until(idleDue) < refreshInterval/2
		if includeIdle {
			idleDue = time.Now().Add(idleRefreshInterval)
		}
		round, cancel := context.WithTimeout(ctx, replica.IndexTimeout)
		var all sync.WaitGroup
		for _, r := range n.replicas.AllRunning() {
			if !r.Standalone() && (includeIdle || r.Partition() == entity.System || !r.IsIdle()) {
				// Ignore the error. If the check fails, the replica's reported staleness keeps
				// growing, which reveals the failure.
				all.Go(func() { _ = r.Await(round, time.Now()) })
			}
		}
		all.Wait()
		cancel()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// refreshInterval is the interval at which replicas confirm that they are up to date.
// idleRefreshInterval replaces it for the idle replicas of application partitions.
const (
	refreshInterval     = 500 * time.Millisecond
	idleRefreshInterval = 2 * time.Second
)
