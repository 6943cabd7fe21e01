package replica

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/transport"
	"github.com/trellisdb/trellis/storage/entity"
)

// reads holds the state for linearizable reads on one replica. It tracks the most recent time at
// which the replica is known to have been up to date. Concurrent reads share one read index request
// to advance that time.
type reads struct {
	epoch time.Time // reference time; the timestamps in this struct are in nanoseconds since epoch
	// fresh is the latest time as of which the replica is known to be up to date: it has applied
	// every write acknowledged before that time. It is 0 until the replica is first confirmed to be
	// up to date.
	fresh atomic.Int64
	index atomic.Uint64 // read index that most recently confirmed the replica to be up to date
	// configured is the timestamp of the last committed configuration change, or 0 if there has
	// been none since the replica was opened.
	configured atomic.Int64
	staleRead  atomic.Int64 // timestamp of the last stale read, or 0 if there has been none
	renewing   atomic.Bool  // whether Replica.Recent has started a background check that the replica is up to date

	first atomic.Uint32 // index of the voter that confirmTerm queries first

	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		next       *Confirmation // next read index request, which has not been sent yet
		requesting bool
		closed     bool
	}
}

// Confirmation represents a read index request that is shared by any number of concurrent reads.
type Confirmation struct {
	done chan struct{}
	// soon is closed when the request completes or briefWaitTimeout elapses. Concurrent reads wait
	// on this channel so that each read does not need its own timer.
	soon        chan struct{}
	overdue     *time.Timer
	requestedAt int64 // timestamp taken just before the request was sent
	index       rpc.Index
	err         error
}

// Wait blocks until the request completes and returns the read index. It returns false if the
// request failed or ctx was canceled.
func (c *Confirmation) Wait(ctx context.Context) (rpc.Index, bool) {
	select {
	case <-c.done:
		return c.index, c.err == nil
	case <-ctx.Done():
		return rpc.Index{}, false
	}
}

func newConfirmation() *Confirmation {
	c := &Confirmation{done: make(chan struct{}), soon: make(chan struct{})}
	c.overdue = time.AfterFunc(briefWaitTimeout, func() { close(c.soon) })
	return c
}

// finish wakes all goroutines that are waiting for c.
func (c *Confirmation) finish() {
	close(c.done)
	if c.overdue.Stop() {
		close(c.soon)
	}
}

// waitBriefly waits for up to briefWaitTimeout and reports whether the request has completed.
func (c *Confirmation) waitBriefly() bool {
	<-c.soon
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

const (
	// briefWaitTimeout is the duration of the initial wait for a read index. Concurrent reads share
	// one timer for this wait. A read that must wait longer allocates its own context with a
	// timeout.
	briefWaitTimeout = 20 * time.Millisecond
	// IndexTimeout is the timeout for a read index request.
	IndexTimeout = 2 * time.Second
	// RecentAge is the maximum staleness of a replica for which [Replica.Recent] returns true.
	RecentAge = 200 * time.Millisecond
	// renewAge is the staleness at which [Replica.Recent] starts a background check that the
	// replica is up to date.
	renewAge = 100 * time.Millisecond
	// readRetryDelay and maxReadRetryDelay bound the backoff after a failed read index request.
	readRetryDelay    = 15 * time.Millisecond
	maxReadRetryDelay = 120 * time.Millisecond
	// hedgeDelay is how long a leader that is confirming its term waits for a minimal quorum of
	// voters to respond before it also queries the remaining voters.
	hedgeDelay = 3 * time.Millisecond
	// staleAfter is the time without a successful confirmation after which a replica is no longer
	// considered ready.
	staleAfter = 5 * time.Second
)

// close rejects new read index requests and waits for the in-flight request to finish.
func (s *reads) close() {
	s.mu.Lock()
	s.mu.closed = true
	s.mu.Unlock()
	s.running.Wait()
}

// now returns the current timestamp, which is always positive.
func (s *reads) now() int64 { return int64(time.Since(s.epoch)) + 1 }

// advance records that the replica has applied all writes acknowledged before the given timestamp.
func (s *reads) advance(to int64) {
	for {
		now := s.fresh.Load()
		if now >= to || s.fresh.CompareAndSwap(now, to) {
			return
		}
	}
}

// IsFreshAsOf reports whether the replica is known to have applied all writes acknowledged before
// the given time. It uses the monotonic clock. A confirmation from the same tick of the clock does
// not count, because a write may have been acknowledged later in that tick.
func (r *Replica) IsFreshAsOf(since time.Time) bool {
	fresh := r.reads.fresh.Load()
	return fresh > 0 && fresh > int64(since.Sub(r.reads.epoch))+1
}

// Recent reports whether the replica belongs to its group's latest configuration and was at most
// [RecentAge] out of date at the given time. If the staleness is approaching that limit, Recent
// starts a background check that the replica is up to date.
func (r *Replica) Recent(since time.Time) bool {
	fresh := r.reads.fresh.Load()
	age := since.Sub(r.reads.epoch) - time.Duration(fresh)
	if fresh == 0 || age > RecentAge {
		return false
	}
	if age > renewAge {
		r.renew()
	}
	return slices.ContainsFunc(r.Servers(), func(s raft.Server) bool { return s.ID == r.id })
}

// renew confirms in the background that the replica is up to date.
func (r *Replica) renew() {
	s := &r.reads
	if !s.renewing.CompareAndSwap(false, true) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return
	}
	s.running.Go(func() {
		defer s.renewing.Store(false)
		ctx, cancel := context.WithTimeout(r.ctx, IndexTimeout)
		defer cancel()
		_ = r.Await(ctx, time.Now()) // Ignore the error. If the check fails, the staleness that Age reports keeps growing.
	})
}

