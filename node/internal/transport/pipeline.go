package transport

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// These constants throttle updates of a follower's commit index. While the leader is sending
// entries continuously, it advances the commit index in its requests only once per interval, so
// that the follower can apply entries in larger, cheaper batches.
const (
	commitIntervalReading = 5 * time.Millisecond  // interval if the follower requested a read index within recentReadWindow
	commitIntervalIdle    = 50 * time.Millisecond // interval if the follower is not serving reads
	recentReadWindow      = 100 * time.Millisecond
)

// targetAppendSize is the target payload size of an AppendEntries request, in bytes. The pipeline
// adds entries to a request until it reaches this size.
const targetAppendSize = 4 << 20

// repeatInterval is the minimum interval between identical empty appends. It is shorter than the
// idle time after which TCP would send keep-alive probes instead.
const repeatInterval = 4 * time.Second

// heartbeatOverdue is the time without a heartbeat response after which no append is dropped.
// Appends use another connection, so they can prevent an election while heartbeats are delayed.
const heartbeatOverdue = 120 * time.Millisecond

// followerState holds the observations about a follower that affect its pipeline.
type followerState struct {
	lastRead      atomic.Int64 // time of the last read index request, in Unix nanoseconds
	lastHeartbeat atomic.Int64 // time of the last heartbeat response, in Unix nanoseconds
	// missedHeartbeat reports that a heartbeat has failed since the last empty append. The follower
	// may have restarted, in which case it needs a new connection and the commit index.
	missedHeartbeat atomic.Bool
}

// interval returns the maximum delay for commit index updates to the follower.
func (f *followerState) interval(now time.Time) time.Duration {
	if now.UnixNano()-f.lastRead.Load() < int64(recentReadWindow) {
		return commitIntervalReading
	}
	return commitIntervalIdle
}

// commitThrottle limits how often the commit index sent to a follower advances. It is not safe for
// concurrent use.
type commitThrottle struct {
	interval func(now time.Time) time.Duration
	onDisk   func(committed uint64) uint64
	lastSent uint64
	at       time.Time
}

// apply sets the commit index in an append request to the follower. A request that contains entries
// repeats the previously sent index until the throttling interval has elapsed. An empty request
// means that the leader has no more entries to send, so it always carries the latest durable commit
// index.
func (n *commitThrottle) apply(req *raft.AppendEntriesRequest) {
	if now := time.Now(); len(req.Entries) == 0 || now.Sub(n.at) >= n.interval(now) {
		n.lastSent = n.onDisk(req.LeaderCommitIndex)
		n.at = now
	}
	req.LeaderCommitIndex = n.lastSent
}

// errPipelineStopped is returned for an append to a pipeline that has stopped.
var errPipelineStopped = errors.New("append pipeline has stopped")

// errRepeated is the result of an append that was not sent; see [pipeline.isRepeated].
var errRepeated = errors.New("repeated empty append was dropped")

// emptyAppend is the content of an append without entries.
type emptyAppend struct {
	previous     position
	term, commit uint64
}

// pipeline implements raft.AppendPipeline, with at most two appends in flight. It stops at the
// first error, rejection or response with a higher term. hashicorp/raft stops reading responses at
// that point, so its sending goroutine would otherwise block forever on the full pipeline.
type pipeline struct {
	cfg            *Config
	link           *link
	head           messageHeader
	commitThrottle commitThrottle // used only by the hashicorp/raft goroutine that sends appends

	lastEmpty   emptyAppend // used only by the same goroutine
	lastEmptyAt time.Time

	leader   *atomic.Pointer[RaftState]
	follower *followerState

	// sent carries the requests that are awaiting a response. It is unbuffered, so that sending on
	// it blocks until the previous response has arrived.
	sent      chan *exchange
	responses chan raft.AppendFuture

	closing    sync.Once
	closed     chan struct{}
	readerDone chan struct{} // closed when the reader goroutine exits
}

// exchange holds an append request and its response.
type exchange struct {
	req   *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	start time.Time
	err   error
}

// Error implements raft.Future. It does not block, because Raft calls it only after the response
// has arrived.
func (e *exchange) Error() error { return e.err }

// Start implements raft.AppendFuture.
func (e *exchange) Start() time.Time { return e.start }

// Request implements raft.AppendFuture.
func (e *exchange) Request() *raft.AppendEntriesRequest { return e.req }

