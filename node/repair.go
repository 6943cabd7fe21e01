package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/storage/entity"
)

// RepairTimeout is a timeout for a repair that allows for the replay of a long log.
const RepairTimeout = repairer.Timeout

// RepairOptions are the parameters of a repair.
type RepairOptions = repairer.Options

// RepairPlan describes the repair of a partition.
type RepairPlan = repairer.RepairPlan

// Repairer returns the component that rebuilds partitions that cannot elect a leader.
func (n *Node) Repairer() *repairer.Repairer { return n.repairer }

// currentPlacement performs a linearizable read of a partition's placement.
func (n *Node) currentPlacement(ctx context.Context, p entity.Partition) (entity.Placement, error) {
	if err := n.hosted(entity.System).AwaitWithin(ctx, n.cfg.ReadTimeout, time.Now()); err != nil {
		return entity.Placement{}, err
	}
	return n.placement(p)
}

// rebuildReplica starts the repair that pl assigns to this node. The store's replica of the
// partition has the number has, which is 0 if there is none.
func (n *Node) rebuildReplica(ctx context.Context, pl *entity.Placement, has uint32) error {
	p := pl.Partition
	if !n.opened.Load() {
		return nil // A slow or failing repair must not keep the other partitions from starting.
	}
	if n.repairer.HasAttempted(p, pl.Repair) {
		return nil
	}
	// After a crash, the local table can show a repair that was completed long ago.
	if now, err := n.currentPlacement(ctx, p); err != nil || now.Version != pl.Version {
		return err
	}
	if has != 0 && has != pl.Repair.From {
		if saved, err := n.ensureSaved(p, has); !saved {
			return err
		}
		if err := n.dropReplica(ctx, p, has); err != nil {
			return err
		}
	}
	old, err := n.ensureOpen(p, pl.Repair.From)
	if err != nil {
		return err
	}
	if err := repairer.StopReplica(ctx, old); err != nil {
		return err
	}
	locations, err := n.stopMoves(ctx, p)
	if err != nil {
		return err
	}
	n.repairer.StartRebuild(ctx, old, pl.Repair, locations)
	return nil
}

// finishRebuild reports whether no rebuild of partition p is running. After a successful one, it
// closes the old replica, so that the new one can be opened.
func (n *Node) finishRebuild(p entity.Partition) (bool, error) {
	running, succeeded := n.repairer.PollRebuild(p)
	if !succeeded {
		return !running, nil
	}
	old := n.local(p)
	n.setHosted(p, nil)
	return true, old.Close()
}

// repairHost adapts a Node to the [repairer.Host] interface.
type repairHost struct{ baseHost }

func (h repairHost) CurrentPlacement(ctx context.Context, p entity.Partition) (entity.Placement, error) {
	return h.n.currentPlacement(ctx, p)
}

func (h repairHost) SetPlacements(ctx context.Context, list []entity.Placement) error {
	return h.n.setPlacements(ctx, list)
}

func (h repairHost) ApplyVerdicts(ctx context.Context, p entity.Partition) error {
	if _, err := h.n.verifier.CurrentRecord(ctx, p); err != nil {
		return err
	}
	return h.n.integrity.StopRejected()
}

func (h repairHost) ApplicationNames(p entity.Partition) (names []string, err error) {
	apps, err := h.n.load.ListApplications(p)
	for _, a := range apps {
		names = append(names, a.Name)
	}
	return names, err
}