// ConfigAge returns the time since the replica observed the last configuration change, or since it
// was opened if there has been no change.
func (r *Replica) ConfigAge() time.Duration {
	return time.Duration(r.reads.now() - r.reads.configured.Load())
}

// Age returns an upper bound on the staleness of the replica's data, or a negative value if no
// bound is known. The bound also applies to views opened after the call. The age of a standalone
// leader is 0, because no other node can acknowledge a write.
func (r *Replica) Age() time.Duration {
	if r.Standalone() && r.IsLeader() {
		return 0
	}
	fresh := r.reads.fresh.Load()
	if fresh == 0 || r.Standalone() {
		return -1
	}
	return time.Duration(r.reads.now() - fresh)
}

// RecordStaleRead records that the replica has served a read without confirming its freshness.
func (r *Replica) RecordStaleRead() { r.reads.staleRead.Store(r.reads.now()) }

// IsIdle reports whether the replica is ready, knows a leader, has received no entry since it was
// last confirmed to be up to date, and has served no stale read recently.
func (r *Replica) IsIdle() bool {
	const recently = 10 * time.Second
	if at := r.reads.staleRead.Load(); at != 0 && time.Duration(r.reads.now()-at) < recently {
		return false
	}
	return r.Ready() && r.Leader().server != "" && r.reads.index.Load() == r.raft.LastIndex()
}

// Ready reports whether the replica can serve reads and writes and could take over as leader. This
// requires that the group has a leader and that both the replica's log and its state were recently
// confirmed to be up to date.
func (r *Replica) Ready() bool {
	if r.Standalone() {
		return r.IsLeader()
	}
	age := r.Age()
	return age >= 0 && age < staleAfter && r.heldIndex() >= r.reads.index.Load()
}

// Current reports whether the replica leads its group or was recently confirmed to be up to date.
// Unlike [Replica.Ready], it does not require that the replica could take over from the leader.
func (r *Replica) Current() bool {
	if r.IsLeader() {
		return true
	}
	age := r.Age()
	return age >= 0 && age < staleAfter
}

// Behind reports whether this replica is lagging, so that another replica could serve requests
// sooner. A replica is behind only if [Replica.Current] is false. In addition, it must either be
// following a leader or not yet be a member of its group. A member that knows no leader is not
// behind, because the other members may also be waiting for an election; see [Replica.Leaderless].
func (r *Replica) Behind() bool {
	if r.Current() {
		return false
	}
	if leader, ok := r.Leader().Replica(); ok {
		return leader.Node != r.cfg.Replica.Node
	}
	return !slices.ContainsFunc(r.Servers(), func(s raft.Server) bool { return s.ID == r.id })
}

