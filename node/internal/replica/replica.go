// Package replica runs one replica of one partition. A replica consists of a Raft instance, a state
// machine, a proposal queue and support for linearizable reads.
//
// The leader accepts commands with [Replica.Enqueue], batches them into log entries and returns the
// outcome of each command. Every replica provides snapshots of its state through [Replica.View].
// After [Replica.Await] returns, a new snapshot includes all writes acknowledged before the given
// time. [Replica.Reconcile] adjusts the group's Raft configuration to match its placement.
//
// A replica calls other nodes through the [Peers] interface. Package node discovers those nodes and
// decides which replicas run locally.
//
// No lock is held during Raft or network calls, and only [Replica.Fail] and applywatch.go hold one
// while they write to disk. Only a scheduler acquires another lock, that of [Permits], while it
// holds its own.
package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/transport"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Raft timeouts. A follower starts an election one to two heartbeat timeouts after its last contact
// with the leader. A leader that cannot reach a quorum steps down within the lease timeout.
const (
	heartbeatTimeout = 450 * time.Millisecond
	// leaderLease is the time after which a leader that cannot reach a quorum steps down. It is
	// long enough for links with a round-trip time of 250 ms. The gap between heartbeats is at most
	// one round trip plus 80 ms when the group is idle, and one round trip plus 170 ms while writes
	// are in flight.
	leaderLease = heartbeatTimeout
	// commitTimeout is the time after which the leader sends its commit index to followers if there
	// are no new entries. Reads on a follower do not wait for this timeout; see advanceCommitIndex.
	commitTimeout = 250 * time.Millisecond
	appendEntries = 16
)

// Config configures a replica.
type Config struct {
	Partition entity.Partition
	Replica   entity.Replica // node ID and replica number
	Store     *storage.Store // the node's store, shared by all of its replicas
	Network   *peer.Network  // nil on a standalone node
	Peers     Peers          // may be nil if Network is nil
	Space     Space          // if nil, disk space is assumed to be unlimited
	Metrics   *Metrics
	// LargeApplies is the node's semaphore for [raftfsm.Config.AdmitLarge]. It must not be nil.
	LargeApplies chan struct{}
	// Permits is shared by the node's replicas. It must not be nil.
	Permits *Permits
	// LargeAppends is the node's lock for large writes to the log. It must not be nil. It is
	// separate so that Raft's main loop never waits for another partition's state machine.
	LargeAppends chan struct{}
	// Transfers, if not nil, is the node's semaphore for leadership transfers that only balance load.
	Transfers chan struct{}

	EntryCommands   int           // maximum number of commands per log entry
	EntryBytes      int           // maximum size of a log entry, in bytes; a larger command gets its own entry
	ProposeTimeout  time.Duration // timeout for the command that a new leader proposes at the start of its term
	ReadTimeout     time.Duration // maximum time that a read waits for the replica to catch up
	SlowApply       time.Duration // duration after which an unfinished state machine apply call is reported as slow
	MarkerLogBytes  uint64        // log growth, in bytes, that triggers a new checkpoint for log truncation
	MarkerMaxAge    time.Duration // maximum time between checkpoints for log truncation, if the log has grown
	TrailingEntries uint64        // number of log entries that are kept before the truncation point
	EarlyElection   bool          // for tests; makes a new group hold its first election without waiting for a timeout

	// Rejects, if not nil, reports whether a Raft message from a node must be rejected. It is called
	// concurrently.
	Rejects func(entity.NodeID) bool

	// CorrectTime, if not nil, converts a reading of the local clock to the time of the majority. It
	// also reports whether that time is known. It must not block.
	CorrectTime func(time.Time) (time.Time, bool)

	// Organization, if not nil, returns the ID of the organization that owns an application, or the
	// zero ID. It is called concurrently, and must return quickly.
	Organization func(entity.AppID) entity.ID

	// ApplicationName returns the name of an application for a [Failure].
	ApplicationName func(entity.AppID) string

	// FatalEntry, if not nil, describes a log entry that has ended earlier processes. The replica
	// then does not start.
	FatalEntry *raftfsm.ApplyError

	// KeepLogFrom, if not nil, returns the index of the first entry that truncation must keep for
	// the log archive. It is called concurrently.
	KeepLogFrom func() uint64

	Log  *slog.Logger
	Halt func(error) // exits the process if it is unsafe to continue; see raftfsm.Config
	// BeforeCommand is [raftfsm.Config.BeforeCommand].
	BeforeCommand func(*command.Command)
	// BeforeLogWrite, if not nil, is called before Raft stores entries, a term or a vote.
	BeforeLogWrite func()
	// Wake notifies the task runner that it should check the partition for work. It is called when
	// the partition's tasks change and when this replica gains or loses leadership. It must return
	// quickly.
	Wake func()
	// Changed is the callback through which the state machine reports applied changes; see
	// [raftfsm.Config].
	Changed func(raftfsm.ChangeScope)
}

