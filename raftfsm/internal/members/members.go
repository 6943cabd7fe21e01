package raftfsm

import (
	"encoding/binary"
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// readMember reads a cluster member, including uncommitted changes in the current batch.
func (m *Machine) readMember(id entity.NodeID) (entity.Member, bool, error) {
	member, ok, err := storage.ReadMember(m.batch, id)
	if err != nil {
		err = fmt.Errorf("read member %s: %w", id, err)
	}
	return member, ok, err
}

func (m *Machine) putMember(cmd *command.Command, op *command.PutMember) (result, error) {
	next := op.Member
	if !entity.ValidNodeName(next.ID.Name()) || next.State == entity.Removed {
		return result{}, command.Reject(fault.IllegalArgument, "invalid node ID or state in join request from %q", command.Excerpt(string(next.ID)))
	}
	old, known, err := m.readMember(next.ID)
	if err != nil {
		return result{}, err
	}
	if known {
		if old.State == entity.Removed {
			return result{}, command.Reject(fault.Conflict, "node %s was removed from the cluster; it must rejoin with an empty data directory", next.ID)
		}
		next.State, next.Joined = old.State, old.Joined
	}
	if err := m.claimNodeName(next.ID, op.Replaces); err != nil {
		return result{}, err
	}
	m.writeMember(&next)
	m.touch(cmd.App, "")
	return result{}, nil
}

// claimNodeName registers the name of the node id. If the name currently belongs to the cluster
// member that this node replaces, that member is marked as removed. Because claimNodeName writes to
// the batch, putMember must call it only after all other checks have passed.
func (m *Machine) claimNodeName(id, replaces entity.NodeID) error {
	key := keys.AppendNode(nil, id.Name())
	owner, ok, err := m.batch.Get(nil, key)
	if err != nil {
		return fmt.Errorf("look up node name %s: %w", id.Name(), err)
	}
	if ok && string(owner) != string(id) {
		other, ok, err := m.readMember(entity.NodeID(owner))
		if err != nil {
			return err
		}
		if !ok {
			return fault.New(fault.Corrupt, "node %s has a name entry but no member record", owner)
		}
		if other.State != entity.Removed {
			if other.ID != replaces {
				return command.Reject(fault.Conflict, "node name %s is already in use by %s", id.Name(), other.ID)
			}
			other.State = entity.Removed
			m.writeMember(&other)
		}
	}
	m.batch.Set(key, []byte(id))
	return nil
}

func (m *Machine) writeMember(member *entity.Member) {
	m.key = keys.AppendMember(m.key[:0], member.ID)
	m.value = entity.AppendMember(m.value[:0], member)
	m.batch.Set(m.key, m.value)
}

func (m *Machine) setMemberState(cmd *command.Command, op *command.SetMemberState) (result, error) {
	if op.State < entity.Active || op.State > entity.Removed {
		return result{}, command.Reject(fault.IllegalArgument, "unknown member state %d", op.State)
	}
	member, ok, err := m.readMember(op.ID)
	switch {
	case err != nil:
		return result{}, err
	case !ok:
		return result{}, command.Reject(fault.EntityNotFound, "node %s is not a member of the cluster", command.Excerpt(string(op.ID)))
	case member.State == op.State:
		return result{}, nil
	case member.State == entity.Removed:
		return result{}, command.Reject(fault.Conflict, "node %s was permanently removed from the cluster", op.ID)
	}
	member.State = op.State
	m.writeMember(&member)
	m.touch(cmd.App, "")
	return result{}, nil
}

func (m *Machine) setPlacements(cmd *command.Command, op *command.SetPlacements) (result, error) {
	for i := range op.Placements {
		p := &op.Placements[i]
		if err := checkPlacement(p); err != nil {
			return result{}, err
		}
		old, _, err := storage.ReadPlacement(m.batch, p.Partition)
		if err != nil {
			return result{}, fmt.Errorf("read placement of partition %d: %w", p.Partition, err)
		}
		if p.Version != old.Version+1 {
			return result{}, command.Reject(fault.Conflict, "placement of partition %d was modified concurrently", p.Partition)
		}
		if p.Next < old.Next || (old.Formed && !p.Formed) {
			return result{}, command.Reject(fault.IllegalArgument, "new placement of partition %d is older than the current one", p.Partition)
		}
		for _, other := range op.Placements[:i] {
			if other.Partition == p.Partition {
				return result{}, command.Reject(fault.IllegalArgument, "duplicate placement for partition %d", p.Partition)
			}
		}
	}
	for i := range op.Placements {
		m.key = keys.AppendPlacement(m.key[:0], op.Placements[i].Partition)
		m.value = entity.AppendPlacement(m.value[:0], &op.Placements[i])
		m.batch.Set(m.key, m.value)
	}
	m.touch(cmd.App, "")
	return result{}, nil
}

func checkPlacement(p *entity.Placement) error {
	if len(p.Replicas) == 0 {
		return command.Reject(fault.IllegalArgument, "placement of partition %d has no replicas", p.Partition)
	}
	voters := 0
	for i, r := range p.Replicas {
		if r.Number == 0 || r.Number >= p.Next || r.Node == "" {
			return command.Reject(fault.IllegalArgument, "placement of partition %d contains invalid replica %s", p.Partition, r.ServerID())
		}
		if r.Voter {
			voters++
		}
		for _, other := range p.Replicas[:i] {
			if other.Node == r.Node || other.Number == r.Number {
				return command.Reject(fault.IllegalArgument, "placement of partition %d contains duplicate replica %s", p.Partition, r.ServerID())
			}
		}
	}
	if voters == 0 {
		return command.Reject(fault.IllegalArgument, "placement of partition %d has no voters", p.Partition)
	}
	return nil
}

func (m *Machine) setProtocol(cmd *command.Command, op *command.SetProtocol) (result, error) {
	now, err := storage.ReadProtocol(m.batch)
	if err != nil {
		return result{}, fmt.Errorf("read protocol version: %w", err)
	}
	if op.Version <= now {
		return result{}, nil
	}
	if op.Version > entity.Protocol { // Halt, because later log entries may also require the newer protocol.
		return result{}, entity.CheckProtocol(op.Version)
	}
	m.key = keys.AppendProtocol(m.key[:0])
	m.value = binary.AppendUvarint(m.value[:0], uint64(op.Version))
	m.batch.Set(m.key, m.value)
	m.touch(cmd.App, "")
	return result{}, nil
}

func (m *Machine) setReplication(op *command.SetReplication) (result, error) {
	if op.Replicas != 3 && op.Replicas != 5 {
		return result{}, command.Reject(fault.IllegalArgument, "replicas must be 3 or 5 (got %d)", op.Replicas)
	}
	m.key = keys.AppendReplication(m.key[:0])
	m.value = storage.AppendNumber(m.value[:0], op.Replicas)
	m.batch.Set(m.key, m.value)
	return result{}, nil
}
