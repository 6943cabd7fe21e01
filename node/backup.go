package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/manager"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
)

// backups limits a node's concurrent backup work. A node creates at most one backup at a time. A
// separate limit applies when other nodes request data for their own backups: the node sends them
// at most one partition at a time.
type backups struct {
	creating, sending atomic.Bool
	spools            atomic.Uint64 // sequence number for naming spool directories
}

// Backup returns an archive of all partitions. The archive is generated as the caller reads it. It
// contains every write acknowledged before the call, but each partition is captured at a different
// time after the call.
//
// The system partition is captured last, so that it lists every application that has data in the
// archive. This prevents a restored cluster from reusing an application ID.
//
// The caller must close the archive, and ctx must remain valid until then. Backup returns a
// Conflict error if a backup is already running on this node. Other possible error codes are
// NoQuorum, Overloaded, DiskFull and Stopping.
func (n *Node) Backup(ctx context.Context) (io.ReadCloser, error) {
	if n.stopping.Load() {
		return nil, replica.Stopping()
	}
	// Check the disk now, because an error in the stream reaches a client only as a truncation.
	if err := n.checkBackupSpace(); err != nil {
		return nil, err
	}
	if !n.backups.creating.CompareAndSwap(false, true) {
		return nil, fault.New(fault.Conflict, "another backup is already running on this node")
	}
	startTime := time.Now()
	wait, cancel := context.WithTimeout(ctx, n.cfg.ReadTimeout)
	defer cancel()
	// Check for a quorum now, so that the caller can report a lost quorum before it starts
	// streaming the archive.
	b := &backupReader{node: n, ctx: ctx, startTime: startTime}
	err := n.awaitLeaders(wait)
	if err == nil {
		b.cluster, b.moves, err = n.readLayout(ctx)
	}
	if err != nil {
		n.backups.creating.Store(false)
		return nil, err
	}
	b.archive = archive.NewWriter(archive.Manifest{
		Cluster: b.cluster.ID.String(), Created: startTime.UTC(), Partitions: b.cluster.Partitions, Version: n.cfg.Version,
	}, b.checkedSection)
	n.log.Info("backup started", "partitions", b.cluster.Partitions+1)
	return b, nil
}

// EstimateBackupSize returns the disk usage that the reachable nodes last measured for one replica
// of each partition, in bytes. A backup has about that size, because it uses the same compression.
func (n *Node) EstimateBackupSize(ctx context.Context) (int64, error) {
	members, _, err := n.tables.Members()
	if err != nil {
		return 0, err
	}
	var size int64
	for _, load := range status.MergeLoads(n.reports.Fetch(ctx, members)) {
		size += int64(load.Bytes) // #nosec G115 -- the size of a replica is far below 2^63
	}
	return size, nil
}

// readLayout performs a linearizable read of the cluster record and the moves.
func (n *Node) readLayout(ctx context.Context) (cluster entity.Cluster, moves []entity.Move, err error) {
	moves, err = n.Moves(entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()}))
	if err != nil {
		return cluster, moves, err
	}
	cluster, _, err = n.tables.ReadCluster()
	return cluster, moves, err
}

// awaitLeaders waits until every partition has a leader. If ctx expires first, it returns a
// NoQuorum error that names the partitions without one.
func (n *Node) awaitLeaders(ctx context.Context) error {
	if err := n.replicas.System().Await(ctx, time.Now()); err != nil {
		return err
	}
	members, _, err := n.tables.Members()
	if err != nil {
		return err
	}
	led := map[entity.Partition]bool{}
	for {
		for _, report := range n.reports.Fetch(ctx, members) {
			for _, s := range report.Partitions {
				led[s.Partition] = led[s.Partition] || (s.Ready && s.Leader != "")
			}
		}
		var missing []string
		for p := range entity.Partition(n.Cluster().Partitions) {
			if !led[p+1] {
				missing = append(missing, fmt.Sprint("partition ", p+1))
			}
		}
		if len(missing) == 0 {
			return nil
		}
		if !backoff.Sleep(ctx, manager.ReconcileInterval) {
			return fault.New(fault.NoQuorum, `cannot start a backup without a leader for %s; see "trellis cluster status"`, strings.Join(missing, ", "))
		}
	}
}

// backupReader is a backup in progress. It stores a context because Read does not take one.
type backupReader struct {
	node      *Node
	ctx       context.Context
	startTime time.Time
	cluster   entity.Cluster // as of the start
	moves     []entity.Move  // as of the start
	archive   *archive.Writer
	bytes     int64
	err       error // sticky read error; io.EOF means the archive is complete
	closed    bool
}

// Read implements io.Reader.
func (b *backupReader) Read(p []byte) (n int, err error) {
	switch {
	case b.err != nil:
		return 0, b.err
	case b.node.stopping.Load():
		err = replica.Stopping()
	case b.ctx.Err() != nil:
		err = context.Cause(b.ctx)
	default:
		n, err = b.archive.Read(p)
	}
	b.bytes += int64(n)
	b.err = err
	return n, err
}

