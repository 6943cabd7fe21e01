package node

import (
	"context"
	"net"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
)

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

// CheckForwarded returns a NotHere error if this node should decline forwarded requests because it
// cannot reach the leader of the system partition, or because its clock is wrong.
func (n *Node) CheckForwarded() error {
	if n.clock.Check() != nil {
		return replica.NotHere(entity.System)
	}
	if d, _ := n.replicas.System().Leaderless(); d >= links.LeaderlessTimeout {
		return replica.LeaderUnreachable(entity.System)
	}
	return nil
}
