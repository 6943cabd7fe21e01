package replica

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/backoff"
	"github.com/trellisdb/trellis/storage/entity"
)

// hashicorp/raft limits appends and the queue of the state machine by their number of entries. This
// file limits them in bytes, so that a follower that catches up cannot exhaust a node's memory.

const (
	// bytesPerIndex is the maximum average size of consecutive log entries. It is slightly above the
	// size of a full entry of ordinary commands, which therefore needs no padding.
	bytesPerIndex = 1<<20 + 64<<10
	// largeAppend is the size above which an append needs a slot of [Config.LargeAppends].
	largeAppend = 8 << 20
	// maxBacklog is the number of bytes that a follower accepts while its state machine is busy.
	maxBacklog = 16 << 20
)

var errBacklog = errors.New("state machine has not applied the previous entries")

// pad appends entries without an effect after an entry of the given size, so that a batch of
// appendEntries entries holds few large ones. A failure is harmless, so it does not await them.
func (q *queue) pad(size int) {
	for range size / bytesPerIndex {
		cmd := command.Command{Request: command.RequestID(entity.NewID()), Time: time.Now().UnixMilli(), App: entity.NoApp, Op: command.TermStart{}}
		q.raft.Apply(command.AppendEncoded(nil, [][]byte{command.AppendCommand(nil, &cmd)}), enqueueTimeout)
	}
}

// admitAppend delays an append request while the state machine has a large backlog. It returns an
// error if that takes too long or the disk is full.
func (r *Replica) admitAppend(req *raft.AppendEntriesRequest) error {
	if r.backlog.Load() > maxBacklog {
		ctx, cancel := context.WithTimeout(r.ctx, r.cfg.ReadTimeout)
		defer cancel()
		for r.fsm.busy.Load() {
			if !backoff.Sleep(ctx, time.Millisecond) {
				return errBacklog
			}
		}
	}
	if !r.fsm.busy.Load() {
		r.backlog.Store(0)
	}
	for _, e := range req.Entries {
		r.backlog.Add(int64(len(e.Data)))
	}
	if r.cfg.Space == nil {
		return nil
	}
	return r.admitEntries(req)
}