// waitApplied waits until the replica has applied the entry at index, ctx is canceled or the
// replica is closed. The last case matters because a replica that was removed from its group never
// receives the entry.
func (r *Replica) waitApplied(ctx context.Context, index uint64) error {
	if r.machine.Applied() >= index {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	return r.machine.WaitApplied(ctx, index)
}

// Await blocks until the replica has applied all writes acknowledged before the given time, which
// must not be in the future. Possible error codes are NoQuorum and Stopping.
func (r *Replica) Await(ctx context.Context, since time.Time) error {
	if r.Standalone() {
		return r.awaitStandalone()
	}
	return r.await(ctx, since, nil)
}

// AwaitWithin is like [Replica.Await], but also fails after timeout. It allocates a context for the
// timeout only if the read index is slow to arrive, because the context would cost more than the
// rest of the read.
func (r *Replica) AwaitWithin(ctx context.Context, timeout time.Duration, since time.Time) error {
	if r.Standalone() {
		return r.awaitStandalone()
	}
	if r.IsFreshAsOf(since) {
		return nil
	}
	c := r.Confirm()
	if c.waitBriefly() && c.err == nil && r.machine.Applied() >= c.index.Index {
		r.complete(c)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return r.await(ctx, since, c)
}

// complete records that the replica was up to date at the time that the read index request c was
// sent. The replica must already have applied the log up to the resulting read index.
func (r *Replica) complete(c *Confirmation) {
	r.reads.index.Store(c.index.Index)
	r.reads.advance(c.requestedAt)
}

// await implements Await for a group with multiple replicas. If c is not nil, await uses that
// pending request for the first attempt.
func (r *Replica) await(ctx context.Context, since time.Time, c *Confirmation) error {
	for retries := 0; !r.IsFreshAsOf(since); c = nil {
		if c == nil {
			c = r.Confirm()
		}
		select {
		case <-c.done:
		case <-ctx.Done():
			return r.timeoutError(ctx)
		}
		if c.err == nil {
			if err := r.waitApplied(ctx, c.index.Index); err != nil {
				return r.timeoutError(ctx)
			}
			r.complete(c)
			return nil // The request was sent after the read began, even if the clock has not advanced.
		}
		if fault.Is(c.err, fault.Stopping) {
			return c.err
		}
		known := r.Leader()
		// Do not poll without a leader, because hundreds of replicas would take the CPU time that
		// their elections need.
		var retry <-chan time.Time
		if known.server != "" {
			retry = time.After(backoff.Delay(readRetryDelay, maxReadRetryDelay, retries))
		}
		select {
		case <-retry:
			retries++
		case <-known.changed:
			retries = 0
		case <-r.ctx.Done():
			return Stopping()
		case <-ctx.Done():
			return fault.Wrap(c.err, fault.NoQuorum, "partition %d has no leader with a quorum; try again", r.cfg.Partition)
		}
	}
	return nil
}

func (r *Replica) timeoutError(ctx context.Context) error {
	if r.ctx.Err() != nil {
		return Stopping()
	}
	return fault.Wrap(context.Cause(ctx), fault.NoQuorum, "partition %d did not confirm the read in time; try again", r.cfg.Partition)
}

// awaitStandalone implements Await for the only replica of a group. It needs no read index, because
// no other replica can have become the leader and acknowledged writes.
func (r *Replica) awaitStandalone() error {
	if !r.IsLeader() {
		return fault.New(fault.NoQuorum, "partition %d has no leader yet; try again", r.cfg.Partition)
	}
	return r.awaitResponded()
}

// Confirm schedules a read index request and returns a [Confirmation] for its result. Concurrent
// callers may share one request, but the request is always sent after the call to Confirm began.
func (r *Replica) Confirm() *Confirmation {
	s := &r.reads
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.next == nil {
		s.mu.next = newConfirmation()
	}
	c := s.mu.next
	if s.mu.closed {
		s.mu.next = nil
		c.err = Stopping()
		c.finish()
		return c
	}
	if !s.mu.requesting {
		s.mu.requesting = true
		s.running.Go(r.readIndexLoop)
	}
	return c
}

// readIndexLoop sends read index requests until no reads are waiting.
func (r *Replica) readIndexLoop() {
	s := &r.reads
	for {
		s.mu.Lock()
		c := s.mu.next
		s.mu.next = nil
		if c == nil {
			s.mu.requesting = false
			s.mu.Unlock()
			return
		}
		s.mu.Unlock()
		c.requestedAt = s.now()
		ctx, cancel := context.WithTimeout(r.ctx, IndexTimeout)
		start := time.Now()
		c.index, c.err = r.fetchIndex(ctx)
		r.cfg.Metrics.readIndex.Observe(time.Since(start))
		cancel()
		c.finish()
	}
}

// fetchIndex obtains a read index from the leader, which may be this replica.
func (r *Replica) fetchIndex(ctx context.Context) (rpc.Index, error) {
	if r.IsLeader() {
		return r.leaderIndex(ctx)
	}
	known := r.Leader()
	at, ok := known.Replica()
	if !ok || at.Node == r.cfg.Replica.Node {
		return rpc.Index{}, fault.New(fault.NoQuorum, "partition %d has no leader", r.cfg.Partition)
	}
	r.cfg.Metrics.ReadIndexRequests.Inc()
	// Read the current term only after all reads that share this request have been queued. The
	// leader uses the term as proof that this replica had not voted for a newer leader when those
	// reads arrived; see formsQuorum.
	q := rpc.ReadIndexRequest{Partition: r.cfg.Partition, Server: string(r.id), Term: r.raft.CurrentTerm()}
	x, err := r.cfg.Peers.ReadIndex(ctx, known.changed, at.Node, q)
	if err != nil {
		return rpc.Index{}, fault.Wrap(err, fault.NoQuorum, "leader of partition %d did not respond", r.cfg.Partition)
	}
	if !x.OK {
		return rpc.Index{}, fault.New(fault.NoQuorum, "leader of partition %d changed", r.cfg.Partition)
	}
	r.advanceCommitIndex(ctx, &x)
	return x, nil
}

// advanceCommitIndex passes the leader's commit index to the local Raft instance, so that a read
// does not have to wait for the next AppendEntries RPC.
func (r *Replica) advanceCommitIndex(ctx context.Context, x *rpc.Index) {
	if r.machine.Applied() >= x.Index || r.raft.CommitIndex() >= x.Index {
		return
	}
	if r.raft.State() != raft.Follower || r.raft.CurrentTerm() != x.Term {
		return
	}
	_ = r.trans.LearnCommit(ctx, transport.Commit{
		Leader: raft.ServerID(x.Server), Term: x.Term, Index: x.Index, IndexTerm: x.IndexTerm,
	}) // Ignore the error, because Raft also learns the commit index through normal replication.
}

// TryReadIndex returns a read index for another replica without contacting further nodes, which is
// possible if the leader and the requesting replica form a quorum. Otherwise it returns false, and
// the caller must use [Replica.Confirm].
func (r *Replica) TryReadIndex(q *rpc.ReadIndexRequest) (rpc.Index, bool) {
	x, err := r.confirmedIndex(func(term uint64) error {
		r.trans.RecordReadIndexRequest(raft.ServerID(q.Server))
		if !formsQuorum(r.Servers(), r.id, term, q) {
			return fault.New(fault.NoQuorum, "partition %d: the leader and the requesting replica do not form a quorum", r.cfg.Partition)
		}
		return nil
	})
	return x, err == nil
}

// formsQuorum reports whether the leader and the replica that sent the read index request q are
// both in the given term and together form a quorum. If they do, the leader was still the current
// leader when the reads waiting for q arrived. A newer leader would have needed a vote from one of
// the two replicas, which would have advanced that replica's term.
func formsQuorum(servers []raft.Server, leader raft.ServerID, term uint64, q *rpc.ReadIndexRequest) bool {
	voters, both := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == leader || (string(s.ID) == q.Server && q.Term == term) {
			both++
		}
	}
	return both > voters/2
}

// leaderIndex returns a read index after confirming that this replica is still the leader. If a
// quorum is still in the leader's term, no later leader can have been elected before the call.
func (r *Replica) leaderIndex(ctx context.Context) (rpc.Index, error) {
	return r.confirmedIndex(func(term uint64) error { return r.confirmTerm(ctx, term) })
}

// confirmedIndex returns the leader's read index. It first records the commit index, which covers
// every write acknowledged so far. It then calls the given function to verify that no newer leader
// has been elected.
func (r *Replica) confirmedIndex(confirmed func(term uint64) error) (rpc.Index, error) {
	term := r.readableTerm.Load()
	if term == 0 || r.raft.State() != raft.Leader {
		return rpc.Index{}, fault.New(fault.NoQuorum, "this node is not the leader of partition %d", r.cfg.Partition)
	}
	index := r.store.DurableIndex(r.raft.CommitIndex())
	if err := confirmed(term); err != nil {
		return rpc.Index{}, err
	}
	// This replica counts toward the quorum, so verify that it is still the leader of the same term
	// now that the other voters have responded.
	if r.raft.CurrentTerm() != term || r.raft.State() != raft.Leader {
		return rpc.Index{}, fault.New(fault.NoQuorum, "this node is no longer the leader of partition %d", r.cfg.Partition)
	}
	// The entry at the read index is from the current term, because the read index never precedes
	// the leader's first command of the term.
	return rpc.Index{OK: true, Server: string(r.id), Term: term, Index: index, IndexTerm: term}, nil
}

// confirmTerm checks that a quorum, including this replica, is still in the given term. It first
// queries only as many voters as needed, and queries the remaining voters if a request fails or is
// slow.
func (r *Replica) confirmTerm(ctx context.Context, term uint64) error {
	var others []entity.Replica
	voters, self := 0, false
	for _, s := range r.Servers() {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == r.id {
			self = true
			continue
		}
		if other, ok := entity.ParseServerID(string(s.ID)); ok {
			others = append(others, other)
		}
	}
	need := voters/2 + 1
	if self {
		need--
	}
	if need <= 0 {
		return nil
	}
	r.cfg.Metrics.QuorumChecks.Inc()
	type result struct {
		progress rpc.ReplicaProgress
		err      error
	}
	results := make(chan result, len(others)) // buffered so that late responses do not block
	first, sent := int(r.reads.first.Load()), 0
	sendUpTo := func(upTo int) {
		for ; sent < min(upTo, len(others)); sent++ {
			r.cfg.Peers.Progress(r.cfg.Partition, others[(first+sent)%len(others)], func(s rpc.ReplicaProgress, err error) { results <- result{s, err} })
		}
	}
	sendUpTo(need)
	slow := time.NewTimer(hedgeDelay)
	defer slow.Stop()
	for got := 0; got < len(others); {
		select {
		case a := <-results:
			got++
			if a.err == nil && a.progress.Term > term {
				return fault.New(fault.NoQuorum, "this node is no longer the leader of partition %d", r.cfg.Partition)
			}
			if a.err == nil && a.progress.Term == term {
				need--
				if need == 0 {
					return nil
				}
				continue
			}
		case <-slow.C:
		case <-ctx.Done():
			return fault.Wrap(context.Cause(ctx), fault.NoQuorum, "partition %d: timed out waiting for a quorum", r.cfg.Partition)
		}
		if sent < len(others) {
			r.reads.first.Store(uint32((first + 1) % len(others))) // Query a different voter first next time.
			sendUpTo(len(others))
		}
	}
	return fault.New(fault.NoQuorum, "partition %d: a quorum did not confirm this node's leadership", r.cfg.Partition)
}

// HasServer reports whether the server with the given ID is a member of the group. It returns a
// NoQuorum error if this replica cannot confirm that it is the leader.
func (r *Replica) HasServer(ctx context.Context, server string) (bool, error) {
	if _, err := r.leaderIndex(ctx); err != nil {
		return false, err
	}
	for _, s := range r.Servers() {
		if string(s.ID) == server {
			return true, nil
		}
	}
	return false, nil
}
