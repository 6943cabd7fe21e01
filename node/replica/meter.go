package replica

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage/latency"
)

// meteredLog is a raft.LogStore that counts its appends.
type meteredLog struct {
	*raftlog.Store
	began    atomic.Pointer[time.Time] // the newest append
	appended atomic.Uint64             // bytes since the node started
	members  atomic.Uint64             // index of the newest configuration appended since then
	stall    stall
	syncs    *latency.Histogram
	lastSync atomic.Int64 // how long the newest append took to be on disk, in ns
	stored   func()       // called after each append; must be quick
}

// StoreLog implements raft.LogStore.
func (l *meteredLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *meteredLog) StoreLogs(entries []*raft.Log) error {
	l.stall.begin()
	began := time.Now()
	l.began.Store(&began)
	err := l.Store.StoreLogs(entries)
	l.stall.end()
	if err != nil {
		return err
	}
	if last := entries[len(entries)-1].Index; l.OnDisk(last) == last {
		l.synced(began)
	}
	var n uint64
	for _, e := range entries {
		n += uint64(len(e.Data))
		if e.Type == raft.LogConfiguration {
			l.members.Store(e.Index)
		}
	}
	l.appended.Add(n)
	l.stored()
	return nil
}

// settle waits until the entries up to an index are on disk.
func (l *meteredLog) settle(index uint64) error {
	if l.OnDisk(index) == index {
		return nil
	}
	err := l.Settle(index)
	l.synced(*l.began.Load())
	return err
}

// synced notes that an append is on disk.
func (l *meteredLog) synced(began time.Time) {
	took := time.Since(began)
	l.syncs.Observe(took)
	l.lastSync.Store(int64(took))
}

// meteredMachine is a state machine whose applies can be seen to hang. It applies nothing
// that is not on this node's disk.
type meteredMachine struct {
	*raftfsm.Machine
	settle  func(index uint64) error
	stall   stall
	applies *latency.Histogram
}

// ApplyBatch implements raft.BatchingFSM.
func (m *meteredMachine) ApplyBatch(entries []*raft.Log) []any {
	m.stall.begin()
	defer m.stall.end()
	if err := m.settle(entries[len(entries)-1].Index); err != nil {
		return make([]any, len(entries)) // the store has halted the node, and never settles again
	}
	began := time.Now()
	defer func() { m.applies.Observe(time.Since(began)) }()
	return m.Machine.ApplyBatch(entries)
}

// stall notices work that does not end. The work counts up by one when it begins
// and by one when it ends; a watcher looks now and then. Time is measured in
// looks, so that a process that was stopped for a while has not stalled.
type stall struct {
	steps atomic.Uint64 // odd: under way

	// The watcher's own.
	last  uint64
	done  uint64
	looks int
}

func (s *stall) begin() { s.steps.Add(1) }
func (s *stall) end()   { s.steps.Add(1) }

func (s *stall) underWay() bool { return s.steps.Load()%2 == 1 }

// look returns how many looks in a row have seen the same piece of work, and the same part
// of it done.
func (s *stall) look(done uint64) int {
	now := s.steps.Load()
	if now%2 == 0 || now != s.last || done != s.done {
		s.last, s.done, s.looks = now, done, 0
		return 0
	}
	s.looks++
	return s.looks
}

// Stalled returns how many calls in a row have found the same write of the log under way, or
// the same command of an apply. One caller at a time.
func (r *Replica) Stalled() int {
	return max(r.entries.stall.look(0), r.fsm.stall.look(r.fsm.Machine.Ran()))
}
