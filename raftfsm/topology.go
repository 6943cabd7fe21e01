package raftfsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// Topology describes a cluster by its ID, members and partition placements.
type Topology struct {
	Cluster    entity.ID
	Members    []entity.Member
	Placements []entity.Placement
	// Paused pauses the cluster until a ResumeCluster command is applied. If it is false, a
	// cluster that is already paused remains paused.
	Paused bool
	// Protocol, if not zero, replaces the cluster's protocol version.
	Protocol uint32
}

// ReplaceTopology replaces the cluster ID, members and placements in the system partition. It
// writes directly to the state and bypasses the Raft log. It must be used only on an unreplicated
// state while Raft is stopped, and the caller must flush the state afterward.
func ReplaceTopology(state *storage.State, h *Topology) error {
	view := state.View(entity.System)
	cluster, found, err := storage.ReadCluster(view)
	if err = errors.Join(err, view.Close()); err != nil {
		return fmt.Errorf("read cluster record: %w", err)
	}
	if !found {
		return fault.New(fault.Corrupt, "system partition has no cluster record")
	}
	cluster.ID = h.Cluster
	b := state.NewBatch(entity.System)
	b.DeleteRange(keys.MemberRange())
	b.DeleteRange(keys.NodeRange())
	b.DeleteRange(keys.PlacementRange())
	b.Set(keys.AppendCluster(nil), entity.AppendCluster(nil, &cluster))
	if h.Protocol != 0 {
		b.Set(keys.AppendProtocol(nil), binary.AppendUvarint(nil, uint64(h.Protocol)))
	}
	if h.Paused {
		b.Set(keys.AppendPaused(nil), nil)
	}
	for i := range h.Members {
		m := &h.Members[i]
		b.Set(keys.AppendMember(nil, m.ID), entity.AppendMember(nil, m))
		if m.State != entity.Removed {
			b.Set(keys.AppendNode(nil, m.ID.Name()), []byte(m.ID))
		}
	}
	for i := range h.Placements {
		p := &h.Placements[i]
		b.Set(keys.AppendPlacement(nil, p.Partition), entity.AppendPlacement(nil, p))
	}
	return errors.Join(b.Commit(), b.Close())
}
