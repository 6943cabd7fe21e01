// Package membership reports which nodes are alive, at which addresses they can be reached, and
// whether this node is still a member of its cluster.
package membership

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ErrRemoved reports that this node was removed from its cluster.
var ErrRemoved = errors.New("this node was removed from the cluster")

// lease is the time for which a confirmation of this node's membership is valid. A repair
// waits equally long after a partition has lost its leader.
const lease = 15 * time.Second

// Config configures a [Tracker].
type Config struct {
	Store    *storage.Store
	Replicas *replica.Set
	Tables   *systables.Reader
	Log      *slog.Logger
}

// Tracker combines gossip with the member table. It is safe for concurrent use.
type Tracker struct {
	cfg           Config
	gossip        atomic.Pointer[gossip.Gossip] // nil on a standalone node
	lastConfirmed atomic.Pointer[time.Time]     // see IsConfirmed
}

// New returns a Tracker. Until [Tracker.SetGossip] is called, it considers no other node alive.
func New(cfg Config) *Tracker { return &Tracker{cfg: cfg} }

// SetGossip provides the gossip protocol. It must be called at most once, while the node starts.
func (t *Tracker) SetGossip(g *gossip.Gossip) { t.gossip.Store(g) }

// Gossip returns the gossip protocol, or nil if it has not started or the node is standalone.
func (t *Tracker) Gossip() *gossip.Gossip { return t.gossip.Load() }

// Self returns the ID of this node.
func (t *Tracker) Self() entity.NodeID { return t.cfg.Store.Identity().NodeID }

// Alive reports whether gossip considers the node to be alive.
func (t *Tracker) Alive(id entity.NodeID) bool {
	if id == t.Self() {
		return true
	}
	g := t.Gossip()
	if g == nil {
		return false
	}
	_, ok := g.Peer(id)
	return ok
}

// Address returns the cluster address of a node. It prefers the address from gossip, which is the
// most recent, and falls back to the member table.
func (t *Tracker) Address(id entity.NodeID) (string, error) {
	if g := t.Gossip(); g != nil {
		if p, ok := g.Peer(id); ok && p.ClusterAddr != "" {
			return p.ClusterAddr, nil
		}
	}
	view := t.cfg.Store.State().View(entity.System)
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

// GossipAddresses returns the last known gossip addresses of other members.
func (t *Tracker) GossipAddresses() []string {
	members, _, err := t.cfg.Tables.Members()
	if err != nil {
		t.cfg.Log.Warn("failed to read member table", "error", err)
		return nil
	}
	var list []string
	for _, m := range members {
		if m.ID != t.Self() && m.State != entity.Removed && m.GossipAddr != "" {
			list = append(list, m.GossipAddr)
		}
	}
	return list
}

// IsConfirmed reports whether this node was a member at some time within lease, and
// is not known to have been removed since.
func (t *Tracker) IsConfirmed() bool {
	system := t.cfg.Replicas.System()
	if system == nil {
		return false
	}
	// Read the age first, so that the member table is at least that recent. The age is briefly
	// unknown when a second node joins, so the last confirmation is stored.
	now := time.Now()
	if age := system.Age(); age >= 0 {
		t.lastConfirmed.Store(new(now.Add(-age)))
	}
	confirmed := t.lastConfirmed.Load()
	if confirmed == nil || now.Sub(*confirmed) > lease {
		return false
	}
	members, err := t.cfg.Tables.CachedMembers()
	return err == nil && !systables.IsRemoved(members, t.Self())
}
