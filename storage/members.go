package storage

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// ReadMember returns the cluster member with the given ID. The reader must belong to the system
// partition.
func ReadMember(r Reader, id entity.NodeID) (entity.Member, bool, error) {
	raw, ok, err := r.Get(nil, keys.AppendMember(nil, id))
	if err != nil || !ok {
		return entity.Member{}, false, err
	}
	m, err := entity.DecodeMember(raw)
	return m, err == nil, err
}

// Members returns all cluster members, including removed members, sorted by ID. v must be a view of
// the system partition.
func Members(v *View) (list []entity.Member, err error) {
	it, err := v.Scan(keys.MemberRange())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		m, err := entity.DecodeMember(it.Value())
		if err != nil {
			return nil, fmt.Errorf("decode member at key %x: %w", it.Key(), err)
		}
		list = append(list, m)
	}
	return list, it.Err()
}

// ReadPlacement returns the replica placement of partition p. The reader must belong to the system
// partition.
func ReadPlacement(r Reader, p entity.Partition) (entity.Placement, bool, error) {
	raw, ok, err := r.Get(nil, keys.AppendPlacement(nil, p))
	if err != nil || !ok {
		return entity.Placement{}, false, err
	}
	placement, err := entity.DecodePlacement(raw)
	return placement, err == nil, err
}

// Placements returns the replica placements of all partitions, in partition order. v must be a view
// of the system partition.
func Placements(v *View) (list []entity.Placement, err error) {
	it, err := v.Scan(keys.PlacementRange())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		p, err := entity.DecodePlacement(it.Value())
		if err != nil {
			return nil, fmt.Errorf("decode placement at key %x: %w", it.Key(), err)
		}
		list = append(list, p)
	}
	return list, it.Err()
}

// ReadProtocol returns the newest protocol version that the cluster may use for commands and
// messages, or 0 if it has not been set. The reader must belong to the system partition.
func ReadProtocol(r Reader) (uint32, error) {
	raw, ok, err := r.Get(nil, keys.AppendProtocol(nil))
	if err != nil || !ok {
		return 0, err
	}
	v, n := binary.Uvarint(raw)
	if n != len(raw) || v > 1<<32-1 {
		return 0, fault.New(fault.Corrupt, "malformed protocol version")
	}
	return uint32(v), nil
}

// ReadReplication returns the number of replicas per application partition that the operator has
// chosen, or 0 if it has not been set. The reader must belong to the system partition.
func ReadReplication(r Reader) (int, error) {
	raw, ok, err := r.Get(nil, keys.AppendReplication(nil))
	if err != nil || !ok {
		return 0, err
	}
	replicas, ok := DecodeNumber(raw)
	if !ok {
		return 0, fault.New(fault.Corrupt, "malformed replication factor")
	}
	return int(replicas), nil
}

// IsPaused reports whether the cluster has been restored and not yet resumed. The reader must
// belong to the system partition.
func IsPaused(r Reader) (bool, error) {
	_, paused, err := r.Get(nil, keys.AppendPaused(nil))
	return paused, err
}
