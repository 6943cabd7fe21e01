package load

import (
	"context"
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// ApplicationSize returns the largest size that this node or one of others reports for app in its
// replica of partition p. A single replica is not enough, because it may not have received its data
// yet.
func (t *Tracker) ApplicationSize(ctx context.Context, p entity.Partition, app entity.AppID, others []entity.NodeID) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	defer cancel()
	size, err := t.localSize(p, app)
	known := err == nil
	for _, id := range others {
		var report ApplicationReport
		if client, err := t.host.Client(id); err == nil && client.Applications(ctx, rpc.Applications{Partition: p, SizeOf: app}, &report) == nil {
			size, known = max(size, report.Size), true
		}
	}
	if !known {
		return 0, fault.New(fault.NoQuorum, "no replica of partition %d has reported the application's size", p)
	}
	return size, nil
}

// localSize estimates the disk usage of app in the local replica of partition p.
func (t *Tracker) localSize(p entity.Partition, app entity.AppID) (uint64, error) {
	if t.host.Replica(p) == nil {
		return 0, replica.NotHere(p)
	}
	view := t.cfg.Store.State().View(p)
	size, err := view.Estimate(keys.AppRange(p, app))
	return size, errors.Join(err, view.Close())
}
