// Package members applies the commands that change the cluster's members, the placement of its
// partitions and its protocol version.
package members

import (
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// readMember reads a cluster member, including uncommitted changes in the current batch.
func readMember(tx *txn.Tx, id entity.NodeID) (entity.Member, bool, error) {
	member, ok, err := tables.Members.Get(tx.Batch, id)
	if err != nil {
		err = fmt.Errorf("read member %s: %w", id, err)
	}
	return member, ok, err
}

// Put applies a [command.PutMember].
func Put(tx *txn.Tx, op *command.PutMember) (txn.Result, error) {
	next := op.Member
	if !entity.ValidNodeName(next.ID.Name()) || next.State == entity.Removed {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invalid node ID or state in join request from %q", command.Excerpt(string(next.ID)))
	}
	old, known, err := readMember(tx, next.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if known {
		if old.State == entity.Removed {
			return txn.Result{}, command.Reject(fault.Conflict, "node %s was removed from the cluster; it must rejoin with an empty data directory", next.ID)
		}
		next.State = old.State
		next.Joined = old.Joined
		next.DownSince = old.DownSince
	}
	if err := claimNodeName(tx, next.ID, op.Replaces); err != nil {
		return txn.Result{}, err
	}
	writeMember(tx, &next)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

// claimNodeName registers the name of the node id. If the name currently belongs to the cluster
// member that this node replaces, that member is marked as removed. Because claimNodeName writes to
// the batch, Put must call it only after all other checks have passed.
func claimNodeName(tx *txn.Tx, id, replaces entity.NodeID) error {
	owner, ok, err := tables.NodeNames.Get(tx.Batch, id.Name())
	if err != nil {
		return fmt.Errorf("look up node name %s: %w", id.Name(), err)
	}
	if ok && owner != id {
		other, ok, err := readMember(tx, owner)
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
			writeMember(tx, &other)
		}
	}
	tables.NodeNames.Put(tx.Batch, id.Name(), id)
	return nil
}

func writeMember(tx *txn.Tx, member *entity.Member) {
	tables.Members.Put(tx.Batch, member.ID, *member)
}

// SetState applies a [command.SetMemberState].
func SetState(tx *txn.Tx, op *command.SetMemberState) (txn.Result, error) {
	if op.State < entity.Active || op.State > entity.Removed {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "unknown member state %d", op.State)
	}
	member, ok, err := readMember(tx, op.ID)
	switch {
	case err != nil:
		return txn.Result{}, err
	case !ok:
		return txn.Result{}, command.Reject(fault.EntityNotFound, "node %s is not a member of the cluster", command.Excerpt(string(op.ID)))
	case member.State == op.State:
		return txn.Result{}, nil
	case member.State == entity.Removed:
		return txn.Result{}, command.Reject(fault.Conflict, "node %s was permanently removed from the cluster", op.ID)
	}
	member.State = op.State
	writeMember(tx, &member)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

// SetDown applies a [command.SetMemberDown].
func SetDown(tx *txn.Tx, op *command.SetMemberDown) (txn.Result, error) {
	member, ok, err := readMember(tx, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if ok {
		member.DownSince = op.Since
		writeMember(tx, &member)
	}
	return txn.Result{}, nil
}

// SetPlacements applies a [command.SetPlacements].
func SetPlacements(tx *txn.Tx, op *command.SetPlacements) (txn.Result, error) {
	for i := range op.Placements {
		p := &op.Placements[i]
		if err := checkPlacement(tx, p); err != nil {
			return txn.Result{}, err
		}
		old, _, err := tables.Placements.Get(tx.Batch, p.Partition)
		if err != nil {
			return txn.Result{}, fmt.Errorf("read placement of partition %d: %w", p.Partition, err)
		}
		if p.Version != old.Version+1 {
			return txn.Result{}, command.Reject(fault.Conflict, "placement of partition %d was modified concurrently", p.Partition)
		}
		isRepair := p.Repair.Number > old.Repair.Number
		losesFormed := old.Formed && !p.Formed
		if p.Next < old.Next || (losesFormed && !isRepair) {
			return txn.Result{}, command.Reject(fault.IllegalArgument, "new placement of partition %d is older than the current one", p.Partition)
		}
		for _, other := range op.Placements[:i] {
			if other.Partition == p.Partition {
				return txn.Result{}, command.Reject(fault.IllegalArgument, "duplicate placement for partition %d", p.Partition)
			}
		}
	}
	for i := range op.Placements {
		tables.Placements.Put(tx.Batch, op.Placements[i].Partition, op.Placements[i])
	}
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

func checkPlacement(tx *txn.Tx, p *entity.Placement) error {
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

// SetProtocol applies a [command.SetProtocol].
func SetProtocol(tx *txn.Tx, op *command.SetProtocol) (txn.Result, error) {
	now, _, err := tables.Protocol.Get(tx.Batch)
	if err != nil {
		return txn.Result{}, fmt.Errorf("read protocol version: %w", err)
	}
	if op.Version <= now {
		return txn.Result{}, nil
	}
	if op.Version > protocol.Newest { // Halt, because later log entries may also require the newer protocol.
		return txn.Result{}, protocol.Check(op.Version)
	}
	tables.Protocol.Put(tx.Batch, op.Version)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

// SetReplication applies a [command.SetReplication].
func SetReplication(tx *txn.Tx, op *command.SetReplication) (txn.Result, error) {
	if op.Replicas != 3 && op.Replicas != 5 {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "replicas must be 3 or 5 (got %d)", op.Replicas)
	}
	tables.Replication.Put(tx.Batch, op.Replicas)
	return txn.Result{}, nil
}

// InitCluster applies a [command.InitCluster].
func InitCluster(tx *txn.Tx, op *command.InitCluster) (txn.Result, error) {
	if op.Cluster.ID.IsZero() {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "missing cluster ID")
	}
	_, ok, err := tables.Cluster.Get(tx.Batch)
	if err != nil {
		return txn.Result{}, fmt.Errorf("read cluster record: %w", err)
	}
	if ok {
		return txn.Result{}, nil
	}
	tables.Cluster.Put(tx.Batch, op.Cluster)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}

// ResumeCluster applies a [command.ResumeCluster].
func ResumeCluster(tx *txn.Tx, _ *command.ResumeCluster) (txn.Result, error) {
	tables.Paused.Delete(tx.Batch)
	tx.Changed.Tasks = true // Wake the task runner, which has been skipping tasks.
	return txn.Result{}, nil
}
