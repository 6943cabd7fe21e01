package node

import (
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
)

// CheckLocal returns a NotHere error if another node should handle requests for app. That is the
// case if this node has a wrong clock or no replica of the application's partition, or if the
// replica is catching up, is about to be moved or cannot reach its leader. In the last case, the
// error wraps [entity.ErrLeaderUnreachable]. CheckLocal ignores other errors, because the next
// operation on the application reports them.
func (n *Node) CheckLocal(app entity.AppID) error {
	p, err := n.partitionOf(context.Background(), app)
	if err != nil {
		return nil
	}
	switch r := n.replicas.Running(p); {
	case r == nil || p != entity.System && (n.replicas.IsUnavailable(r) || n.clock.Check() != nil):
		return forApplication(replica.NotHere(p), app)
	case n.links.IsCutOff(r):
		return forApplication(replica.LeaderUnreachable(p), app)
	}
	return nil
}

// CheckLeader returns a NotHere error if another node is known to lead an application's partition
// and is believed to be able to serve requests.
func (n *Node) CheckLeader(ctx context.Context, app entity.AppID) error {
	if p, err := n.partitionOf(ctx, app); err == nil {
		if leader := n.remoteLeader(n.replicas.Running(p)); leader != "" && n.links.MayServe(leader, p) {
			return forApplication(replica.NotHere(p), app)
		}
	}
	return nil
}

// ForwardTargets returns the nodes to which a request that failed with a NotHere error can be
// forwarded, in order of preference. These are the other nodes that have a replica of the
// partition. The probable leader comes first. Nodes that lack a leader, have a slow disk, are
// unreachable or are down come last instead of being omitted, because that information may be out
// of date. If the application has moved since the error, the result can include this node.
func (n *Node) ForwardTargets(err error) []string {
	var a replica.NotHereError
	if !errors.As(err, &a) {
		return nil
	}
	moved := false
	if p, err := n.partitionOf(context.Background(), a.App); err == nil && a.App != entity.NoApp {
		a.Partition, moved = p, p != a.Partition
	}
	pl, err := n.tables.Placement(a.Partition)
	if err != nil {
		return nil
	}
	leader := n.remoteLeader(n.replicas.Running(a.Partition))
	if guess, ok := n.leaderHints.Load(a.Partition); ok && leader == "" {
		leader = guess.(entity.NodeID)
	}
	var up, leaderless, down []string
	for _, r := range pl.Replicas {
		switch {
		case r.Node == n.ID() && moved:
			up = append(up, string(r.Node))
		case r.Node == n.ID():
		case !n.members.Alive(r.Node) || n.links.HasFailed(r.Node):
			down = append(down, string(r.Node))
		case !n.links.MayServe(r.Node, a.Partition) || n.hasSlowDisk(r.Node):
			leaderless = append(leaderless, string(r.Node))
		case r.Node == leader:
			up = slices.Insert(up, 0, string(r.Node))
		default:
			up = append(up, string(r.Node))
		}
	}
	return slices.Concat(up, leaderless, down)
}

// LivePeers returns the IDs of the other nodes that are alive according to the gossip protocol.
func (n *Node) LivePeers() []string {
	if n.gossip == nil {
		return nil
	}
	var others []string
	for _, p := range n.gossip.Peers() {
		if p.ID != n.ID() {
			others = append(others, string(p.ID))
		}
	}
	return others
}

// DialAPI connects to another node's REST API through the cluster port. While that node's accept
// queue is full, DialAPI retries until ctx is done.
func (n *Node) DialAPI(ctx context.Context, node string) (net.Conn, error) {
	address, err := n.members.Address(entity.NodeID(node))
	if err != nil {
		return nil, err
	}
	for retries := 0; ; retries++ {
		conn, err := n.network.Dial(ctx, address, peer.StreamAPI)
		if !peer.IsBusy(err) {
			return conn, err
		}
		backoff.Sleep(ctx, backoff.Delay(5*time.Millisecond, 100*time.Millisecond, retries))
		if ctx.Err() != nil {
			return nil, err
		}
	}
}

// ForwardListener returns the listener that accepts API requests forwarded by other nodes, or nil
// if the node has no cluster secret. The node closes the listener on shutdown.
func (n *Node) ForwardListener() net.Listener { return n.forwarded }

// APIHandler handles a call from the API server of another node. It is called concurrently.
type APIHandler func(path string, body []byte) ([]byte, error)

// HandleAPICalls sets the handler for other nodes' [Node.CallAPI]. Until then, such calls fail.
func (n *Node) HandleAPICalls(handle APIHandler) { n.apiHandler.Store(&handle) }

// CallAPI runs another node's [APIHandler], over a connection that never carries a client's
// request.
func (n *Node) CallAPI(ctx context.Context, node, path string, body []byte) ([]byte, error) {
	client, err := n.links.Client(entity.NodeID(node))
	if err != nil {
		return nil, err
	}
	return client.API(ctx, rpc.APICall{Path: path, Body: body})
}

func (n *Node) serveAPICall(_ context.Context, call rpc.APICall) ([]byte, error) {
	handle := n.apiHandler.Load()
	if handle == nil {
		return nil, fault.New(fault.NoQuorum, "node %s is still starting", n.ID())
	}
	return (*handle)(call.Path, call.Body)
}