// Peers is the interface through which a replica calls other nodes.
type Peers interface {
	// Address returns the current cluster address of a node.
	Address(entity.NodeID) (string, error)
	// Alive reports whether a node is believed to be alive.
	Alive(entity.NodeID) bool
	// MayLead reports whether a node is healthy enough to take over a partition from this node.
	MayLead(entity.Partition, entity.NodeID) bool
	// ReadIndex requests a read index from the leader of a partition. It returns early if ctx is
	// canceled or leaderChanged is closed.
	ReadIndex(ctx context.Context, leaderChanged <-chan struct{}, at entity.NodeID, q rpc.ReadIndexRequest) (rpc.Index, error)
	// Progress requests the replication progress of a replica. It calls callback exactly once with
	// the result. The callback must not block.
	Progress(p entity.Partition, of entity.Replica, callback func(rpc.ReplicaProgress, error))
	// Heartbeat sends a heartbeat to a replica on another node and returns the response. The
	// implementation must limit the rate of heartbeats, because the caller may send the next
	// heartbeat as soon as this call returns. It must also enforce [HeartbeatTimeout].
	Heartbeat(ctx context.Context, to entity.NodeID, h rpc.Heartbeat) (rpc.HeartbeatResponse, error)
}

// Replica is one replica of one partition. Its methods are safe for concurrent use.
type Replica struct {
	cfg Config
	id  raft.ServerID
	log *slog.Logger

	machine      *raftfsm.Machine
	store        *raftlog.Store
	entries      *meteredLog
	fsm          *meteredMachine
	snaps        *raftlog.Snapshots
	trans        *transport.Transport
	raft         *raft.Raft
	queue        *queue
	reads        reads
	commitPoller commitPoller
	allowance    allowance
	watch        applyWatch
	backlog      atomic.Int64 // bytes received since the state machine was last seen idle

	// respondedIndex is the index of the latest log entry whose outcomes were returned to callers
	// early, before the entry's effects were visible to readers.
	respondedIndex atomic.Uint64
	spoolers       spoolers
	checksums      checksums
	copied         atomic.Uint64 // see [Status.Copied]
	// readableTerm is the term in which this replica may serve reads as the leader. It is 0 unless
	// the replica is the leader and has applied the first command of its term.
	readableTerm       atomic.Uint64
	leaderSince        atomic.Int64           // time at which this replica became the leader, in Unix nanoseconds
	standalone         atomic.Bool            // whether this replica is the only server in the configuration
	followerCatchingUp atomic.Bool            // on the leader, whether a live follower is lagging and still needs the log
	heartbeatAcked     chan struct{}          // signaled when a follower acknowledges a heartbeat; has a capacity of one
	pacedAt            atomic.Int64           // result of reads.now at the last signal on heartbeatAcked
	caughtUpIndex      atomic.Uint64          // commit index at which all servers were last observed to be caught up
	leader             atomic.Pointer[Leader] // never nil

	markedBytes     atomic.Uint64 // total bytes appended to the log as of the last marker (log truncation point)
	markedIndex     atomic.Uint64
	markedAt        atomic.Int64 // time of the last marker (log truncation point), in Unix nanoseconds
	hasNoOldEntries atomic.Bool  // whether DiscardOldEntries has succeeded

	failure     atomic.Pointer[Failure]
	failedSince time.Time // time since which a failed replica has had no leader; set before failure
	// failing is held while a failure is stored, so that the write precedes the replica's deletion.
	failing struct {
		sync.Mutex
		closed   bool // set by Close
		shutdown sync.WaitGroup
	}

	opened   chan struct{} // closed when Open returns
	stopped  chan struct{} // closed by shutDown
	shutDown func() error  // calls stopRaft once
	closed   atomic.Bool   // set by Close and Fail; prevents new views
	ctx      context.Context
	stop     context.CancelFunc
	running  sync.WaitGroup
}

