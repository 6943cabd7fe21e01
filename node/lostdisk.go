package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// A node without join addresses that loses its disk creates an empty cluster. The only sign of the
// mistake is that the members of its former cluster keep dialing it. Such a dial is called a claim.

const (
	// claimTimeout is the time for which a claim counts. It exceeds Raft's longest retry backoff.
	claimTimeout = 30 * time.Second
	// claimWait is the time for which a starting node listens for claims, if its cluster is younger
	// than newClusterAge. Leaders and candidates dial their peers at least that often.
	claimWait     = time.Second
	newClusterAge = 24 * time.Hour
)

// mayHaveLostDisk reports whether this node created its cluster empty, and no node has joined it.
func (n *Node) mayHaveLostDisk() bool {
	if n.network == nil || !n.store.Generations().IsBootstrapped() {
		return false
	}
	members, _, err := n.readMembers()
	return err == nil && len(members) <= 1
}

// recordClaim implements [peer.Config.OnOtherCluster].
func (n *Node) recordClaim(from entity.NodeID, cluster entity.ID) {
	if !n.formed.Load() || !n.mayHaveLostDisk() {
		return
	}
	if last := n.lastClaim.Swap(new(time.Now())); last == nil || time.Since(*last) >= claimTimeout {
		n.log.Error("another cluster has a member at this address, so this node has probably lost its disk; rejecting writes",
			"node", from, "cluster", cluster.String(), "runbook", "docs/operations/runbooks/node-lost-its-disk.md")
	}
}

// checkUnclaimed returns a NoQuorum error while another cluster dials this node as its member.
func (n *Node) checkUnclaimed() error {
	if last := n.lastClaim.Load(); last != nil && time.Since(*last) < claimTimeout {
		return fault.New(fault.NoQuorum, "this node created a new cluster, but another cluster has a member at its address; "+
			"restart the node with an empty data directory and --join")
	}
	return nil
}

// awaitClaims delays the start of a new single-node cluster, so that it accepts no write before the
// node's former cluster, if any, has dialed it.
func (n *Node) awaitClaims(ctx context.Context) {
	if n.mayHaveLostDisk() && time.Since(time.UnixMilli(n.cluster.Created)) < newClusterAge {
		select {
		case <-time.After(n.cfg.interval(claimWait)):
		case <-ctx.Done():
		}
	}
}
