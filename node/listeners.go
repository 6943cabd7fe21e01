package node

import (
	"errors"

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
