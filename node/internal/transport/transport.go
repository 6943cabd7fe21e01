package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage/record"
)

// ErrClosed is returned by operations on a closed transport.
var ErrClosed = errors.New("raft transport is closed")

// Resolver returns the current network address of a node. It is called for every new connection,
// and should use only in-memory state.
type Resolver func(ctx context.Context, id raft.ServerID) (string, error)

// Config configures a Transport.
type Config struct {
	ID      raft.ServerID    // ID of the local server, also used as its Raft address
	Stream  raft.StreamLayer // dials and accepts connections; closed by the transport
	Resolve Resolver         // may be nil if the stream layer never dials

	DialTimeout time.Duration // timeout for resolving an address, and again for dialing it
	RPCTimeout  time.Duration // timeout for a complete RPC; scaled by size for snapshots
	// Hold is the maximum time for which the transport withholds the error of a failed append from
	// Raft. The error is returned sooner if a heartbeat to the peer succeeds.
	Hold time.Duration

	// Heartbeat sends a heartbeat to a peer, and returns the peer's term and whether the peer
	// accepted the sender as leader. The receiving node must pass the heartbeat to TryFastHeartbeat
	// or DeliverHeartbeat. If Heartbeat is nil, heartbeats use the stream layer like other
	// messages.
	Heartbeat func(to raft.ServerID, term uint64) (peerTerm uint64, follows bool, err error)

	// OnDisk returns the smaller of the given commit index and the last log index that is durable
	// on this node. A leader may count itself toward the quorum before its own write is durable,
	// but the commit index that it sends to followers must cover only durable entries.
	OnDisk func(committed uint64) uint64

	// Entry reads a log entry, which lets the pipeline add entries to an append. If Entry is nil,
	// appends contain only the entries chosen by hashicorp/raft.
	Entry func(index uint64, into *raft.Log) error

	// AdmitSender may reject any request from a server, before Raft sees it. The sender receives
	// the error. If AdmitSender is nil, all servers are admitted.
	AdmitSender func(raft.ServerID) error
	// AdmitEntries and AdmitSnapshot may reject a request that would write to the disk, before Raft
	// sees it. The sender receives their error. If they are nil, all requests are admitted.
	AdmitEntries  func(*raft.AppendEntriesRequest) error
	AdmitSnapshot func(*raft.InstallSnapshotRequest) error
	// Rejecting reports whether a peer is known to reject a snapshot of the given size, or entries
	// if the size is 0. The error of a failed request is withheld for as long as that is the case.
	// Rejecting may be nil.
	Rejecting func(id raft.ServerID, snapshotBytes int64) bool
}

// DefaultConfig returns the default configuration. The caller must set Stream, and must also set
// Resolve if the node has peers.
func DefaultConfig(id raft.ServerID) Config {
	return Config{
		ID:          id,
		DialTimeout: time.Second,
		RPCTimeout:  5 * time.Second,
		Hold:        30 * time.Second,
		OnDisk:      func(committed uint64) uint64 { return committed },
	}
}

// RaftState is the subset of the methods of *raft.Raft that the transport uses.
type RaftState interface {
	State() raft.RaftState
	CurrentTerm() uint64
	LastIndex() uint64
	GetConfiguration() raft.ConfigurationFuture
}

