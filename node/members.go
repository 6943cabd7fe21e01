package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// FindMember returns the member with the given ID or name. It returns an EntityNotFound error if no
// member matches, and a Conflict error if several members have the name.
func (n *Node) FindMember(ctx context.Context, nameOrID string) (entity.Member, error) {
	if err := n.replicas.System().Await(ctx, time.Now()); err != nil {
		return entity.Member{}, err
	}
	members, _, err := n.tables.Members()
	if err != nil {
		return entity.Member{}, err
	}
	var found []entity.Member
	for _, m := range members {
		if string(m.ID) == nameOrID {
			return m, nil
		}
		if m.ID.Name() == nameOrID && m.State != entity.Removed {
			found = append(found, m)
		}
	}
	switch len(found) {
	case 0:
		return entity.Member{}, fault.New(fault.EntityNotFound, "node %q is not a member of the cluster", nameOrID)
	case 1:
		return found[0], nil
	}
	return entity.Member{}, fault.New(fault.Conflict, "multiple nodes are named %q; specify a node ID instead", nameOrID)
}

// SetMemberState drains a member, returns it to service or removes it permanently. A removal fails
// with a Conflict error if no other member is active and alive, or if a partition would lose its
// working majority. Unless force is set, it also fails if the node still has a replica of an
// application partition. SetMemberState returns an EntityNotFound error if the member does not
// exist, and may return any error that [Node.Propose] returns.
func (n *Node) SetMemberState(ctx context.Context, id entity.NodeID, state entity.MemberState, force bool) error {
	if state == entity.Removed {
		return n.manager.RemoveMember(ctx, id, force)
	}
	return n.router.ProposeSystem(ctx, command.SetMemberState{ID: id, State: state})
}

// Members returns the cluster members that have not been removed, according to the local member
// table. It does not contact other nodes, so the Report field of each result is nil.
func (n *Node) Members() ([]MemberStatus, error) {
	members, _, err := n.tables.Members()
	var list []MemberStatus
	for _, m := range members {
		if m.State != entity.Removed {
			list = append(list, MemberStatus{Member: m, Alive: n.members.Alive(m.ID)})
		}
	}
	return list, err
}

// SetReplication sets the number of replicas per application partition. The replicas are added or
// removed in the background. It returns an IllegalArgument error unless replicas is 3 or 5, and may
// return any error that [Node.Propose] returns.
func (n *Node) SetReplication(ctx context.Context, replicas uint32) error {
	out, err := n.Propose(ctx, entity.Management, command.Command{Op: command.SetReplication{Replicas: replicas}})
	if err != nil {
		return err
	}
	if out.Fault != nil {
		return out.Fault
	}
	return nil
}
