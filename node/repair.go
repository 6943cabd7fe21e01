package node

import (
	"context"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// RepairTimeout is a timeout for a repair that allows for the replay of a long log.
	RepairTimeout = 10 * time.Minute
	// RestoreTimeout is a timeout for a repair that allows for the upload of a large partition.
	RestoreTimeout = 24 * time.Hour
)

// RepairOptions are the parameters of a repair.
type RepairOptions = repairer.Options

// RepairPlan describes the repair of a partition.
type RepairPlan = repairer.RepairPlan

// Repairer returns the component that rebuilds partitions that cannot elect a leader.
func (n *Node) Repairer() *repairer.Repairer { return n.repairer }

// repairHost adapts a Node to the [repairer.Host] interface.
type repairHost struct{ node *Node }

func (h repairHost) ApplyVerdicts(ctx context.Context, p entity.Partition) error {
	if _, err := h.node.verifier.CurrentRecord(ctx, p); err != nil {
		return err
	}
	return h.node.integrity.StopRejected()
}

func (h repairHost) Go(f func(context.Context)) {
	h.node.workMu.Lock() // Keep stopWorkers from starting to wait concurrently.
	defer h.node.workMu.Unlock()
	if h.node.workCtx.Err() == nil {
		h.node.work.Go(func() { f(h.node.workCtx) })
	}
}

func (h repairHost) ReopenSystem(ctx context.Context, number uint32, change func() error) error {
	done := make(chan error, 1)
	h.Go(func(context.Context) { done <- h.node.reopenSystem(number, change) })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// reopenSystem implements [repairer.Host.ReopenSystem]. The closed replica stays in n.replicas
// until its successor is open, because callers rely on a system replica. Its operations fail until
// then.
func (n *Node) reopenSystem(number uint32, change func() error) error {
	if !n.opened.Load() || !n.reopening.CompareAndSwap(false, true) {
		return fault.New(fault.Conflict, "node %s is starting, or is part of another repair", n.ID())
	}
	defer n.reopening.Store(false)
	old := n.replicas.System()
	if old.Number() != number {
		return fault.New(fault.Conflict, "another repair has changed the replica on node %s", n.ID())
	}
	changeErr := old.Close()
	if changeErr == nil {
		changeErr = change()
	}
	number, err := n.store.Replica(entity.System)
	var r *replica.Replica
	if err == nil {
		r, err = n.openSystem(number, nil)
	}
	if err != nil {
		n.halt(fmt.Errorf("reopen replica of the system partition: %w", err))
		return err
	}
	n.replicas.Put(entity.System, r)
	n.notifyListener(raftfsm.ChangeScope{})
	return changeErr
}

func (h repairHost) ApplicationNames() (map[entity.Partition][]string, error) {
	apps, err := h.node.load.ListApplications(entity.System)
	names := map[entity.Partition][]string{}
	for _, a := range apps {
		names[a.Partition] = append(names[a.Partition], a.Name)
	}
	return names, err
}
