package node

import (
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/health"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// openReplica starts a replica of partition p. See [replica.Open].
func (n *Node) openReplica(p entity.Partition, self entity.Replica, bootstrap []raft.Server) (*replica.Replica, error) {
	fatal, err := recovery.FatalEntry(n.store, p, self.Number)
	if err != nil {
		return nil, err
	}
	return replica.Open(replica.Config{
		Partition: p, Replica: self, Store: n.store, Network: n.network, Peers: peers{n.links, n.members, n.health}, Space: n.disk, Metrics: n.counters.replicas,
		EntryCommands: n.cfg.EntryCommands, EntryBytes: n.cfg.EntryBytes,
		ProposeTimeout: n.cfg.ProposeTimeout, ReadTimeout: n.cfg.ReadTimeout, SlowApply: n.cfg.StallLimit,
		MarkerLogBytes: n.cfg.MarkerLogBytes, MarkerMaxAge: n.cfg.MarkerMaxAge, TrailingEntries: n.cfg.TrailingEntries,
		EarlyElection: n.cfg.Speedup > 1, KeepLogFrom: n.keepLogFrom(p), Rejects: n.links.Rejects, LargeApplies: n.largeApplies, LargeAppends: n.largeAppends,
		Log: n.cfg.Log, Halt: n.halt, Wake: func() { n.tasks.Wake(p) }, Changed: n.notifyListener, Organization: n.Organization, Permits: n.permits,
		BeforeCommand: n.cfg.BeforeCommand, BeforeLogWrite: n.cfg.BeforeLogWrite, Transfers: n.transfers,
		ApplicationName: n.ApplicationName, CorrectTime: n.correctTime, FatalEntry: fatal,
	}, bootstrap)
}

// peers implements [replica.Peers] using the node's components.
type peers struct {
	*links.Set
	members *membership.Tracker
	health  *health.Monitor
}

// Address implements [replica.Peers].
func (o peers) Address(id entity.NodeID) (string, error) { return o.members.Address(id) }

// Alive implements [replica.Peers].
func (o peers) Alive(id entity.NodeID) bool { return o.members.Alive(id) }

// MayLead implements [replica.Peers].
func (o peers) MayLead(p entity.Partition, id entity.NodeID) bool { return o.health.MayLead(p, id) }
