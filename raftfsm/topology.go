package raftfsm

import (
	"errors"
	"fmt"
	"slices"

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
	cluster.ID = h.Cluster
	cluster.Partitions = max(cluster.Partitions, h.Partitions)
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

// numberGap is the count of application and attempt numbers that [RepairSystem] skips. Other
// partitions can have data under the numbers that only the lost log entries have assigned.
const numberGap = 1 << 16

// RepairSystem prepares the state of the system partition for a new Raft group with the given
// placement, and removes the lost members. It also switches the moves whose switch was lost, but
// whose activation survives. Like [SkipTo], RepairSystem bypasses the log. It may be repeated.
func RepairSystem(state *storage.State, placement entity.Placement, lost []entity.NodeID, activations []entity.Activation) (err error) {
	r, err := OpenReplayer(state, entity.System)
	if err != nil {
		return err
	}
	defer r.Close()
	view := state.View(entity.System)
	defer func() { err = errors.Join(err, view.Close()) }()
	l, err := ReadLocations(view)
	if err != nil {
		return err
	}
	for _, a := range activations {
		// An activation whose attempt has a recorded result is no news, and may have been rejected.
		m, recorded := l.Moves[a.App]
		hasResult := m.Attempt > a.Attempt || (m.Attempt == a.Attempt && m.State != entity.MoveCopying)
		if hasResult || !l.Exists[a.App] || a.Attempt <= l.Routes[a.App].Attempt {
			continue
		}
		l.Routes[a.App] = tables.Route{Attempt: a.Attempt}
		if recorded && !m.IsFinished() {
			m.State = entity.MoveMoved
			m.Attempt = a.Attempt
			m.Sequence = a.Sequence
			m.Index = a.Index
			if m.To != a.To || a.Sequence == 0 { // The record of a later move was lost, so this one has ended.
				m.State = entity.MoveDone
			}
			tables.Moves.Put(r.machine.tx.Unmetered, m.ID, m)
		}
		if err := r.SetRoute(a.App, Copy{Partition: a.To, Residence: entity.Residence{Activated: a.Attempt}}); err != nil {
			return err
		}
	}
	b := r.machine.tx.Unmetered
	err = tables.Each(view, tables.Members, func(id entity.NodeID, m entity.Member) {
		if slices.Contains(lost, id) {
			m.State = entity.Removed
			tables.Members.Put(b, id, m)
		}
	})
	old, _, placementErr := tables.Placements.Get(view, entity.System)
	next, _, appErr := tables.NextApp.Get(view)
	attempt, _, attemptErr := tables.LastAttempt.Get(view)
	if err := errors.Join(err, placementErr, appErr, attemptErr); err != nil {
		return err
	}
	placement.Version = old.Version + 1
	placement.Next = max(placement.Next, old.Next)
	tables.Placements.Put(b, entity.System, placement)
	tables.NextApp.Put(b, next+numberGap)
	tables.LastAttempt.Put(b, attempt+numberGap)
	return r.machine.commit()
}