// Close stops the backup and deletes its temporary files.
func (b *backupReader) Close() error {
	if b.closed {
		return nil
	}
	b.closed = true
	err := b.archive.Close()
	b.node.backups.creating.Store(false)
	log := b.node.log.With("bytes", b.bytes, "took", time.Since(b.startTime))
	switch {
	case errors.Is(b.err, io.EOF):
		// Only the reader can report that the backup is stored.
		log.Info("finished reading data for backup")
	case b.err == nil:
		log.Warn("backup abandoned by reader")
	default:
		log.Warn("backup failed", "error", b.err)
	}
	return err
}

// checkedSection is like section, but fails at the last partition if the backup may be incomplete.
func (b *backupReader) checkedSection(p entity.Partition) (archive.Section, error) {
	s, err := b.section(p)
	if err != nil {
		return s, err
	}
	if p != entity.System {
		return s, nil
	}
	cluster, moves, err := b.node.readLayout(b.ctx)
	if err == nil && cluster.Partitions != b.cluster.Partitions {
		err = fault.New(fault.Conflict, "partitions were added during the backup; try again")
	}
	for _, m := range moves {
		// The target may have been captured before the activation, and the source after the cleanup.
		// The cleanup waits for backups, but not for those of nodes that it cannot reach.
		if m.State == entity.MoveDone && m.To < m.From && !slices.Contains(b.moves, m) {
			err = fault.New(fault.Conflict, "move %d finished during the backup; try again", m.ID)
		}
	}
	if err != nil {
		return archive.Section{}, errors.Join(err, s.Close())
	}
	return s, nil
}

// section opens the data of partition p for inclusion in the backup archive. It uses the local
// replica if possible, and a replica on another node otherwise.
func (b *backupReader) section(p entity.Partition) (archive.Section, error) {
	errs := []error{fault.New(fault.NoQuorum, "no reachable node has an up-to-date replica")}
	if r := b.node.replicas.Running(p); r != nil {
		s, err := b.node.spool(b.ctx, r, b.startTime)
		if err == nil || !(fault.Is(err, fault.NoReplica) || fault.Is(err, fault.NoQuorum)) {
			return archive.Section(s), err
		}
		errs = append(errs, err) // The local replica is being removed or is lagging, so try the other replicas.
	}
	pl, err := b.node.tables.Placement(p)
	if err != nil {
		return archive.Section{}, err
	}
	for _, r := range pl.Replicas {
		if r.Node == b.node.ID() || !b.node.members.Alive(r.Node) {
			continue
		}
		client, err := b.node.links.Client(r.Node)
		if err != nil {
			return archive.Section{}, err
		}
		s, err := client.Spool(b.ctx, p)
		if err == nil {
			return archive.Section(s), nil
		}
		errs = append(errs, fmt.Errorf("fetch snapshot from node %s: %w", r.Node, err))
	}
	return archive.Section{}, errors.Join(errs...)
}

// serveSpool returns the contents of this node's replica of partition p for a backup running on
// another node.
func (n *Node) serveSpool(ctx context.Context, p entity.Partition) (rpc.SpoolReader, error) {
	r := n.replicas.Running(p)
	if r == nil {
		return rpc.SpoolReader{}, replica.NotHere(p)
	}
	if !n.backups.sending.CompareAndSwap(false, true) {
		return rpc.SpoolReader{}, fault.New(fault.Overloaded, "another backup is reading from this node")
	}
	s, err := n.spool(ctx, r, time.Now())
	if err != nil {
		n.backups.sending.Store(false)
		return rpc.SpoolReader{}, err
	}
	s.ReadCloser = &remoteSpool{s.ReadCloser, n}
	return s, nil
}

// remoteSpool is a temporary on-disk copy of a partition that is being streamed to another node.
type remoteSpool struct {
	io.ReadCloser
	node *Node
}

// Close deletes the temporary copy of the partition, which allows this node to serve the next
// backup request from another node.
func (l *remoteSpool) Close() error {
	err := l.ReadCloser.Close()
	l.node.backups.sending.Store(false)
	return err
}

// spool writes the state of r to temporary files and opens them for reading. The state includes
// every write acknowledged before the given time. Closing the result deletes the files.
func (n *Node) spool(ctx context.Context, r *replica.Replica, since time.Time) (rpc.SpoolReader, error) {
	if err := n.checkBackupSpace(); err != nil {
		return rpc.SpoolReader{}, err
	}
	return n.spoolIntoReserve(ctx, r, since)
}

// checkBackupSpace returns a DiskFull error while free space is below the reserve.
func (n *Node) checkBackupSpace() error {
	if n.DiskFull() {
		return fault.New(fault.DiskFull, "disk is nearly full; backups are rejected until space is freed")
	}
	return nil
}

// spoolIntoReserve is like [Node.spool], but also runs while free space is below the reserve. It
// fails when half of the reserve is left.
func (n *Node) spoolIntoReserve(ctx context.Context, r *replica.Replica, since time.Time) (rpc.SpoolReader, error) {
	// The empty cluster of a node that lost its disk must not write to its former cluster's store.
	if err := n.guard.Err(); err != nil {
		return rpc.SpoolReader{}, err
	}
	dir := fmt.Sprintf("backup-%d-%d", r.Partition(), n.backups.spools.Add(1))
	return r.Spool(ctx, since, n.store.FS().PathJoin(n.store.SpoolDir(), dir))
}
