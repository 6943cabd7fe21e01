package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/internal/archiver"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
)

// ArchiveConfig configures the archiving of the Raft logs.
type ArchiveConfig = archiver.Config

// ArchiveStatus describes the log archive of a partition.
type ArchiveStatus = archiver.Status

const (
	// servedLogBytes limits the size of the log entries in one response to another node.
	servedLogBytes = 4 << 20
	// fetchLogTimeout is the timeout for requesting log entries from one node.
	fetchLogTimeout = 10 * time.Second
)

// BackupGuard returns the guard that protects this node's free disk space from writes to store.
func (n *Node) BackupGuard(store backup.Store) backup.SpaceGuard {
	return backup.SpaceGuard{Store: store, DataDir: n.cfg.Storage.Dir, Low: func() bool { return n.DiskSpace().Low() }}
}

// keepLogFrom returns [replica.Config.KeepLogFrom] for partition p.
func (n *Node) keepLogFrom(p entity.Partition) func() uint64 {
	if n.archiver == nil {
		return nil
	}
	return func() uint64 { return n.archiver.KeepFrom(p) }
}

// archiveHost adapts a Node to the [archiver.Host] interface.
type archiveHost struct{ node *Node }

// WakeTask implements [archiver.Host].
func (h archiveHost) WakeTask(p entity.Partition, id entity.ID) { h.node.WakeTask(p, id) }

// Snapshot implements [archiver.Host]. Unlike a backup, the snapshot may use half of the reserve,
// because the deletions with which an operator frees space cannot be undone without a timeline.
func (h archiveHost) Snapshot(ctx context.Context, r *replica.Replica) (io.ReadCloser, int64, error) {
	// A new timeline supersedes all others, so a lease on the membership does not suffice.
	if err := h.node.tables.AwaitCurrent(ctx); err != nil {
		return nil, 0, err
	}
	if err := h.node.checkBackgroundWork(); err != nil {
		return nil, 0, err
	}
	if h.node.DiskFull() {
		size, err := r.Size()
		if err != nil {
			return nil, 0, err
		}
		// Reject early, because each futile attempt would fill the disk to the limit for sign-ins.
		if space := h.node.DiskSpace(); space.Free < size+space.Reserve/2 {
			return nil, 0, fault.New(fault.DiskFull, "disk is nearly full; a snapshot needs about %d MiB in addition to half of min-free-mb", size>>20+1)
		}
	}
	s, err := h.node.spoolIntoReserve(ctx, r, time.Now())
	return s.ReadCloser, s.Size, err
}

// FetchLog implements [archiver.Host]. It also asks nodes outside the Raft group, because a replica
// that has just been moved away may be the only one with the entries.
func (h archiveHost) FetchLog(ctx context.Context, r *replica.Replica, from uint64) ([]*raft.Log, error) {
	var members []string
	for _, s := range r.Servers() {
		if other, ok := entity.ParseServerID(string(s.ID)); ok && other.Node != h.node.ID() {
			members = append(members, string(other.Node))
		}
	}
	others := slices.DeleteFunc(h.node.LivePeers(), func(id string) bool { return slices.Contains(members, id) })
	var errs []error
	for i, id := range slices.Concat(members, others) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		entries, err := h.node.fetchLog(ctx, entity.NodeID(id), rpc.LogRequest{Partition: r.Partition(), From: from})
		if len(entries) > 0 {
			return entries, nil
		}
		if err != nil && i < len(members) {
			errs = append(errs, fmt.Errorf("request log entry %d from node %s: %w", from, id, err))
		}
	}
	return nil, errors.Join(errs...)
}

// fetchLog requests applied log entries from another node.
func (n *Node) fetchLog(ctx context.Context, from entity.NodeID, q rpc.LogRequest) ([]*raft.Log, error) {
	client, err := n.links.Client(from)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, fetchLogTimeout)
	defer cancel()
	list, err := client.LogEntries(ctx, q)
	if err != nil {
		return nil, err
	}
	entries := make([]*raft.Log, len(list))
	for i, e := range list {
		if want := q.From + uint64(i); e.Index != want {
			return nil, fmt.Errorf("response contains log entry %d instead of %d", e.Index, want)
		}
		entries[i] = &raft.Log{Index: e.Index, Term: e.Term, Type: raft.LogType(e.Type), Extensions: e.Extensions, Data: e.Data}
		if e.AppendedAt != 0 {
			entries[i].AppendedAt = time.Unix(0, e.AppendedAt)
		}
	}
	return entries, nil
}

// serveLogEntries returns applied log entries to a leader that must archive them.
func (n *Node) serveLogEntries(_ context.Context, q rpc.LogRequest) ([]rpc.LogEntry, error) {
	r := n.replicas.Running(q.Partition)
	if r == nil {
		return nil, replica.NotHere(q.Partition)
	}
	// An empty response would tell the leader that the entry is lost.
	if r.Applied() < q.From {
		return nil, fault.New(fault.NoQuorum, "replica of partition %d has not applied log entry %d yet", q.Partition, q.From)
	}
	entries, err := r.ReadLog(q.From, servedLogBytes)
	list := make([]rpc.LogEntry, len(entries))
	for i, e := range entries {
		list[i] = rpc.LogEntry{Index: e.Index, Term: e.Term, Type: uint8(e.Type), Extensions: e.Extensions, Data: e.Data}
		if !e.AppendedAt.IsZero() {
			list[i].AppendedAt = e.AppendedAt.UnixNano()
		}
	}
	return list, err
}

// archiveStatus returns the state of the log archives of the partitions that this node leads.
func (n *Node) archiveStatus() []ArchiveStatus {
	if n.archiver == nil {
		return nil
	}
	return n.archiver.Status()
}

// EntryTime returns the time at which an applied log entry of partition p was appended, or the zero
// time if no reachable replica has the entry. It implements [backup.Schedule.EntryTime].
func (n *Node) EntryTime(ctx context.Context, p entity.Partition, index uint64) time.Time {
	// Errors are ignored, because a backup is valid without the time.
	if r := n.replicas.Running(p); r != nil {
		wait, cancel := context.WithTimeout(ctx, time.Second) // A snapshot can be slightly ahead of Applied.
		defer cancel()
		_ = r.Machine().WaitApplied(wait, index)
		if entries, _ := r.ReadLog(index, 0); len(entries) > 0 {
			return entries[0].AppendedAt
		}
	}
	pl, _ := n.tables.Placement(p)
	for _, r := range pl.Replicas {
		if r.Node == n.ID() || !n.members.Alive(r.Node) {
			continue
		}
		if entries, _ := n.fetchLog(ctx, r.Node, rpc.LogRequest{Partition: p, From: index}); len(entries) > 0 {
			return entries[0].AppendedAt
		}
	}
	return time.Time{}
}
