package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// LocalReplica describes a replica found in a node's data directory.
type LocalReplica struct {
	Partition entity.Partition
	Replica   uint32
	Applied   uint64   // index of the last log entry applied to the state on disk
	Last      uint64   // index that Applied will reach once the entire log has been replayed
	Servers   []string // members of the Raft group in the replica's latest configuration
	// Leaving reports that the placement table no longer assigns the replica to this node, so its
	// data may be stale.
	Leaving bool
	// Failure is the stored reason why the replica was stopped, or nil. A recovery starts it again.
	Failure *replica.Failure
}

// Recovery is a plan for turning a node's data directory into a single-node cluster. [Recovery.Run]
// executes the plan.
type Recovery struct {
	Node     entity.NodeID
	Cluster  entity.ID          // ID of the cluster that the node belonged to
	Resumes  bool               // whether an earlier recovery was interrupted
	Replicas []LocalReplica     // local replicas, ordered by partition
	Missing  []entity.Partition // partitions for which this node has no data
	Others   []entity.Member    // members that the recovery removes from the cluster
	// Lost names the applications of which the node has no complete copy. Run updates it.
	Lost []string
	// Orphans is set by Run. It lists the applications that were deleted because they had no route.
	Orphans []raftfsm.Orphan
	// DiscardFailed lets Run discard an entry that cannot be applied, and all later entries of its
	// partition. Run lists the files to which it has moved them in Discarded.
	DiscardFailed bool
	Discarded     []string

	cfg        Config
	store      *storage.Store
	members    []entity.Member
	placements map[entity.Partition]entity.Placement
}

// PlanRecovery inspects a node's data directory without modifying its data and returns a recovery
// plan. The directory stays locked until the caller calls [Recovery.Close]. PlanRecovery returns a
// Conflict error if the node needs no recovery or cannot be recovered.
func PlanRecovery(ctx context.Context, cfg Config) (_ *Recovery, err error) {
	sc := cfg.Storage
	sc.Existing, sc.Resume = true, workRecover
	store, err := storage.Open(sc)
	if err != nil {
		return nil, err
	}
	identity := store.Identity()
	r := &Recovery{Node: identity.NodeID, Cluster: identity.Cluster, cfg: cfg, store: store}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	if err := raftfsm.CheckStore(store); err != nil {
		return nil, err
	}
	if _, r.Resumes, err = store.Unfinished(); err != nil {
		return nil, err
	}
	if err := r.findReplicas(); err != nil {
		return nil, err
	}
	if err := r.readTables(ctx); err != nil {
		return nil, err
	}
	if !r.Resumes && len(r.Missing) == 0 && !slices.ContainsFunc(r.Replicas, func(h LocalReplica) bool { return !r.isStandalone(&h) }) {
		return nil, fault.New(fault.Conflict, "node %s is already a single-node cluster and does not need recovery", r.Node)
	}
	return r, nil
}

// Close closes the store and unlocks the data directory.
func (r *Recovery) Close() error { return r.store.Close() }

func (r *Recovery) isStandalone(h *LocalReplica) bool {
	return len(h.Servers) == 1 && h.Servers[0] == r.replica(h.Replica).ServerID()
}

func (r *Recovery) replica(number uint32) entity.Replica {
	return entity.Replica{Node: r.Node, Number: number, Voter: true}
}

// findReplicas records the local replicas that have any log entries or state.
func (r *Recovery) findReplicas() error {
	numbers, err := r.store.Replicas()
	if err != nil {
		return err
	}
	for _, p := range slices.Sorted(maps.Keys(numbers)) {
		h := LocalReplica{Partition: p, Replica: numbers[p]}
		if h.Applied, err = r.store.State().Applied(p); err != nil {
			return err
		}
		if h.Failure, err = replica.LoadFailure(r.store, p, h.Replica); err != nil {
			return err
		}
		end, err := raftlog.End(r.store, p)
		if err != nil {
			return err
		}
		if h.Last, h.Servers = max(end.Index, h.Applied), end.Servers; h.Last > 0 {
			r.Replicas = append(r.Replicas, h)
		}
	}
	if len(r.Replicas) == 0 || r.Replicas[0].Partition != entity.System {
		return fault.New(fault.Conflict, "node %s has no replica of the system partition; recover from another node", r.Node)
	}
	return nil
}

