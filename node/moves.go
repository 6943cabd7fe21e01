package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/mover"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	movePollInterval = 200 * time.Millisecond
	// moveCleanupDelay exceeds the time for which a write is retried, because the source needs its
	// copy of the application to respond to the retry of a write that it has applied.
	moveCleanupDelay = 30 * time.Second
	// moveCanceled is the [entity.Move.Error] of a canceled move.
	moveCanceled = "canceled by an operator"
)

// MoveStep is "start", "copy", "fence", "switch", "activate" or "clean up".
type MoveStep = mover.Step

// MoveCancellation returns the operation with which an operator aborts a move. It is rejected with
// Conflict unless the move is copying, and with EntityNotFound if the move does not exist.
func MoveCancellation(id uint32) command.Op {
	return command.SetMove{Action: command.MoveCancel, Move: entity.Move{ID: id, Error: moveCanceled}}
}

// moveHost adapts a Node to the [mover.Host] interface.
type moveHost struct{ taskHost }

// Publish implements [mover.Host].
func (h moveHost) Publish(ctx context.Context) { h.node.router.Publish(ctx) }

// CheckTarget implements [mover.Host].
func (h moveHost) CheckTarget(ctx context.Context, p entity.Partition) error {
	s, err := h.node.ClusterStatus(ctx)
	if err != nil {
		return err
	}
	formed := slices.ContainsFunc(s.Placements, func(pl entity.Placement) bool { return pl.Partition == p && pl.Formed })
	if leader, _ := s.healthyReplicas(p); leader == nil || !formed {
		return fmt.Errorf("partition %d has no leader", p)
	}
	if h.archives() && s.archiveOf(p).Timeline == "" {
		return fmt.Errorf("the log of partition %d is not archived yet", p)
	}
	return nil
}

// Progress implements [mover.Host].
func (h moveHost) Progress(ctx context.Context, p entity.Partition) (lowest, highest uint64, err error) {
	pl, err := h.node.tables.Placement(p)
	if err != nil {
		return 0, 0, err
	}
	indexes := make(chan uint64, len(pl.Replicas)) // 0 if the replica does not respond
	for _, r := range pl.Replicas {
		switch local := h.node.replicas.Running(p); {
		case !h.node.members.Alive(r.Node) || h.node.links.HasFailed(r.Node):
			indexes <- 0
		case h.node.disk.TierOf(r.Node) > command.TierOrdinary:
			// A majority could continue, but this node would soon reject even the deletion of the copy.
			return 0, 0, fault.New(fault.DiskFull, "disk of node %s is nearly full", r.Node)
		case r.Node != h.node.ID():
			h.node.links.Progress(p, r, func(s rpc.ReplicaProgress, _ error) { indexes <- s.Held })
		case local != nil:
			indexes <- local.Progress(r.ServerID()).Held
		default:
			indexes <- 0
		}
	}
	for range pl.Replicas {
		select {
		case index := <-indexes:
			if index != 0 {
				lowest = min(cmp.Or(lowest, index), index)
				highest = max(highest, index)
			}
		case <-ctx.Done():
			return 0, 0, ctx.Err()
		}
	}
	return lowest, highest, nil
}

// CheckCleanup implements [mover.Host].
func (h moveHost) CheckCleanup(ctx context.Context, p entity.Partition, committed time.Time) error {
	age := time.Since(committed).Milliseconds()
	s, err := h.node.ClusterStatus(ctx)
	if err != nil {
		return err
	}
	leader, healthy := s.healthyReplicas(p)
	if leader == nil {
		return fmt.Errorf("waiting for a leader of partition %d", p)
	}
	for _, server := range leader.Servers {
		if r := healthy[server.ID]; !r.Ready || r.Fresh > age {
			return fmt.Errorf("waiting for replica %s of partition %d", server.ID, p)
		}
	}
	if a := s.archiveOf(p); h.archives() && (a.Timeline == "" || a.Lag > age) {
		return fmt.Errorf("waiting for the log of partition %d to be archived", p)
	}
	for _, m := range s.Members {
		if m.Report != nil && m.Report.BackingUp {
			return fmt.Errorf("waiting for a backup on node %s", m.ID)
		}
	}
	return nil
}

func (h moveHost) archives() bool { return h.node.archiver != nil && !h.node.Paused() }

// archiveOf returns the status of a partition's archive, or the zero value if no leader reports it.
func (s *ClusterStatus) archiveOf(p entity.Partition) (status ArchiveStatus) {
	for _, m := range s.Members {
		for i := 0; m.Report != nil && i < len(m.Report.Archive); i++ {
			if a := m.Report.Archive[i]; a.Partition == p {
				status = a
			}
		}
	}
	return status
}