// Open starts a replica. If the replica has no stored state and bootstrap is not nil, Open
// bootstraps the Raft group with that configuration; the other servers in the configuration do the
// same. Otherwise, a new replica waits until the leader contacts it. A replica with a stored
// failure does not start; see [Replica.Failure]. The caller must call [Replica.Close].
func Open(cfg Config, bootstrap []raft.Server) (*Replica, error) {
	p := cfg.Partition
	r := &Replica{
		cfg: cfg,
		id:  raft.ServerID(cfg.Replica.ServerID()),
		log: cfg.Log.With("partition", uint32(p)),
	}
	r.reads.epoch = time.Now()
	r.commitPoller.appended = make(chan struct{}, 1)
	r.heartbeatAcked = make(chan struct{}, 1)
	r.ctx, r.stop = context.WithCancel(context.Background())
	r.leader.Store(&Leader{since: time.Now(), changed: make(chan struct{})})
	if err := cfg.Store.Adopt(p, cfg.Replica.Number); err != nil {
		return nil, fmt.Errorf("partition %d: register replica %d: %w", p, cfg.Replica.Number, err)
	}
	r.opened = make(chan struct{})
	r.stopped = make(chan struct{})
	r.shutDown = sync.OnceValue(r.stopRaft)
	defer close(r.opened)
	failure, err := LoadFailure(cfg.Store, p, cfg.Replica.Number)
	if err != nil {
		return nil, err
	}
	if cfg.FatalEntry != nil && !failure.HasBadData() {
		crashed := r.applyFailure(cfg.FatalEntry)
		crashed.Time = time.Now().UnixMilli()
		failure = &crashed
		cfg.Metrics.failures.WithLabelValues(CauseApply).Inc()
	}
	if failure != nil {
		r.failedSince = time.Now()
		r.failure.Store(failure)
		r.logFailure()
		return r, r.shutDown()
	}
	r.queue = newQueue(&r.cfg, r.mayRespondEarly, r.batchDelayLimit)
	r.machine, err = raftfsm.Open(raftfsm.Config{
		Partition: p, State: cfg.Store.State(), Halt: r.onHalt, BeforeCommand: cfg.BeforeCommand, Log: r.log, AdmitLarge: r.admitLarge, AwaitDurable: r.awaitDurable,
		OnConfiguration: r.onConfiguration, OnOutcomes: r.queue.onDecided, OnTasksChanged: cfg.Wake, OnChange: cfg.Changed, OnChecksum: r.onChecksum,
	})
	if cause := cfg.Store.Corrupt()[p]; err != nil && cause != "" && p != entity.System {
		// The failure is not stored, because the next start may be able to read the state.
		r.failedSince = time.Now()
		r.failure.Store(&Failure{Cause: CauseCorrupt, Time: time.Now().UnixMilli(), Error: cause})
		r.logFailure()
		return r, r.shutDown()
	}
	if err == nil {
		err = r.loadCopied()
	}
	if err != nil {
		return nil, fmt.Errorf("partition %d: open state machine: %w", p, err)
	}
	r.store, err = raftlog.Open(cfg.Store, p)
	if err != nil {
		return nil, fmt.Errorf("partition %d: open raft log: %w", p, err)
	}
	if err := r.store.DiscardEntriesBeforeGap(); err != nil {
		return nil, fmt.Errorf("partition %d: discard superseded log entries: %w", p, err)
	}
	if cfg.KeepLogFrom != nil {
		if err := r.store.Hold(cfg.KeepLogFrom, cfg.TrailingEntries); err != nil {
			return nil, fmt.Errorf("partition %d: hold unarchived log entries: %w", p, err)
		}
	}
	r.entries = &meteredLog{Store: r.store, large: cfg.LargeAppends, syncs: cfg.Metrics.logSync, onAppend: r.commitPoller.wake, beforeWrite: cfg.BeforeLogWrite}
	r.fsm = &meteredMachine{Machine: r.machine, beforeApply: r.beforeApply, watchSync: r.watchSync, onRestore: r.recordCopy, applies: cfg.Metrics.apply, opened: time.Now()}
	r.snaps = r.store.Snapshots()
	r.watch.replayEnd = cfg.Store.Log().Last(p)

	logger := newRaftLogger(r.log)
	if err := r.startTransport(); err != nil {
		return nil, fmt.Errorf("partition %d: start transport: %w", p, err)
	}
	if err := r.startRaft(bootstrap, logger); err != nil {
		return nil, fmt.Errorf("open replica of partition %d: %w", p, errors.Join(err, r.trans.Close()))
	}
	r.markedAt.Store(time.Now().UnixNano())
	r.queue.start(r.raft)
	r.startWatchers()
	r.running.Go(r.commitPollLoop)
	r.running.Go(r.paceHeartbeats)
	if r.IsSoleVoter() {
		r.running.Go(func() {
			if err := r.trans.Campaign(r.ctx); err != nil && r.ctx.Err() == nil {
				r.log.Warn("failed to start immediate election", "error", err)
			}
		})
	} else if cfg.EarlyElection && len(bootstrap) > 0 && bootstrap[int(p)%len(bootstrap)].ID == r.id {
		r.running.Go(func() { r.electEarly(bootstrap) })
	}
	return r, nil
}

