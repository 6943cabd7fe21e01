package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// hashicorp/raft limits appends and the queue of the state machine by their number of entries. This
// file limits them in bytes, so that a follower that catches up, or a replica that replays its
// log, cannot exhaust a node's memory.

const (
	// bytesPerIndex is the maximum average size of consecutive log entries. It is slightly above the
	// size of a full entry of ordinary commands, which therefore needs no padding.
	bytesPerIndex = 1<<20 + 64<<10
	// largeAppend is the size above which an append must hold [Config.LargeAppends].
	largeAppend = 8 << 20
	// maxBacklog is the number of bytes that a follower accepts while its state machine is busy.
	maxBacklog = 16 << 20
	// maxReplay is the number of bytes that Raft may load for the state machine while it is busy. It
	// exceeds maxBacklog by more than one append, so that only the replay of a long log reaches it.
	maxReplay = 5 * maxBacklog / 2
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

// pacedLog is a [raft.LogStore] that delays the reads with which Raft fills the queue of the state
// machine. After a restart, Raft would otherwise load all entries since the last marker.
type pacedLog struct {
	*meteredLog
	fsm    *meteredMachine
	raft   atomic.Pointer[raft.Raft] // nil while Raft starts
	loaded atomic.Int64              // bytes loaded since the state machine was last seen idle
}

// GetLog implements raft.LogStore. It never waits for an idle state machine to make progress,
// because Raft passes on the entries that it has loaded only in full batches.
//
// The state machine also appears idle between two batches, and until its goroutine is scheduled.
// During a replay, GetLog therefore considers it idle only after giving it time to run.
func (l *pacedLog) GetLog(index uint64, entry *raft.Log) error {
	for l.loaded.Load() > maxReplay && l.isDue(index) {
		time.Sleep(time.Millisecond)
		if !l.fsm.busy.Load() {
			l.loaded.Store(0)
		}
	}
	replaying := l.isDue(index - 1)
	if !replaying && !l.fsm.busy.Load() {
		l.loaded.Store(0)
	}
	err := l.meteredLog.GetLog(index, entry)
	if l.isDue(index) {
		l.loaded.Add(int64(len(entry.Data)))
	}
	return err
}

// isDue reports whether an entry is committed, but not yet queued for the state machine.
func (l *pacedLog) isDue(index uint64) bool {
	r := l.raft.Load()
	return r != nil && r.AppliedIndex() < index && index <= r.CommitIndex()
}
