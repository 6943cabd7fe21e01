package node

import (
	"context"
	"errors"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Listen registers a function that is called after this node's replicas apply changes. The
// listener's application and collection arguments describe the change:
//   - If both are nonzero, the collection's entities or settings changed. Only collections with a
//     change journal are reported.
//   - If the collection is [entity.CallsChanged], a function call was queued or rescheduled.
//   - If the collection is 0, the application's users, groups, roles, permissions or tokens
//     changed.
//   - If the application is 0, anything may have changed.
//
// The listener must return quickly. It replaces any previous listener; a nil listener disables
// notifications.
func (n *Node) Listen(listener func(entity.AppID, entity.CollectionID)) { n.listener.Store(&listener) }

// ListenForCalls registers a second listener, which is called only when a function call was queued
// or rescheduled. If its argument is 0, any queue may have changed. It must return quickly.
func (n *Node) ListenForCalls(listener func(entity.AppID)) { n.callListener.Store(&listener) }

func (n *Node) notifyListener(a raftfsm.ChangeScope) {
	if listener := n.callListener.Load(); listener != nil && (a.Collection == entity.CallsChanged || a.App == entity.NoApp) {
		(*listener)(a.App)
	}
	if listener := n.listener.Load(); listener != nil && *listener != nil {
		(*listener)(a.App, a.Collection)
	}
}

// PollCommitIndex causes the local replica of the application's partition to poll its leader, so
// that the replica applies committed entries with minimal delay. Polling continues until stop is
// called. PollCommitIndex returns a NotHere error if the node has no replica of the partition.
func (n *Node) PollCommitIndex(ctx context.Context, app entity.AppID) (stop func(), err error) {
	p, err := n.partitionOf(ctx, app)
	if err != nil {
		return nil, err
	}
	r := n.replicas.Running(p)
	if r == nil {
		return nil, forApplication(replica.NotHere(p), app)
	}
	return r.PollCommitIndex(), nil
}

// journalBytes returns the approximate disk space used by change journals on this node. It does not
// wait for the state machine, so metrics remain available while a slow command is being applied.
func (n *Node) journalBytes() (sum uint64, err error) {
	for _, r := range n.replicas.AllRunning() {
		v := n.store.State().View(r.Partition())
		bytes, err := storage.JournalBytes(v)
		if err = errors.Join(err, v.Close()); err != nil {
			return 0, err
		}
		sum += bytes
	}
	return sum, nil
}

// WaitApplied blocks until the local replica of the application's partition has reached an
// application index (see [storage.AppIndex]) and [Node.Version] reflects the changes up to it. It
// returns the same errors as [Node.StaleView].
func (n *Node) WaitApplied(ctx context.Context, app entity.AppID, index uint64) error {
	return n.withResidence(ctx, app, true, func(r *replica.Replica, wanted wantedCopy) (bool, error) {
		residence := r.Machine().Residences()[app]
		if !wanted.matches(residence) {
			return false, nil
		}
		// An index from before the activation has no counterpart in this partition's log.
		return true, r.Machine().WaitApplied(ctx, max(index, residence.Index+residence.Offset)-residence.Offset)
	})
}
