package node

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// removeMember removes a member permanently; see [Node.SetMemberState].
//
// The state machine does not check that another member remains, so two concurrent removals could
// each rely on the other's node. To prevent this, removals that were checked against the same set
// of removed members share a request ID. The state machine applies the first and ignores the others
// as duplicates. Their callers find that their member still exists, and repeat the check.
func (n *Node) removeMember(ctx context.Context, id entity.NodeID, force bool) error {
	ctx, cancel := withMaxTimeout(ctx, n.cfg.ProposeTimeout)
	defer cancel()
	for {
		if err := n.hosted(entity.System).Await(ctx, time.Now()); err != nil {
			return err
		}
		members, _, err := n.readMembers()
		if err != nil || isRemoved(members, id) {
			return err
		}
		if err := n.checkRemoval(members, id, force); err != nil {
			return err
		}
		out, err := n.proposeIn(ctx, entity.System, command.Command{
			Request: n.removalRequestID(members), App: entity.Management, Op: command.SetMemberState{ID: id, State: entity.Removed},
		})
		if err != nil {
			return err
		}
		if out.Fault != nil {
			return out.Fault
		}
	}
}

// checkRemoval returns an error if a member must not be removed. It must cover every rejection of
// the state machine, because a rejection would be replayed to all removals with that request ID.
func (n *Node) checkRemoval(members []entity.Member, id entity.NodeID, force bool) error {
	if !slices.ContainsFunc(members, func(m entity.Member) bool { return m.ID == id }) {
		return fault.New(fault.EntityNotFound, "node %q is not a member of the cluster", id)
	}
	if !slices.ContainsFunc(members, func(m entity.Member) bool { return m.ID != id && m.State == entity.Active && n.alive(m.ID) }) {
		return fault.New(fault.Conflict, "cannot remove node %s because no other node is active and alive; add, start or activate another node first", id)
	}
	if force {
		return nil
	}
	table, err := n.placements()
	if err != nil {
		return err
	}
	for _, pl := range table {
		if _, hasReplica := pl.Replica(id); hasReplica && pl.Partition != entity.System {
			return fault.New(fault.Conflict, "node %s still has a replica of partition %d; drain the node first or force the removal", id, pl.Partition)
		}
	}
	return nil
}

// removalRequestID returns the request ID of the next removal. All releases must derive the same
// ID. It depends on the cluster ID because a restored cluster starts with a new member table.
func (n *Node) removalRequestID(members []entity.Member) (id command.RequestID) {
	mac := hmac.New(sha256.New, n.cluster.Key[:])
	fmt.Fprintln(mac, "member removal", n.cluster.ID)
	for _, m := range members {
		if m.State == entity.Removed {
			fmt.Fprintln(mac, m.ID)
		}
	}
	copy(id[:], mac.Sum(nil))
	return id
}
