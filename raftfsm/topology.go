package raftfsm

import (
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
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
	// Partitions raises the number of application partitions if it is higher.
	Partitions uint32
}

// ReplaceTopology replaces the cluster ID, members and placements in the system partition. It
// writes directly to the state and bypasses the Raft log. It must be used only on an unreplicated
// state while Raft is stopped, and the caller must flush the state afterward.
func ReplaceTopology(state *storage.State, h *Topology) error {
	view := state.View(entity.System)
	cluster, found, err := tables.Cluster.Get(view)
	if err = errors.Join(err, view.Close()); err != nil {
		return fmt.Errorf("read cluster record: %w", err)
	}
	if !found {
		return fault.New(fault.Corrupt, "system partition has no cluster record")
	}
	cluster.ID, cluster.Partitions = h.Cluster, max(cluster.Partitions, h.Partitions)
	b := state.NewBatch(entity.System)
	b.DeleteRange(tables.Members.Range(entity.System))
	b.DeleteRange(tables.NodeNames.Range(entity.System))
	b.DeleteRange(tables.Placements.Range(entity.System))
	b.DeleteRange(tables.Verifications.Range(entity.System))
	tables.Cluster.Put(b, cluster)
	if h.Protocol != 0 {
		tables.Protocol.Put(b, h.Protocol)
	}
	if h.Paused {
		tables.Paused.Put(b, struct{}{})
	}
	for i := range h.Members {
		m := &h.Members[i]
		tables.Members.Put(b, m.ID, *m)
		if m.State != entity.Removed {
			tables.NodeNames.Put(b, m.ID.Name(), m.ID)
		}
	}
	for i := range h.Placements {
		p := &h.Placements[i]
		tables.Placements.Put(b, p.Partition, *p)
	}
	return errors.Join(b.Commit(), b.Close())
}