// readTables reads the member and placement tables as of the end of the system partition's log. It
// replays the log on a copy of the state, because the original cluster may still come back and
// discard uncommitted entries at the end of the log.
func (r *Recovery) readTables(ctx context.Context) (err error) {
	fs := r.store.FS()
	// Put the copy in the spool directory, which is cleared at the next start, even after a crash.
	sc := storage.DefaultConfig(fs.PathJoin(r.store.SpoolDir(), "preview"))
	sc.FS, sc.Log, sc.Halt = r.cfg.Storage.FS, r.cfg.Storage.Log, r.cfg.Storage.Halt
	sc.CacheBytes, sc.RowCacheBytes = 8<<20, 0
	if err := fs.RemoveAll(sc.Dir); err != nil {
		return err
	}
	preview, err := storage.Open(sc)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, preview.Close(), fs.RemoveAll(sc.Dir)) }()
	if err := copyPartition(ctx, r.store, preview, entity.System); err != nil {
		return err
	}
	if err := raftfsm.Replay(ctx, r.store, raftfsm.Config{Partition: entity.System, State: preview.State()}, r.Replicas[0].Last); err != nil {
		return err
	}
	if err := r.predictLost(ctx, preview.State()); err != nil {
		return err
	}
	view := preview.State().View(entity.System)
	defer func() { err = errors.Join(err, view.Close()) }()
	return r.readView(view)
}

// predictLost sets r.Lost without applying the logs of the application partitions.
func (r *Recovery) predictLost(ctx context.Context, system *storage.State) (err error) {
	var inventory raftfsm.Inventory
	for _, h := range r.Replicas[1:] {
		log, err := raftlog.Open(r.store, h.Partition)
		if err = errors.Join(err, ctx.Err(), inventory.Add(r.store.State(), h.Partition)); err != nil {
			return err
		}
		for index := h.Applied + 1; index <= h.Last; index++ {
			var e raft.Log
			if err := log.GetLog(index, &e); err != nil {
				return fmt.Errorf("partition %d: read log entry %d: %w", h.Partition, index, err)
			}
			for _, op := range residenceChanges(&e) {
				inventory.Predict(h.Partition, &op)
			}
		}
	}
	r.Lost, err = inventory.Lost(system)
	return err
}

func noCopyError(names []string) error {
	return fmt.Errorf("%w of application %s", raftfsm.ErrNoCopy, strings.Join(names, ", "))
}

func (r *Recovery) readView(view *storage.View) error {
	cluster, found, err := tables.Cluster.Get(view)
	if err != nil {
		return err
	}
	if !found {
		return fault.New(fault.Conflict, "node %s has no cluster record; recover from another node", r.Node)
	}
	if r.members, err = tables.Values(view, tables.Members); err != nil {
		return err
	}
	table, err := tables.Values(view, tables.Placements)
	if err != nil {
		return err
	}
	r.placements = make(map[entity.Partition]entity.Placement)
	for _, pl := range table {
		r.placements[pl.Partition] = pl
	}
	has := map[entity.Partition]bool{}
	for i := range r.Replicas {
		h := &r.Replicas[i]
		has[h.Partition] = true
		pl := r.placements[h.Partition]
		given, ok := pl.Replica(r.Node)
		h.Leaving = !ok || given.Number != h.Replica
	}
	for p := range entity.Partition(cluster.Partitions + 1) {
		if !has[p] {
			r.Missing = append(r.Missing, p)
		}
	}
	for _, m := range r.members {
		if m.ID != r.Node && m.State != entity.Removed {
			r.Others = append(r.Others, m)
		}
	}
	return nil
}

// copyPartition copies the state of partition p, but not its log, from one store to another.
func copyPartition(ctx context.Context, from, to *storage.Store, p entity.Partition) (err error) {
	spool, err := from.State().Spool(ctx, p, from.FS().PathJoin(from.SpoolDir(), "preview-spool"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, spool.Remove()) }()
	stream, err := spool.Open()
	if err != nil {
		return err
	}
	return errors.Join(to.State().Restore(ctx, p, stream), stream.Close())
}

// Run turns the node into a single-node cluster with the data that it has. If the node has no
// copy of some partition or application, Run fails unless recreate is set, in which case it is
// recreated empty. After a crash, the recovery must be planned and run again.
//
// Run treats all log entries as committed, because it cannot determine whether the last entries
// were committed. Keeping an uncommitted entry is harmless, since its client was informed that the
// write might still be applied. Dropping a committed entry would lose an acknowledged write.
func (r *Recovery) Run(ctx context.Context, recreate bool) error {
	if len(r.Missing) > 0 && !recreate {
		return fault.New(fault.Conflict, "node %s has no replica of partitions %v", r.Node, r.Missing)
	}
	if len(r.Lost) > 0 && !recreate {
		return fmt.Errorf("%w; nothing was changed; recover from another node, or use --recreate-missing to continue without that data", noCopyError(r.Lost))
	}
	work, found, err := r.store.Unfinished()
	if err != nil {
		return err
	}
	if !found {
		work = storage.Work{Name: workRecover, Cluster: entity.NewID()}
		if err := r.store.StartWork(work); err != nil {
			return err
		}
	}
	home, err := r.newTopology(work.Cluster)
	if err != nil {
		return err
	}
	// A recreated partition can reuse the number of an empty replica that had been stopped.
	for _, p := range r.Missing {
		number, err := r.store.Replica(p)
		if err == nil && number != 0 {
			err = replica.StoreFailure(r.store, p, number, nil)
		}
		if err != nil {
			return err
		}
	}
	// Recover the system partition last, because its updated member and placement tables are taken
	// as evidence that all other partitions have been recovered.
	slices.Reverse(r.Replicas)
	var inventory raftfsm.Inventory
	for i := range r.Replicas {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := r.recoverReplica(ctx, &r.Replicas[i], home); err != nil {
			return err
		}
		if p := r.Replicas[i].Partition; p != entity.System {
			if err := inventory.Add(r.store.State(), p); err != nil {
				return err
			}
		}
	}
	if r.Lost, err = inventory.Lost(r.store.State()); err != nil {
		return err
	}
	if len(r.Lost) > 0 && !recreate { // Discarded or rejected entries have invalidated the prediction.
		return fmt.Errorf("%w; recover from another node, or finish this recovery with --recreate-missing", noCopyError(r.Lost))
	}
	if r.Orphans, err = inventory.Reconcile(r.store.State()); err != nil {
		return err
	}
	if err := r.store.State().Flush(); err != nil {
		return err
	}
	return r.store.FinishWork()
}

