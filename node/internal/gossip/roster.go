package gossip

import (
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/memberlist"

	"github.com/trellisdb/trellis/storage/entity"
)

// These constants limit the size of the roster's records of former peers and of logged events.
const (
	maxLost   = 1024 // maximum number of former peers remembered
	maxLogged = 256  // maximum number of events remembered to suppress duplicate log lines
)

var errForeign = errors.New("node belongs to another cluster")

// roster is the in-memory record of the local node and its peers. It implements the memberlist
// delegate interfaces, through which it receives all node events.
type roster struct {
	log      *slog.Logger
	changed  chan struct{} // signaled when the peers may have changed
	peerLost chan struct{} // signaled when a peer may have been lost, to wake peer discovery
	ignored  atomic.Uint64
	mu       struct {
		sync.RWMutex
		self   Peer
		meta   []byte // encoded metadata of the local node; replaced, never modified in place
		at     netip.AddrPort
		nodes  map[entity.NodeID]node // remote nodes that memberlist considers alive
		lost   map[entity.NodeID]struct{}
		logged map[string]uint64
	}
}

// node is a remote node that memberlist considers alive. It counts as a peer if its metadata can be
// decoded and it does not belong to another cluster.
type node struct {
	peer     Peer
	at       netip.AddrPort
	readable bool
}

var (
	_ memberlist.Delegate         = (*roster)(nil)
	_ memberlist.AliveDelegate    = (*roster)(nil)
	_ memberlist.EventDelegate    = (*roster)(nil)
	_ memberlist.ConflictDelegate = (*roster)(nil)
)

func newRoster(self Peer, meta []byte, at netip.AddrPort, log *slog.Logger) *roster {
	r := &roster{log: log, changed: make(chan struct{}, 1), peerLost: make(chan struct{}, 1)}
	r.mu.self = self
	r.mu.meta = meta
	r.mu.at = at
	r.mu.nodes = make(map[entity.NodeID]node)
	r.mu.lost = make(map[entity.NodeID]struct{})
	r.mu.logged = make(map[string]uint64)
	return r
}

// wake performs a non-blocking send on a channel of capacity one.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// foreign reports whether p belongs to a different cluster than the local node. The caller must
// hold r.mu.
func (r *roster) foreign(p *Peer) bool {
	return !p.Cluster.IsZero() && !r.mu.self.Cluster.IsZero() && p.Cluster != r.mu.self.Cluster
}

// visible reports whether n counts as a peer. The caller must hold r.mu.
func (r *roster) visible(n *node) bool { return n.readable && !r.foreign(&n.peer) }

// firstOccurrence records an occurrence of the event identified by key, and reports whether it is
// the first. Callers use it to log each event only once.
func (r *roster) firstOccurrence(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.mu.logged[key]; !ok && len(r.mu.logged) >= maxLogged {
		clear(r.mu.logged)
	}
	r.mu.logged[key]++
	return r.mu.logged[key] == 1
}

// peer returns the live node with the given ID, which may be the local node.
func (r *roster) peer(id entity.NodeID) (Peer, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if id == r.mu.self.ID {
		return r.mu.self, true
	}
	n, ok := r.mu.nodes[id]
	if !ok || !r.visible(&n) {
		return Peer{}, false
	}
	return n.peer, true
}

// peers returns all live nodes, including the local node, sorted by ID.
func (r *roster) peers() []Peer {
	r.mu.RLock()
	defer r.mu.RUnlock()
	all := make([]Peer, 1, 1+len(r.mu.nodes))
	all[0] = r.mu.self
	for _, n := range r.mu.nodes {
		if r.visible(&n) {
			all = append(all, n.peer)
		}
	}
	slices.SortFunc(all, func(a, b Peer) int { return strings.Compare(string(a.ID), string(b.ID)) })
	return all
}

// suspects reports whether the given node is a former peer.
func (r *roster) suspects(id entity.NodeID) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	_, lost := r.mu.lost[id]
	return lost
}

// addresses returns the gossip addresses of the local node and its peers. It includes both the
// address that each node advertises and the IP address that memberlist resolved it to.
func (r *roster) addresses() (names map[string]bool, resolved map[netip.AddrPort]bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	names = map[string]bool{r.mu.self.GossipAddr: true}
	resolved = map[netip.AddrPort]bool{r.mu.at: true}
	for _, n := range r.mu.nodes {
		if r.visible(&n) {
			names[n.peer.GossipAddr], resolved[n.at] = true, true
		}
	}
	return names, resolved
}

