package node

import (
	"context"
	"errors"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Paused reports whether the cluster has been restored and not yet resumed. A paused cluster must
// not affect other systems, because the original cluster may still be running.
//
// Paused reads the local replica and does not block. That is safe because only an offline restore
// starts a pause, so a stale replica can only prolong it. Paused also returns true if the replica
// is empty or cannot be read.
func (n *Node) Paused() bool {
	if n.resumed.Load() {
		return false
	}
	view := n.store.State().View(entity.System)
	_, found, errCluster := tables.Cluster.Get(view)
	_, paused, errPaused := tables.Paused.Get(view)
	if errors.Join(errCluster, errPaused, view.Close()) != nil || !found || paused {
		return true
	}
	n.resumed.Store(true)
	return false
}

// Resume ends the pause of a restored cluster. It has no effect if the cluster is not paused, and
// may return any error that [Node.Propose] returns.
func (n *Node) Resume(ctx context.Context) error {
	out, err := n.Propose(ctx, entity.Management, command.Command{Op: command.ResumeCluster{}})
	if err != nil {
		return err
	}
	if out.Fault != nil {
		return out.Fault
	}
	for _, p := range n.LedPartitions() { // Other nodes notice at their next poll.
		n.tasks.Wake(p)
	}
	return nil
}
