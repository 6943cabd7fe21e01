package node

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// NewPartition is the target of a move that adds a dedicated partition for its application.
const NewPartition entity.Partition = math.MaxUint32

// PlanMove returns the operation that starts moving app to another partition. Its outcome is that
// of a [command.MoveRequest]. It returns a Conflict error if a node of the target lacks disk space.
func (n *Node) PlanMove(ctx context.Context, app entity.AppID, to entity.Partition) (command.Op, error) {
	s, err := n.statusForScaling(ctx)
	if err != nil {
		return nil, err
	}
	view := n.store.State().View(entity.System)
	route, found, err := tables.Routes.Get(view, app)
	if err = errors.Join(err, view.Close()); err != nil {
		return nil, err
	}
	if !found || int(route.Partition) >= len(s.Placements) {
		return nil, fault.New(fault.Conflict, "the application has been deleted or moved")
	}
	source := &s.Placements[route.Partition]
	var op command.Op = command.SetMove{Action: command.MoveRequest, Move: entity.Move{App: app, To: to}}
	var target entity.Placement // stays empty if the state machine will reject the target
	if to == NewPartition {
		if target, err = s.dedicatedPlacement(source); err != nil {
			return nil, err
		}
		op = command.AddPartitions{Placements: []entity.Placement{target}, For: app}
	} else if to != entity.System && to != source.Partition && to < entity.Partition(len(s.Placements)) {
		target = s.Placements[to]
	}
	if err := n.checkMoveSpace(ctx, &s, app, source, &target); err != nil {
		return nil, err
	}
	return op, nil
}

// dedicatedPlacement returns the placement of a new partition on the nodes of source, or on any
// nodes if too few of those are active.
func (s *ClusterStatus) dedicatedPlacement(source *entity.Placement) (entity.Placement, error) {
	active, err := s.membersForNewPartitions()
	if err != nil {
		return entity.Placement{}, err
	}
	hosts := slices.DeleteFunc(slices.Clone(active), func(m entity.Member) bool {
		_, isHost := source.Replica(m.ID)
		return !isHost
	})
	if len(hosts) < s.Replication {
		hosts = active
	}
	return placement.Extend(hosts, s.Placements, uint32(len(s.Placements)), s.Replication)[0], nil
}

// checkMoveSpace returns a Conflict error if a responding node of the target lacks twice the size
// of the application, whose copy is written to both the log and the state.
func (n *Node) checkMoveSpace(ctx context.Context, s *ClusterStatus, app entity.AppID, source, target *entity.Placement) error {
	var others []entity.NodeID // responding nodes that have a replica of source
	for _, m := range s.Members {
		if _, isHost := source.Replica(m.ID); isHost && m.Report != nil && m.ID != n.ID() {
			others = append(others, m.ID)
		}
	}
	size, err := n.load.ApplicationSize(ctx, source.Partition, app, others)
	if err != nil {
		return err
	}
	for _, m := range s.Members {
		if _, isHost := target.Replica(m.ID); !isHost || m.Report == nil {
			continue
		}
		if spare := m.Report.SpareBytes(); spare != nil && !placement.Fits(size, *spare) {
			return fault.New(fault.Conflict, "node %s has %d MiB of disk space above its reserve, but needs twice the application's size of %d MiB", m.ID, *spare>>20, size>>20+1)
		}
	}
	return nil
}