// electEarly starts the first election of a new group as soon as the other replicas are running. If
// that election fails, the group elects a leader after the usual timeout.
func (r *Replica) electEarly(bootstrap []raft.Server) {
	const poll = 20 * time.Millisecond
	for r.raft.CurrentTerm() <= 1 { // A group that has not held an election is in term 1.
		select {
		case <-time.After(poll):
		case <-r.ctx.Done():
			return
		}
		// Start the election only when all other replicas report a nonzero Raft term, which shows
		// that they are running. Skip this check for the system partition, whose other replicas
		// remain in term 0 until this replica contacts them.
		ready := r.cfg.Partition == entity.System || !slices.ContainsFunc(bootstrap, func(s raft.Server) bool { return s.ID != r.id && !r.hasTerm(s) })
		if ready && r.raft.CurrentTerm() <= 1 {
			_ = r.trans.Campaign(r.ctx)
			return
		}
	}
}

// hasTerm reports whether the replica on server s is running and has a nonzero Raft term.
func (r *Replica) hasTerm(s raft.Server) bool {
	other, ok := entity.ParseServerID(string(s.ID))
	if !ok {
		return false
	}
	result := make(chan bool, 1)
	r.cfg.Peers.Progress(r.cfg.Partition, other, func(st rpc.ReplicaProgress, err error) { result <- err == nil && st.Term > 0 })
	select {
	case ok := <-result:
		return ok
	case <-r.ctx.Done():
		return false
	}
}

func raftConfig(id raft.ServerID, cfg *Config, logger hclog.Logger) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = id
	rc.HeartbeatTimeout = heartbeatTimeout
	rc.ElectionTimeout = heartbeatTimeout
	rc.LeaderLeaseTimeout = leaderLease
	rc.CommitTimeout = commitTimeout
	rc.MaxAppendEntries = appendEntries
	rc.SnapshotInterval = time.Hour
	// Disable automatic snapshots, because the node schedules log truncation for all partitions
	// together.
	rc.SnapshotThreshold = ^uint64(0)
	rc.TrailingLogs = cfg.TrailingEntries
	rc.NoSnapshotRestoreOnStart = true
	rc.NoLegacyTelemetry = true
	rc.Logger = logger
	return rc
}

// startRaft starts the Raft instance. It first bootstraps the group if bootstrap is not nil and the
// replica has no existing state.
func (r *Replica) startRaft(bootstrap []raft.Server, logger hclog.Logger) error {
	rc := raftConfig(r.id, &r.cfg, logger)
	exists, err := raft.HasExistingState(r.entries, r.store, r.snaps)
	if err != nil {
		return fmt.Errorf("check for existing state: %w", err)
	}
	if !exists && bootstrap != nil {
		if err := raft.BootstrapCluster(rc, r.entries, r.store, r.snaps, r.trans, raft.Configuration{Servers: bootstrap}); err != nil {
			return fmt.Errorf("bootstrap raft group: %w", err)
		}
	}
	paced := &pacedLog{meteredLog: r.entries, fsm: r.fsm}
	if r.raft, err = raft.NewRaft(rc, r.fsm, timedLog{paced, r.cfg.CorrectTime}, r.entries, r.snaps, r.trans); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	paced.raft.Store(r.raft)
	servers := r.Servers()
	r.standalone.Store(len(servers) == 1 && servers[0].ID == r.id)
	r.trans.Attach(r.raft)
	r.store.Overlap(func() bool { return r.raft.State() == raft.Leader })
	return nil
}

// Partition returns the replica's partition.
func (r *Replica) Partition() entity.Partition { return r.cfg.Partition }

// Number returns the replica's number.
func (r *Replica) Number() uint32 { return r.cfg.Replica.Number }

// Machine returns the replica's state machine.
func (r *Replica) Machine() *raftfsm.Machine { return r.machine }

// Raft returns the replica's Raft instance. Tests use it to put a group into unusual states.
func (r *Replica) Raft() *raft.Raft { return r.raft }