// Transport implements raft.Transport and enforces the rules in the package documentation.
type Transport struct {
	cfg     Config
	conns   *connections
	consume chan raft.RPC

	raftState atomic.Pointer[RaftState]
	heartbeat atomic.Pointer[func(raft.RPC)]

	// gate guards the heartbeat fast path. Its read lock is held while the term and state are
	// checked and the heartbeat is delivered.
	gate struct {
		sync.RWMutex
		closed bool // true while Raft is handling a TimeoutNow request
	}

	heartbeatWaiters heartbeatWaiters
	learned          atomic.Pointer[Commit] // most recent argument to LearnCommit

	followers struct {
		sync.Mutex
		byID map[raft.ServerID]*followerState
	}

	installed atomic.Pointer[position] // last entry covered by the most recently installed snapshot

	closing sync.Once
	closed  chan struct{}
	running sync.WaitGroup
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// Start creates a transport and starts accepting connections. Until Attach is called, all messages
// are delivered through Consumer; afterward, heartbeats may take the fast path. Raft closes the
// transport when it shuts down, and calling Close again is safe.
func Start(cfg Config) (*Transport, error) {
	switch {
	case cfg.ID == "":
		return nil, errors.New("raft transport: missing node ID")
	case cfg.Stream == nil:
		return nil, errors.New("raft transport: missing stream layer")
	case cfg.DialTimeout <= 0:
		return nil, fmt.Errorf("raft transport: DialTimeout must be positive (got %v)", cfg.DialTimeout)
	case cfg.RPCTimeout <= 0:
		return nil, fmt.Errorf("raft transport: RPCTimeout must be positive (got %v)", cfg.RPCTimeout)
	case cfg.Hold <= 0:
		return nil, fmt.Errorf("raft transport: Hold must be positive (got %v)", cfg.Hold)
	}
	t := &Transport{cfg: cfg, consume: make(chan raft.RPC), closed: make(chan struct{})}
	t.conns = newConnections(&t.cfg)
	t.running.Go(t.accept)
	return t, nil
}

// Attach connects the transport to its Raft instance, which enables the heartbeat fast path. It
// also lets the transport detect a loss of leadership, at which point the transport stops
// withholding the errors of failed appends (see Config.Hold).
func (t *Transport) Attach(s RaftState) { t.raftState.Store(&s) }

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.consume }

// LocalAddr returns the local server ID, which serves as the Raft address.
func (t *Transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.cfg.ID) }

