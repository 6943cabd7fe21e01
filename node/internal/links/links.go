package links

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage/entity"
)

// DialTimeout is the time for which a call waits for a new connection. A slower handshake
// continues, and serves a later call.
const DialTimeout = time.Second

// These constants are the timeouts and concurrency limits for RPCs to another node. An RPC that
// forwards proposals lasts until its commands are committed, whereas the other RPCs are served
// quickly from memory.
const (
	proposeCalls   = 8 // maximum number of concurrent RPCs that forward one application's proposals
	proposeTimeout = 5 * time.Second
	indexCalls     = 2
	progressCalls  = 2
)

// Link holds the RPC client and the request queues for one other node.
type Link struct {
	client   *rpc.Client
	propose  forwarder
	index    requestQueue[rpc.ReadIndexRequest, rpc.Index]
	progress requestQueue[rpc.Replica, rpc.ReplicaProgress]

	// heartbeatClient has its own connections. If other calls could occupy them, a heartbeat would
	// wait for a handshake, which can take longer than the election timeout.
	heartbeatClient *rpc.Client

	heartbeats heartbeats
	health     linkHealth
	probes     sync.WaitGroup

	otherCluster atomic.Bool // see [Set.ReachedOtherCluster]
}

// newClient returns a client that reports its calls and responses to l.health.
func (l *Link) newClient(dial func(context.Context) (net.Conn, error)) *rpc.Client {
	c := rpc.NewClient(func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		if err == nil || peer.IsOtherCluster(err) {
			l.otherCluster.Store(err != nil)
		}
		switch {
		case peer.IsBusy(err): // The node is overloaded, but reachable.
			l.health.recordResponse()
		case err == nil, peer.IsSlow(err):
			l.health.recordHandshake()
		}
		return conn, err
	}, DialTimeout)
	c.OnCall = l.health.recordCall
	c.OnResponse = l.health.recordResponse
	return c
}

func newLink(dial func(context.Context) (net.Conn, error)) *Link {
	l := &Link{}
	l.client, l.heartbeatClient = l.newClient(dial), l.newClient(dial)
	l.propose.call = l.client.Propose
	l.index = &coalescer[rpc.ReadIndexRequest, rpc.Index]{call: l.client.ReadIndex, maxCalls: indexCalls, maxBatch: 1024, timeout: replica.IndexTimeout}
	l.progress = &coalescer[rpc.Replica, rpc.ReplicaProgress]{call: l.client.Progress, maxCalls: progressCalls, maxBatch: 1024, timeout: replica.ProgressTimeout}
	l.heartbeats.call = l.heartbeatClient.Heartbeat
	return l
}

// Forward sends a proposal to the link's node and waits for the result. It returns early if ctx is
// canceled or leaderChanged is closed.
func (l *Link) Forward(ctx context.Context, leaderChanged <-chan struct{}, p rpc.Proposal) (rpc.ProposalResult, error) {
	return l.propose.forward(ctx, leaderChanged, p)
}

func (l *Link) close() {
	l.heartbeats.close()
	l.propose.close()
	l.index.close()
	l.progress.close()
	l.probes.Wait()
	l.closeIdle()
}

// closeIdle closes the connections that no call is using.
func (l *Link) closeIdle() {
	l.client.Close()
	l.heartbeatClient.Close()
}

// Config configures a [Set].
type Config struct {
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Log      *slog.Logger
	Failures prometheus.Counter // counts the links that stop responding
}

// Set holds one link per remote node. Links are created on first use. A Set is safe for concurrent
// use.
type Set struct {
	cfg     Config
	network *peer.Network // nil on a standalone node

	connectivity atomic.Pointer[connectivity] // never nil

	leaderless struct {
		sync.RWMutex
		byPeer map[entity.NodeID]LeaderlessTimes // has the peers that responded to the last poll
	}

	mu struct {
		sync.RWMutex
		to     map[entity.NodeID]*Link
		closed bool
	}
}

// New returns an empty Set. Call [Set.Run] to monitor its links, and [Set.Close] to close them.
func New(cfg Config) *Set {
	s := &Set{cfg: cfg}
	s.connectivity.Store(&connectivity{})
	s.mu.to = make(map[entity.NodeID]*Link)
	return s
}

// SetNetwork provides the cluster port, without which no link can be created. It must be called at
// most once, while the node starts.
func (s *Set) SetNetwork(network *peer.Network) { s.network = network }

// Network returns the cluster port, or nil if it is not open yet or the node is standalone.
func (s *Set) Network() *peer.Network { return s.network }

// existing returns the link to the given node, or nil if there is none.
func (s *Set) existing(id entity.NodeID) *Link {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.to[id]
}

// all returns the existing links.
func (s *Set) all() map[entity.NodeID]*Link {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(s.mu.to)
}

// To returns the link to the given node, creating it if necessary.
func (s *Set) To(id entity.NodeID) (*Link, error) {
	if k := s.existing(id); k != nil {
		return k, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if k, ok := s.mu.to[id]; ok {
		return k, nil
	}
	if s.mu.closed {
		return nil, replica.Stopping()
	}
	if s.network == nil {
		return nil, fmt.Errorf("cannot connect to node %s: no cluster secret is configured", id)
	}
	k := newLink(func(ctx context.Context) (net.Conn, error) {
		address, err := s.cfg.Members.Address(id)
		if err != nil {
			return nil, err
		}
		return s.network.Dial(ctx, address, peer.StreamRPC)
	})
	s.mu.to[id] = k
	return k, nil
}

// Client returns the RPC client for the given node.
func (s *Set) Client(id entity.NodeID) (*rpc.Client, error) {
	k, err := s.To(id)
	if err != nil {
		return nil, err
	}
	return k.client, nil
}

// ReachedOtherCluster reports whether the last node that responded at a member's address belongs
// to another cluster.
func (s *Set) ReachedOtherCluster(id entity.NodeID) bool {
	k := s.existing(id)
	return k != nil && k.otherCluster.Load()
}

// ClientAt returns a new RPC client for the node at address. It is used when the node's ID is not
// known.
func (s *Set) ClientAt(address string) (*rpc.Client, error) {
	if s.network == nil {
		return nil, fmt.Errorf("cannot connect to %s: no cluster secret is configured", address)
	}
	return rpc.NewClient(func(ctx context.Context) (net.Conn, error) {
		return s.network.Dial(ctx, address, peer.StreamRPC)
	}, DialTimeout), nil
}

// Close closes all links and waits for their calls to finish.
func (s *Set) Close() {
	s.mu.Lock()
	s.mu.closed = true
	all := s.mu.to
	s.mu.to = nil
	s.mu.Unlock()
	for _, k := range all {
		k.close()
	}
}

// ReadIndex implements [replica.Peers].
func (s *Set) ReadIndex(ctx context.Context, leaderChanged <-chan struct{}, at entity.NodeID, q rpc.ReadIndexRequest) (rpc.Index, error) {
	k, err := s.To(at)
	if err != nil {
		return rpc.Index{}, err
	}
	return k.index.do(ctx, leaderChanged, q)
}

// Progress implements [replica.Peers].
func (s *Set) Progress(p entity.Partition, of entity.Replica, callback func(rpc.ReplicaProgress, error)) {
	k, err := s.To(of.Node)
	if err != nil {
		callback(rpc.ReplicaProgress{}, err)
		return
	}
	k.progress.submit(rpc.Replica{Partition: p, Server: of.ServerID()}, nil, callback)
}
