package node

import (
	"context"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Paused reports whether the cluster has been restored and not yet resumed. A paused cluster must
// not affect other systems, because the original cluster may still be running. It does not block.
func (n *Node) Paused() bool { return n.tables.Paused() }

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