// Response implements raft.AppendFuture.
func (e *exchange) Response() *raft.AppendEntriesResponse { return e.resp }

func startPipeline(l *link, cfg *Config, leader *atomic.Pointer[RaftState], f *followerState) *pipeline {
	p := &pipeline{
		cfg: cfg, link: l, leader: leader, follower: f, head: messageHeader{kindAppend, string(cfg.ID)}, commitThrottle: commitThrottle{interval: f.interval, onDisk: cfg.OnDisk},
		sent: make(chan *exchange), responses: make(chan raft.AppendFuture), closed: make(chan struct{}), readerDone: make(chan struct{}),
	}
	go p.read()
	return p
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.extendBatch(req)
	p.commitThrottle.apply(req)
	e := &exchange{req: req, resp: resp, start: time.Now()}
	if p.isRepeated(req, e.start) {
		e.err = errRepeated
		return e, nil
	}
	if err := p.link.SetWriteDeadline(e.start.Add(p.cfg.RPCTimeout)); err != nil {
		return nil, err
	}
	if err := p.link.write(encodeMessage(p.link.out[:0], &p.head, (*appendRequest)(req))); err != nil {
		return nil, err
	}
	select {
	case p.sent <- e:
		return e, nil
	case <-p.readerDone:
		return nil, errPipelineStopped
	}
}

// isRepeated reports whether req is an empty append that the pipeline has recently sent, and
// otherwise records it. Such a request can be dropped, because the pipeline stops unless the
// follower accepts the original. It gets no response, which would count as contact with the
// follower.
func (p *pipeline) isRepeated(req *raft.AppendEntriesRequest, now time.Time) bool {
	if len(req.Entries) > 0 {
		return false
	}
	content := emptyAppend{position{req.PrevLogEntry, req.PrevLogTerm}, req.Term, req.LeaderCommitIndex}
	inContact := !p.follower.missedHeartbeat.Swap(false) && now.UnixNano()-p.follower.lastHeartbeat.Load() < int64(heartbeatOverdue)
	if inContact && content == p.lastEmpty && now.Sub(p.lastEmptyAt) < repeatInterval {
		return true
	}
	p.lastEmpty, p.lastEmptyAt = content, now
	return false
}

// extendBatch appends further log entries to req, so that a lagging follower catches up quickly.
// Otherwise, hashicorp/raft would send only one small batch each time an entry is added or the
// commit timeout expires, which is slow once writes stop. Raft's next request starts after the last
// entry of the extended request.
//
// Only entries from the request's term are added. This leader created those entries, so their
// presence in the log proves that no later leader has overwritten the entries before them.
func (p *pipeline) extendBatch(req *raft.AppendEntriesRequest) {
	size := 0
	for _, e := range req.Entries {
		size += len(e.Data)
	}
	leader := p.leader.Load()
	if leader == nil || p.cfg.Entry == nil || len(req.Entries) == 0 {
		return
	}
	for next, last := req.Entries[len(req.Entries)-1].Index+1, (*leader).LastIndex(); next <= last && size < targetAppendSize; next++ {
		e := new(raft.Log)
		// Leave an unreadable entry, or an entry from another term, for Raft to handle.
		if p.cfg.Entry(next, e) != nil || e.Term != req.Term {
			break
		}
		req.Entries = append(req.Entries, e)
		size += len(e.Data)
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// read delivers responses to Raft in order. It exits after the first error, rejection or response
// with a higher term, because Raft stops reading responses at that point.
func (p *pipeline) read() {
	defer close(p.readerDone)
	for last := false; !last; {
		var e *exchange
		select {
		case e = <-p.sent:
		case <-p.closed:
			return
		}
		e.err = p.link.SetReadDeadline(time.Now().Add(p.cfg.RPCTimeout))
		if e.err == nil {
			e.err = p.link.readResponse((*appendResponse)(e.resp))
		}
		last = e.err != nil || !e.resp.Success || e.resp.Term > e.req.Term
		if last {
			_ = p.link.Close() // Make any blocked send fail.
		}
		select {
		case p.responses <- e:
		case <-p.closed:
			return
		}
	}
}

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	var err error
	p.closing.Do(func() {
		close(p.closed)
		err = p.link.Close()
	})
	<-p.readerDone
	return err
}