// setSelf replaces the local node's metadata.
func (r *roster) setSelf(self Peer, meta []byte) {
	r.mu.Lock()
	r.mu.self, r.mu.meta = self, meta
	r.mu.Unlock()
	wake(r.changed)
	// Wake peer discovery, because if the local node's cluster ID changed, some nodes may no longer
	// count as peers.
	wake(r.peerLost)
}

// NotifyAlive is called by memberlist before it accepts a node, and whenever a node's metadata
// changes.
//
// A known node is always accepted, even if its new metadata is invalid or names another cluster.
// Rejecting it would make memberlist keep the old metadata, and the node would remain a peer. The
// roster hides such a node instead.
func (r *roster) NotifyAlive(n *memberlist.Node) error {
	id := entity.NodeID(n.Name)
	peer, err := decodePeer(id, n.Meta)

	r.mu.RLock()
	self := id == r.mu.self.ID
	_, known := r.mu.nodes[id]
	if err == nil && r.foreign(&peer) {
		err = errForeign
	}
	r.mu.RUnlock()

	if self || err == nil {
		return nil
	}
	if errors.Is(err, errUnreadable) {
		r.ignored.Add(1)
	}
	if r.firstOccurrence(err.Error() + " " + n.Name) {
		r.log.Warn("node ignored", "node", n.Name, "address", n.Address(), "because", err)
	}
	if known {
		return nil
	}
	return err
}

// NotifyJoin adds a node that has joined or rejoined.
func (r *roster) NotifyJoin(n *memberlist.Node) { r.put(n) }

// NotifyUpdate replaces a node's metadata.
func (r *roster) NotifyUpdate(n *memberlist.Node) { r.put(n) }

func (r *roster) put(n *memberlist.Node) {
	id := entity.NodeID(n.Name)
	peer, err := decodePeer(id, n.Meta)
	ip, _ := netip.AddrFromSlice(n.Addr)

	r.mu.Lock()
	defer r.mu.Unlock()
	if id == r.mu.self.ID {
		return
	}
	r.mu.nodes[id] = node{peer: peer, at: netip.AddrPortFrom(ip.Unmap(), n.Port), readable: err == nil}
	delete(r.mu.lost, id)
	wake(r.changed)
}

// NotifyLeave removes a node that has left or become unresponsive.
func (r *roster) NotifyLeave(n *memberlist.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id := entity.NodeID(n.Name)
	was, known := r.mu.nodes[id]
	if !known {
		return
	}
	delete(r.mu.nodes, id)
	if r.visible(&was) {
		for some := range r.mu.lost {
			if len(r.mu.lost) < maxLost {
				break
			}
			delete(r.mu.lost, some)
		}
		r.mu.lost[id] = struct{}{}
	}
	wake(r.changed)
	wake(r.peerLost)
}

// NotifyConflict is called when memberlist rejects a node that claims the ID of a live node. This
// also happens when a node restarts at a new address before its old address is declared dead. Every
// message from the rejected node repeats the conflict, so it is logged only once per address.
func (r *roster) NotifyConflict(existing, other *memberlist.Node) {
	if r.firstOccurrence(conflictKey(other)) {
		r.log.Warn("node id claimed at a second address",
			"node", existing.Name, "believed", existing.Address(), "refused", other.Address())
	}
}

func conflictKey(n *memberlist.Node) string { return "conflict " + n.Name + " " + n.Address() }

// NodeMeta returns the local node's encoded metadata.
func (r *roster) NodeMeta(int) []byte {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.meta
}

// NotifyMsg discards user messages, which Trellis does not use.
func (r *roster) NotifyMsg([]byte) {}

// GetBroadcasts returns nil, because Trellis sends no user broadcasts.
func (r *roster) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState returns nil, because Trellis adds no data to state exchanges.
func (r *roster) LocalState(bool) []byte { return nil }

// MergeRemoteState discards any user state, which a later release might send.
func (r *roster) MergeRemoteState([]byte, bool) {}
