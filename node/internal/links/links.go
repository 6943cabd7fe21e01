package node

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// These constants are the timeouts and concurrency limits for RPCs to another node. An RPC that
// forwards proposals lasts until its commands are committed, whereas the other RPCs are served
// quickly from memory.
const (
	dialTimeout    = time.Second
	proposeCalls   = 8 // maximum number of concurrent RPCs that forward one application's proposals
	proposeTimeout = 5 * time.Second
	indexCalls     = 2
	progressCalls  = 2
)

// link holds the RPC client and the request queues for one other node.
type link struct {
	client   *rpc.Client
	propose  forwarder
	index    coalescer[rpc.ReadIndexRequest, rpc.Index]
	progress coalescer[rpc.Replica, rpc.ReplicaProgress]

	// heartbeatClient has its own connections. If other calls could occupy them, a heartbeat would
	// wait for a handshake, which can take longer than the election timeout.
	heartbeatClient *rpc.Client

	heartbeats heartbeats
	health     linkHealth
	probes     sync.WaitGroup

	otherCluster atomic.Bool // whether the last dial reached a node of another cluster
}

// newClient returns a client that reports its calls and responses to l.health.
func (l *link) newClient(dial func(context.Context) (net.Conn, error)) *rpc.Client {
	c := rpc.NewClient(func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		l.otherCluster.Store(peer.IsOtherCluster(err))
		if peer.IsBusy(err) { // The node is overloaded, but reachable.
			l.health.recordResponse()
		}
		return conn, err
	}, dialTimeout)
	c.OnCall, c.OnResponse = l.health.recordCall, l.health.recordResponse
	return c
}

func newLink(dial func(context.Context) (net.Conn, error)) *link {
	l := &link{}
	l.client, l.heartbeatClient = l.newClient(dial), l.newClient(dial)
	l.propose.call = l.client.Propose
	l.index = coalescer[rpc.ReadIndexRequest, rpc.Index]{call: l.client.ReadIndex, maxCalls: indexCalls, maxBatch: 1024, timeout: replica.IndexTimeout}
	l.progress = coalescer[rpc.Replica, rpc.ReplicaProgress]{call: l.client.Progress, maxCalls: progressCalls, maxBatch: 1024, timeout: replica.ProgressTimeout}
	l.heartbeats.call = l.heartbeatClient.Heartbeat
	return l
}

func (l *link) close() {
	l.heartbeats.close()
	l.propose.close()
	l.index.close()
	l.progress.close()
	l.probes.Wait()
	l.closeIdle()
}

// closeIdle closes the connections that no call is using.
func (l *link) closeIdle() {
	l.client.Close()
	l.heartbeatClient.Close()
}

// links holds one link per remote node. Links are created on first use.
type links struct {
	network *peer.Network // nil on a standalone node
	address func(entity.NodeID) (string, error)

	mu struct {
		sync.RWMutex
		to     map[entity.NodeID]*link
		closed bool
	}
}

func newLinks(network *peer.Network, address func(entity.NodeID) (string, error)) *links {
	l := &links{network: network, address: address}
	l.mu.to = make(map[entity.NodeID]*link)
	return l
}

// existing returns the link to the given node, or nil if there is none.
func (l *links) existing(id entity.NodeID) *link {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.mu.to[id]
}

// all returns the existing links.
func (l *links) all() map[entity.NodeID]*link {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return maps.Clone(l.mu.to)
}

// to returns the link to the given node, creating it if necessary.
func (l *links) to(id entity.NodeID) (*link, error) {
	if k := l.existing(id); k != nil {
		return k, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if k, ok := l.mu.to[id]; ok {
		return k, nil
	}
	if l.mu.closed {
		return nil, replica.Stopping()
	}
	if l.network == nil {
		return nil, fmt.Errorf("cannot connect to node %s: no cluster secret is configured", id)
	}
	k := newLink(func(ctx context.Context) (net.Conn, error) {
		address, err := l.address(id)
		if err != nil {
			return nil, err
		}
		return l.network.Dial(ctx, address, peer.StreamRPC)
	})
	l.mu.to[id] = k
	return k, nil
}

// at returns a new RPC client for the node at address. It is used when the node's ID is not known.
func (l *links) at(address string) (*rpc.Client, error) {
	if l.network == nil {
		return nil, fmt.Errorf("cannot connect to %s: no cluster secret is configured", address)
	}
	return rpc.NewClient(func(ctx context.Context) (net.Conn, error) {
		return l.network.Dial(ctx, address, peer.StreamRPC)
	}, dialTimeout), nil
}

func (l *links) close() {
	l.mu.Lock()
	l.mu.closed = true
	all := l.mu.to
	l.mu.to = nil
	l.mu.Unlock()
	for _, k := range all {
		k.close()
	}
}

// peers implements [replica.Peers] using the node's links.
type peers struct{ n *Node }

// Address implements [replica.Peers].
func (o peers) Address(id entity.NodeID) (string, error) { return o.n.addressOf(id) }

// Alive implements [replica.Peers].
func (o peers) Alive(id entity.NodeID) bool { return o.n.alive(id) }

// IsWorseLeader implements [replica.Peers].
func (o peers) IsWorseLeader(p entity.Partition, id entity.NodeID) bool {
	stored, _ := o.n.peerCorrupt.Load(id)
	corrupt, _ := stored.([]entity.Partition)
	return slices.Contains(corrupt, p) || o.n.hasWorseLinks(id) || o.n.hasWrongClock(id)
}

// ReadIndex implements [replica.Peers].
func (o peers) ReadIndex(ctx context.Context, leaderChanged <-chan struct{}, at entity.NodeID, q rpc.ReadIndexRequest) (rpc.Index, error) {
	k, err := o.n.links.to(at)
	if err != nil {
		return rpc.Index{}, err
	}
	return k.index.do(ctx, leaderChanged, q)
}

// Progress implements [replica.Peers].
func (o peers) Progress(p entity.Partition, of entity.Replica, callback func(rpc.ReplicaProgress, error)) {
	k, err := o.n.links.to(of.Node)
	if err != nil {
		callback(rpc.ReplicaProgress{}, err)
		return
	}
	k.progress.submit(rpc.Replica{Partition: p, Server: of.ServerID()}, nil, callback)
}

// addressOf returns the cluster address of a node. It prefers the address from gossip, which is the
// most recent, and falls back to the member table.
func (n *Node) addressOf(id entity.NodeID) (string, error) {
	if n.gossip != nil {
		if p, ok := n.gossip.Peer(id); ok && p.ClusterAddr != "" {
			return p.ClusterAddr, nil
		}
	}
	view := n.store.State().View(entity.System)
	m, ok, err := tables.Members.Get(view, id)
	if closed := view.Close(); err == nil {
		err = closed
	}
	if err != nil {
		return "", fmt.Errorf("look up address of node %s: %w", id, err)
	}
	if !ok || m.ClusterAddr == "" {
		return "", fmt.Errorf("address of node %s is unknown", id)
	}
	return m.ClusterAddr, nil
}
