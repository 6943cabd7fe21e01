package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// holdPoll is the interval at which [Transport.hold] checks whether the node is still the leader.
// The interval is short because Raft cannot shut down while an append is blocked in that method.
const holdPoll = 25 * time.Millisecond

// heartbeatWaiters lets goroutines wait until a peer responds to a heartbeat.
type heartbeatWaiters struct {
	mu struct {
		sync.Mutex
		waiting map[raft.ServerID]chan struct{}
	}
}

// next returns a channel that is closed after the next successful heartbeat to id.
func (c *heartbeatWaiters) next(id raft.ServerID) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.waiting == nil {
		c.mu.waiting = make(map[raft.ServerID]chan struct{})
	}
	ch, ok := c.mu.waiting[id]
	if !ok {
		ch = make(chan struct{})
		c.mu.waiting[id] = ch
	}
	return ch
}

// notify wakes the goroutines that are waiting for a successful heartbeat to id.
func (c *heartbeatWaiters) notify(id raft.ServerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch, ok := c.mu.waiting[id]; ok {
		close(ch)
		delete(c.mu.waiting, id)
	}
}

// hold delays reporting a failed RPC to Raft, so that Raft does not start a long backoff. It blocks
// until a heartbeat to the given server succeeds, the node is no longer the leader of the given
// term, the transport is closed, or Config.Hold elapses. While Config.Rejecting reports the server,
// neither a heartbeat nor the timeout ends the wait, because a retry could spool a whole snapshot.
// snapshotBytes is the size of the snapshot that failed, or 0 after a failed append.
func (t *Transport) hold(id raft.ServerID, term uint64, snapshotBytes int64) {
	responded := t.heartbeatWaiters.next(id)
	limit := time.NewTimer(t.cfg.Hold)
	defer limit.Stop()
	poll := time.NewTicker(holdPoll)
	defer poll.Stop()
	for due := false; !due || (t.cfg.Rejecting != nil && t.cfg.Rejecting(id, snapshotBytes)); {
		select {
		case <-responded:
			due, responded = true, nil
		case <-t.closed:
			return
		case <-limit.C:
			due = true
		case <-poll.C:
			s := t.raftState.Load()
			if s != nil && ((*s).State() != raft.Leader || (*s).CurrentTerm() != term) {
				return
			}
		}
	}
}