// EncodePeer implements raft.Transport.
func (t *Transport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte { return []byte(addr) }

// DecodePeer implements raft.Transport.
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler sets the handler for Raft's fast path. The handler is called only while the
// node is a follower in the heartbeat's term.
func (t *Transport) SetHeartbeatHandler(handle func(raft.RPC)) { t.heartbeat.Store(&handle) }

func (t *Transport) setGateClosed(closed bool) {
	t.gate.Lock()
	defer t.gate.Unlock()
	t.gate.closed = closed
}

// waitForFastHeartbeats blocks until all heartbeats currently on the fast path have finished.
func (t *Transport) waitForFastHeartbeats() {
	t.gate.Lock()
	defer t.gate.Unlock()
}

// call sends a request to a peer and reads the response.
func (t *Transport) call(to raft.ServerAddress, kind byte, m, into record.Record) error {
	h := messageHeader{kind, string(t.cfg.ID)}
	if l := t.conns.takeIdle(to); l != nil {
		err := l.roundTrip(&h, m, into, t.cfg.RPCTimeout)
		if t.releaseConn(to, l, err) || errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		// The idle connection may predate a restart of the peer, so retry on a new connection. All
		// requests except snapshots are safe to send twice.
	}
	l, err := t.conns.dial(to)
	if err != nil {
		return err
	}
	err = l.roundTrip(&h, m, into, t.cfg.RPCTimeout)
	t.releaseConn(to, l, err)
	return err
}

// releaseConn returns a connection to the idle pool after an RPC, or closes it if the RPC failed
// with a transport error. It reports whether the peer responded.
func (t *Transport) releaseConn(to raft.ServerAddress, l *link, err error) bool {
	var remoteErr remoteError
	if err != nil && !errors.As(err, &remoteErr) {
		_ = l.Close()
		return false
	}
	t.conns.putIdle(to, l)
	return true
}

// AppendEntries sends a heartbeat or log entries to a peer. Except for heartbeats, errors are
// returned with a delay, as described in the package documentation.
func (t *Transport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	var err error
	if t.cfg.Heartbeat != nil && isHeartbeat(req) {
		resp.Term, resp.Success, err = t.cfg.Heartbeat(id, req.Term)
	} else {
		req.LeaderCommitIndex = t.cfg.OnDisk(req.LeaderCommitIndex)
		err = t.call(target, kindAppend, (*appendRequest)(req), (*appendResponse)(resp))
	}
	s := t.raftState.Load()
	peerHasNewerTerm := err == nil && resp.Term > req.Term
	if peerHasNewerTerm && s != nil && (*s).CurrentTerm() >= resp.Term {
		// The peer rejected a request from an old term, but this replica has since reached the
		// peer's term. Drop the response, because it would make Raft step down even if this replica
		// has been reelected.
		return fmt.Errorf("discarded response from server %s to a request sent in stale term %d", id, req.Term)
	}
	switch {
	case isHeartbeat(req):
		if err == nil {
			t.heartbeatWaiters.notify(id)
			t.follower(id).lastHeartbeat.Store(time.Now().UnixNano())
		} else {
			t.follower(id).missedHeartbeat.Store(true)
		}
	case err != nil:
		t.hold(id, req.Term, 0)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport. Unlike AppendEntries, it returns errors
// immediately, because Raft then falls back to AppendEntries without backing off.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	// Raft has just used the idle connection for an append. A new leader replicates nothing more
	// until this call returns, and a dial would also delay the votes of other partitions.
	l := t.conns.takeIdle(target)
	if l == nil {
		var err error
		if l, err = t.conns.dial(target); err != nil {
			return nil, err
		}
	}
	return startPipeline(l, &t.cfg, &t.raftState, t.follower(id)), nil
}

func (t *Transport) follower(id raft.ServerID) *followerState {
	t.followers.Lock()
	defer t.followers.Unlock()
	if t.followers.byID == nil {
		t.followers.byID = map[raft.ServerID]*followerState{}
	}
	f := t.followers.byID[id]
	if f == nil {
		f = &followerState{}
		t.followers.byID[id] = f
	}
	return f
}

// RecordReadIndexRequest records that a follower has requested a read index. The follower then
// receives the commit index more often, so that its next reads have fewer entries to wait for.
func (t *Transport) RecordReadIndexRequest(id raft.ServerID) {
	t.follower(id).lastRead.Store(time.Now().UnixNano())
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(
	_ raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.call(target, kindVote, (*voteRequest)(req), (*voteResponse)(resp))
}

// RequestPreVote implements raft.Transport. Before sending the request, it waits for heartbeats on
// the fast path to finish. A candidate increments its term only after it receives a pre-vote
// response, so the wait ensures that those heartbeats finish before the term changes.
func (t *Transport) RequestPreVote(
	_ raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	t.waitForFastHeartbeats()
	// A candidate retries sooner than a slow peer completes a handshake. Each retry would otherwise
	// add a handshake, and slow down the others.
	if t.conns.isConnecting(target) {
		return fmt.Errorf("skipped pre-vote request, because a dial of node %s is in progress", target)
	}
	return t.call(target, kindPreVote, (*preVoteRequest)(req), (*preVoteResponse)(resp))
}

// minSnapshotBytesPerTimeout is the minimum transfer rate for snapshots, in bytes per
// Config.RPCTimeout. A slower transfer times out.
const minSnapshotBytesPerTimeout = 256 << 10

// InstallSnapshot implements raft.Transport. Like AppendEntries, it waits before returning an
// error. The wait limits retries, which are expensive because each one copies the whole partition
// to disk.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress,
	req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	err := t.sendSnapshot(target, req, resp, data)
	if err != nil {
		t.hold(id, req.Term, req.Size)
	}
	return err
}

func (t *Transport) sendSnapshot(to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	l, err := t.conns.dial(to)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }()
	if err := l.SetDeadline(time.Now().Add(t.cfg.RPCTimeout * time.Duration(1+req.Size/minSnapshotBytesPerTimeout))); err != nil {
		return err
	}
	if err := l.write(encodeMessage(nil, &messageHeader{kindSnapshot, string(t.cfg.ID)}, (*snapshotRequest)(req))); err != nil {
		return err
	}
	if _, err := io.Copy(l.Conn, data); err != nil {
		return err
	}
	return l.readResponse((*snapshotResponse)(resp))
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(_ raft.ServerID, target raft.ServerAddress, _ *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	return t.call(target, kindTimeoutNow, emptyMessage{}, emptyMessage{})
}

// Close closes the transport and waits for its connections to close. Any RPC errors that the
// transport is withholding (see Config.Hold) are returned immediately.
func (t *Transport) Close() error {
	var err error
	t.closing.Do(func() {
		close(t.closed)
		err = t.cfg.Stream.Close()
		t.conns.closeAll()
	})
	t.running.Wait()
	return err
}

// isHeartbeat reports whether req is a heartbeat, using the same test as the transport in
// hashicorp/raft.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return req.Term != 0 && req.PrevLogEntry == 0 && req.PrevLogTerm == 0 &&
		len(req.Entries) == 0 && req.LeaderCommitIndex == 0
}