// recoverReplica replays the log of a replica and makes the replica the only member of its Raft
// group.
func (r *Recovery) recoverReplica(ctx context.Context, h *LocalReplica, home *raftfsm.Topology) error {
	s := Survivor{Store: r.store, Partition: h.Partition, Log: slog.New(slog.DiscardHandler), MayDiscard: r.mayDiscard}
	file := fmt.Sprintf("discarded-%d-%s.jsonl", h.Partition, home.Cluster)
	if discarded, err := s.replay(ctx, file); err != nil {
		return err
	} else if discarded {
		r.Discarded = append(r.Discarded, file)
	}
	if h.Failure != nil {
		if err := replica.StoreFailure(r.store, h.Partition, h.Replica, nil); err != nil {
			return err
		}
	}
	if h.Partition == entity.System {
		if err := raftfsm.ReplaceTopology(r.store.State(), home); err != nil {
			return err
		}
	}
	// Flush unconditionally, because ReplaceTopology changes the state without advancing the
	// applied index.
	if err := r.store.State().Flush(); err != nil {
		return fmt.Errorf("flush state of partition %d: %w", h.Partition, err)
	}
	return raftlog.MakeStandalone(r.store, h.Partition, r.replica(h.Replica).ServerID())
}

func (r *Recovery) mayDiscard(failed *raftfsm.ApplyError, last uint64) error {
	if r.DiscardFailed {
		return nil
	}
	return fmt.Errorf("%w; run the command again with a fixed binary, or with --discard-failed to lose entries %d to %d", failed, failed.Index, last)
}

// newTopology returns the cluster ID, members and placements of the recovered cluster.
func (r *Recovery) newTopology(cluster entity.ID) (*raftfsm.Topology, error) {
	home := &raftfsm.Topology{Cluster: cluster}
	self := localMember(&r.cfg, r.store)
	for _, m := range r.members {
		if m.ID == r.Node {
			self = m
			self.State = entity.Active
			continue
		}
		m.State = entity.Removed // Mark the old member as removed so that it can never rejoin.
		home.Members = append(home.Members, m)
	}
	home.Members = append(home.Members, self)
	for _, h := range r.Replicas {
		home.Placements = append(home.Placements, r.nextPlacement(h.Partition, h.Replica, true))
	}
	for _, p := range r.Missing {
		// This node may have stored a replica number for the partition even though it has none of
		// the partition's data. If so, reuse that number.
		number, err := r.store.Replica(p)
		if err != nil {
			return nil, err
		}
		if number == 0 {
			number = max(1, r.placements[p].Next)
		}
		home.Placements = append(home.Placements, r.nextPlacement(p, number, false))
	}
	return home, nil
}

// nextPlacement returns the next version of a partition's placement, with this node as the only
// replica.
func (r *Recovery) nextPlacement(p entity.Partition, number uint32, formed bool) entity.Placement {
	old := r.placements[p]
	return entity.Placement{
		Partition: p, Version: old.Version + 1, Formed: formed,
		Next: max(old.Next, number+1), Replicas: []entity.Replica{r.replica(number)},
	}
}

// String returns a one-line description of the replica.
func (h LocalReplica) String() string {
	text := fmt.Sprintf("partition %d: replica %d, applied index %d, last log index %d", h.Partition, h.Replica, h.Applied, h.Last)
	if h.Leaving {
		text += " (no longer assigned to this node; may be stale)"
	}
	if h.Failure.HasBadData() {
		text += fmt.Sprintf(" (stopped with cause %q; its data may be WRONG)", h.Failure.Cause)
	}
	return text
}