// mayRespondEarly reports whether the outcomes of a committed entry may be returned before its
// effects are visible to readers. Later reads then wait for those effects: in a group, because
// their read index includes the entry, and on a standalone replica in [Replica.awaitResponded].
//
// A standalone replica otherwise never delays a read, so it responds early only to a single cheap
// command, and not to a large one, whose commit can wait for a flush. It never does so for the
// registry, whose caches do not wait.
func (r *Replica) mayRespondEarly(entry *raft.Log, outcomes []command.Outcome) bool {
	isCheap := len(outcomes) == 1 && outcomes[0].Work <= work.Millisecond && len(entry.Data) <= 16<<10
	if r.standalone.Load() && (!isCheap || r.cfg.Partition == entity.System) {
		return false
	}
	r.respondedIndex.Store(entry.Index)
	return true
}

// awaitResponded blocks until every write that this replica has acknowledged is visible to readers.
// That takes one write to the state database, which can wait for a flush, so the wait is limited.
func (r *Replica) awaitResponded() error {
	index := r.respondedIndex.Load()
	if r.machine.Applied() >= index {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.ReadTimeout)
	defer cancel()
	if r.machine.WaitApplied(ctx, index) == nil {
		return nil
	}
	if r.closed.Load() {
		return NotHere(r.cfg.Partition)
	}
	return r.timeoutError(ctx)
}

// View returns a snapshot of the replica's applied state, including every write that this replica
// has acknowledged. The caller must close the view promptly. View returns a NotHere error if the
// replica is closed, and a NoQuorum error if such a write does not become visible in time.
func (r *Replica) View() (*storage.View, error) {
	if err := r.awaitResponded(); err != nil {
		return nil, err
	}
	return r.checkOpen(r.cfg.Store.State().View(r.cfg.Partition))
}

// LongView is like [Replica.View], but is intended for scans that may take minutes. See
// [storage.State.LongView].
func (r *Replica) LongView() (*storage.View, error) {
	if err := r.awaitResponded(); err != nil {
		return nil, err
	}
	return r.checkOpen(r.cfg.Store.State().LongView(r.cfg.Partition))
}

// checkOpen returns view if the replica is still open. Otherwise it closes the view and returns a
// NotHere error.
func (r *Replica) checkOpen(view *storage.View) (*storage.View, error) {
	if !r.closed.Load() {
		return view, nil
	}
	// The replica was closed, so the view is unsafe to use: its state may already have been
	// deleted.
	return nil, errors.Join(NotHere(r.cfg.Partition), view.Close())
}

// NotHereError is a NotHere error that identifies the affected partition.
type NotHereError struct {
	error
	Partition entity.Partition
	App       entity.AppID // application that the request needs, if it is known
}

// Unwrap returns the underlying error.
func (a NotHereError) Unwrap() error { return a.error }

// NotHere returns an error reporting that this node has no replica of partition p.
func NotHere(p entity.Partition) error {
	return NotHereError{fault.New(fault.NoReplica, "partition %d has no working replica on this node", p), p, entity.NoApp}
}

// LeaderUnreachable returns a NotHere error for a replica of partition p that cannot reach a
// leader. The error wraps [entity.ErrLeaderUnreachable].
func LeaderUnreachable(p entity.Partition) error {
	return NotHereError{fault.Wrap(entity.ErrLeaderUnreachable, fault.NoReplica, "this node cannot reach the leader of partition %d; try again", p), p, entity.NoApp}
}

// Stopping returns an error reporting that the node is shutting down.
func Stopping() error { return fault.New(fault.Stopping, "node is shutting down") }

// Drain waits until all queued and in-flight commands have completed and their effects are visible.
// It does not reject new commands; the node must already have stopped submitting them.
func (r *Replica) Drain(ctx context.Context) error {
	err := r.queue.drain(ctx)
	if err == nil {
		err = r.waitApplied(ctx, r.respondedIndex.Load()) // Only applied entries are archived.
	}
	if err != nil {
		return fmt.Errorf("partition %d: wait for in-flight writes: %w", r.cfg.Partition, err)
	}
	return nil
}

// Close stops the replica and waits for its goroutines to exit. It is safe to call Close after
// [Replica.Drain] has timed out, and more than once.
func (r *Replica) Close() error {
	r.failing.Lock()
	r.failing.closed = true
	r.failing.Unlock()
	r.failing.shutdown.Wait()
	return r.shutDown()
}

func (r *Replica) stopRaft() error {
	defer close(r.stopped)
	r.closed.Store(true)
	r.stop()
	if r.raft == nil {
		return nil
	}
	down := r.raft.Shutdown()
	r.snaps.StopSpooling()
	// Close the transport first to abort any snapshot transfer, because Raft would otherwise wait
	// for the transfer to finish.
	closed := r.trans.Close()
	err := errors.Join(down.Error(), closed)
	r.queue.close()
	r.running.Wait()
	r.readableTerm.Store(0)
	r.reads.close()
	r.spoolers.close()
	return err
}
