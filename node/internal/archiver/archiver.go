// Package archiver copies the Raft logs of a node's partitions to the backup store, so that a
// partition can be restored to any point in time. Package backup defines the files.
//
// The leader of a partition uploads applied entries in the steps of a periodic task, and records
// the end of the archive in the task's body. Every replica reads that position from its own state,
// and keeps later entries when it truncates its log, up to a limit for the whole node.
//
// The store, not the task, is the authority on where the archive ends. A new leader continues the
// newest timeline in the store if the timeline's last entry is part of the leader's own history,
// which it verifies by the entry's hash. Otherwise it starts a new timeline with a snapshot.
//
// Nothing in this package runs on the path of a write, and a failure writes nothing to the log.
package archiver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// maxUploads is the number of partitions that a node archives concurrently.
	maxUploads = 2
	// stepTimeout must allow for the upload of a snapshot. Each request has a shorter timeout.
	stepTimeout = 24 * time.Hour
	// flushTimeout is the maximum duration of [Archiver.Flush].
	flushTimeout = 5 * time.Second
)

// Config configures an [Archiver]. It must be the same on all nodes.
type Config struct {
	Store     backup.Store
	Interval  time.Duration // interval between the uploads of a partition
	HoldBytes uint64        // maximum total size of the entries that the node keeps only for the archive
	// StallTimeout is the time without progress after which a node that is low on disk space drops
	// a partition's unarchived entries. Zero means one minute.
	StallTimeout time.Duration
}

// Host is the interface through which an [Archiver] accesses its node.
type Host interface {
	// WakeTask runs an idle task of partition p, if the node leads p. It does not block.
	WakeTask(p entity.Partition, id entity.ID)
	// Snapshot returns a snapshot stream of the current state of r and its size. The caller must
	// close the stream.
	Snapshot(ctx context.Context, r *replica.Replica) (io.ReadCloser, int64, error)
	// FetchLog requests consecutive applied entries of r's partition from other nodes. If no node
	// supplies the first entry, it returns an error only if some replica did not respond or has not
	// applied the entry yet.
	FetchLog(ctx context.Context, r *replica.Replica, from uint64) ([]*raft.Log, error)
}

// Archiver archives the logs of one node. Its methods are safe for concurrent use.
type Archiver struct {
	cfg      Config
	host     Host
	local    *storage.Store // the store of the node, as opposed to the backup store
	replicas *replica.Set
	tables   *systables.Reader
	guard    backup.SpaceGuard
	log      *slog.Logger
	counters counters

	uploads    semaphore
	snapshots  semaphore // has one slot, so that snapshots cannot occupy all uploads or fill the disk
	partitions sync.Map  // maps an entity.Partition to its *partition
}

// position identifies the last archived entry of a partition. Its JSON encoding is the body of the
// partition's task. The zero value means that nothing is archived.
type position struct {
	Cluster  string      `json:"cluster"`
	Timeline string      `json:"timeline"`
	Index    uint64      `json:"index"`
	First    uint64      `json:"first"` // first index of the last segment; 0 if there is none
	Hash     backup.Hash `json:"hash"`  // zero if unknown
}

// partition is the in-memory state of one partition's archive.
type partition struct {
	// pinned, if not 0, is the index of the first entry that the leader needs for the archive. It
	// protects entries that the task's body does not protect yet.
	pinned atomic.Uint64
	// urgent requests an upload before it is due, because the node needs the space.
	urgent       atomic.Bool
	snapshotting atomic.Bool // whether the snapshot of a new timeline is being uploaded

	// These fields are used only by Run.
	stallIndex uint64    // end of the archive at the last check
	stallSince time.Time // time since which an upload after stallIndex has been overdue, or zero

	// These fields are used only by the task's steps and by Flush, which never overlap.
	stepTerm     uint64    // term of the last step
	due          time.Time // time of the next upload in stepTerm
	failures     int       // number of consecutive failed steps
	timeouts     int       // number of consecutive uploads that timed out
	nextTimeline time.Time // earliest time at which this node may start another timeline
	missingSince time.Time // start of the wait for a replica that may have a missing entry

	mu struct {
		sync.Mutex
		term      uint64    // term in which this node, as the leader, last set end
		end       position  // end of the archive; may be ahead of the task's body
		nextCheck time.Time // time at which end must be compared with the store again

		attemptTerm uint64    // term of the last step, to which the following two fields belong
		broken      time.Time // time since which the partition has needed a new timeline, or zero
		err         error     // error of the last step

		backlog   backlog
		heldBytes uint64
	}
}

// New returns an archiver. The node must run its [Archiver.Task] and [Archiver.Run]. The registry
// may be nil.
func New(cfg Config, host Host, local *storage.Store, replicas *replica.Set, tables *systables.Reader, guard backup.SpaceGuard, log *slog.Logger, reg prometheus.Registerer) *Archiver {
	return &Archiver{
		cfg: cfg, host: host, local: local, replicas: replicas, tables: tables,
		guard: guard, log: log.With("part", "archive"), counters: newCounters(reg),
		uploads: make(semaphore, maxUploads), snapshots: make(semaphore, 1),
	}
}

func (a *Archiver) partition(id entity.Partition) *partition {
	p, ok := a.partitions.Load(id)
	if !ok {
		p, _ = a.partitions.LoadOrStore(id, new(partition))
	}
	return p.(*partition)
}

