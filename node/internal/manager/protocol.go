package manager

import (
	"cmp"
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// upgradeProtocol raises the cluster's protocol version to the highest version that all members
// support. It raises it to [protocol.OldestPeer] even without the members that are down, because
// the cluster could otherwise neither serve nor remove them.
func (mg *Manager) upgradeProtocol(ctx context.Context, members []entity.Member, used uint32) error {
	members = slices.DeleteFunc(slices.Clone(members), func(m entity.Member) bool { return m.State == entity.Removed })
	target := uint32(protocol.Newest)
	for _, m := range members {
		target = min(target, m.Protocol)
	}
	if target < protocol.OldestPeer && mg.hasLeftOldRelease(members) {
		target = protocol.OldestPeer
	}
	target = min(target, cmp.Or(mg.cfg.MaxProtocol, target))
	if target <= used {
		return nil
	}
	return mg.cfg.Router.ProposeSystem(ctx, command.SetProtocol{Version: target})
}

// hasLeftOldRelease reports whether a majority of the system partition's voters supports
// [protocol.OldestPeer], and no other member is running. Gossip alone would not suffice, because it
// can miss members that Raft reaches.
func (mg *Manager) hasLeftOldRelease(members []entity.Member) bool {
	isUpgraded := map[entity.NodeID]bool{}
	for _, m := range members {
		isUpgraded[m.ID] = m.Protocol >= protocol.OldestPeer
		if !isUpgraded[m.ID] && mg.cfg.Members.Alive(m.ID) {
			return false
		}
	}
	voters, upgraded := 0, 0
	for _, s := range mg.cfg.Replicas.System().Servers() {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if r, _ := entity.ParseServerID(string(s.ID)); isUpgraded[r.Node] {
			upgraded++
		}
	}
	return upgraded > voters/2
}
