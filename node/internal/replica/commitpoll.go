package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
)

const (
	// minPollDelay is the time that a follower waits after an append before polling the commit
	// index. By then, the leader has usually received the follower's acknowledgment.
	minPollDelay = time.Millisecond
	// maxPollDelay is the maximum backoff between polls of the commit index.
	maxPollDelay = 10 * time.Millisecond
)

// commitPoller lets a follower learn the commit index promptly while polling is enabled. Without
// polling, Raft sends the commit index only with the next entries, or after up to two commit
// timeouts.
type commitPoller struct {
	users    atomic.Int32
	appended chan struct{}
}

// wake wakes commitPollLoop if polling is enabled, so that it requests the new commit index. It is
// called after each log append.
func (p *commitPoller) wake() {
	if p.users.Load() == 0 {
		return
	}
	select {
	case p.appended <- struct{}{}:
	default:
	}
}

// PollCommitIndex causes the replica to apply committed entries with minimal delay until stop is
// called. A follower polls the leader while new entries are arriving, and sends no requests while
// the log is idle.
func (r *Replica) PollCommitIndex() (stop func()) {
	r.commitPoller.users.Add(1)
	r.commitPoller.wake()
	return sync.OnceFunc(func() { r.commitPoller.users.Add(-1) })
}

// commitPollLoop requests read indexes after each append until the whole log is committed. Each
// response carries the leader's commit index.
func (r *Replica) commitPollLoop() {
	for {
		select {
		case <-r.commitPoller.appended:
		case <-r.ctx.Done():
			return
		}
		for n := 0; r.commitPoller.users.Load() > 0 && !r.IsLeader() && r.raft.AppliedIndex() < r.raft.LastIndex(); n++ {
			if !backoff.Sleep(r.ctx, backoff.Delay(minPollDelay, maxPollDelay, n)) {
				return
			}
			r.Confirm().Wait(r.ctx)
		}
	}
}