// Task returns the kind of the periodic task that archives each partition's log.
func (a *Archiver) Task() tasks.Kind {
	return tasks.Kind{Name: entity.TaskArchiveLog, Run: a.step, Timeout: stepTimeout, EveryPartition: true}
}

// step archives new entries if an upload is due, and records the end of the archive if it has
// changed. The schedule and failures are kept in memory and not in the task, so that a new leader
// starts immediately and an unavailable store does not make the log grow.
func (a *Archiver) step(ctx context.Context, job *tasks.Job) (tasks.Step, error) {
	r := a.replicas.Running(job.Partition)
	p := a.partition(job.Partition)
	var term uint64
	if r != nil {
		term = r.LeaderTerm()
	}
	if term == 0 {
		return tasks.Step{Idle: true, NotBefore: job.Now.Add(a.cfg.Interval)}, nil
	}
	recorded := a.decode(job.Task.Body)
	urgent := p.urgent.Swap(false) && p.failures == 0 // A failing store still gets its backoff.
	if urgent || term != p.stepTerm || !job.Now.Before(p.due) {
		job.Release()
		more, err := a.archive(ctx, r, term, recorded)
		if ctx.Err() != nil {
			return tasks.Step{}, context.Cause(ctx)
		}
		a.report(job.Partition, term, err)
		p.stepTerm = term
		switch {
		case err != nil:
			p.due = time.Now().Add(backoff.Delay(min(time.Second, a.cfg.Interval), a.cfg.Interval, p.failures-1))
		case more:
			p.due = job.Now
		default:
			p.due = job.Now.Add(a.cfg.Interval)
		}
	}
	end := p.end(term, recorded)
	if end == recorded {
		return tasks.Step{Idle: true, NotBefore: p.due}, nil
	}
	body, err := json.Marshal(end)
	// Keep the due time. If this node's clock is ahead, its current time would stop the next leader.
	return tasks.Step{Body: body, Done: end.Index, NotBefore: time.UnixMilli(job.Task.NotBefore)}, err
}

// report stores, counts and logs the result of a step. It logs ever fewer of consecutive failures,
// because the same failure repeats every few seconds while the store is down.
func (a *Archiver) report(id entity.Partition, term uint64, err error) {
	p := a.partition(id)
	p.mu.Lock()
	p.mu.attemptTerm, p.mu.err = term, err
	p.mu.Unlock()
	if err == nil {
		if p.failures > 0 {
			a.log.Info("log archiving resumed", "partition", id, "attempts", p.failures+1)
		}
		p.failures = 0
		return
	}
	a.counters.failures.Inc()
	p.failures++
	if p.failures&(p.failures-1) == 0 { // attempts 1, 2, 4, 8 and so on
		a.log.Warn("failed to archive log; retrying", "partition", id, "attempts", p.failures, "error", err)
	}
}

// Flush archives the remaining entries of the partitions that have no other voter, and returns
// within five seconds. The node calls it during shutdown, after its tasks and writes have stopped.
// The new position is not recorded; the next start finds it in the store.
func (a *Archiver) Flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	var flushes sync.WaitGroup
	for _, r := range a.replicas.AllRunning() {
		term := r.LeaderTerm()
		if term == 0 || !r.IsSoleVoter() {
			continue
		}
		flushes.Go(func() {
			recorded, err := a.recorded(r.Partition())
			for more := true; more && err == nil; {
				more, err = a.archive(ctx, r, term, recorded)
			}
			if err != nil {
				a.log.Warn("failed to archive log before shutdown; the next start resumes", "partition", r.Partition(), "error", err)
			}
		})
	}
	flushes.Wait()
}

// recorded returns the position in the local copy of a partition's task.
func (a *Archiver) recorded(id entity.Partition) (position, error) {
	view := a.local.State().View(id)
	task, _, err := tables.Tasks.Get(view, tasks.PeriodicTaskID(entity.TaskArchiveLog))
	if err = errors.Join(err, view.Close()); err != nil {
		return position{}, fmt.Errorf("read archive position: %w", err)
	}
	return a.decode(task.Body), nil
}

// decode returns the position in a task's body. It returns the zero position if the body is empty
// or was written by the cluster from which this one was restored.
func (a *Archiver) decode(body []byte) position {
	var pos position
	if json.Unmarshal(body, &pos) != nil || pos.Cluster != a.local.Identity().Cluster.String() {
		return position{}
	}
	return pos
}

// end returns the end of the archive as this node knows it in the given term of its leadership,
// which is 0 on a follower.
func (p *partition) end(term uint64, recorded position) position {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term != 0 && term == p.mu.term {
		return p.mu.end
	}
	return recorded
}

// setBroken records whether the partition needs a new timeline in the given term.
func (p *partition) setBroken(term uint64, broken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !broken || term != p.mu.attemptTerm {
		p.mu.attemptTerm = term
		p.mu.broken = time.Time{}
		p.mu.err = nil
	}
	if broken && p.mu.broken.IsZero() {
		p.mu.broken = time.Now()
	}
}

// semaphore limits concurrency to its capacity.
type semaphore chan struct{}

func (s semaphore) acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s semaphore) release() { <-s }
