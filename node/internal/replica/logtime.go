package replica

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
)

// timedLog is a [raft.LogStore] that corrects the times of the entries that this replica appends as
// the leader. A node with a wrong clock can win an election, and it appends entries until it has
// transferred its leadership.
//
// A point-in-time restore replays the log up to the first entry that is later than the requested
// time. If a single entry is an hour behind, the log passes every time within that hour twice,
// before and after that entry, so the restore cannot determine where to stop.
type timedLog struct {
	*pacedLog
	correct func(time.Time) (time.Time, bool) // see [Config.CorrectTime]
}

// StoreLog implements raft.LogStore.
func (l timedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. Followers receive the corrected times, because Raft reads the
// entries from the store to replicate them.
func (l timedLog) StoreLogs(entries []*raft.Log) error {
	r := l.raft.Load()
	correctsTimes := l.correct != nil && r != nil && r.State() == raft.Leader
	if !correctsTimes || len(entries) == 0 {
		return l.pacedLog.StoreLogs(entries)
	}
	// Raft gives all entries of one call the same time.
	at, isKnown := l.correct(entries[0].AppendedAt)
	if !isKnown && len(entries) == 1 && startsTerm(entries[0]) {
		// The correct time is unknown, so use the time of the previous entry. That is harmless
		// for a restore, because this entry changes no application data. If the previous entry
		// cannot be read or has no time, keep the uncertain time.
		var previous raft.Log
		err := l.meteredLog.GetLog(entries[0].Index-1, &previous)
		if err == nil && !previous.AppendedAt.IsZero() {
			at = previous.AppendedAt
		}
	}
	for _, e := range entries {
		e.AppendedAt = at
	}
	return l.pacedLog.StoreLogs(entries)
}

// startsTerm reports whether e is one of the two entries that every new leader appends.
func startsTerm(e *raft.Log) bool {
	if e.Type != raft.LogCommand {
		return e.Type == raft.LogNoop
	}
	commands, err := command.DecodeEntry(e.Data)
	if err != nil {
		return false
	}
	if len(commands) != 1 {
		return false
	}
	_, isStart := commands[0].Op.(command.TermStart)
	return isStart
}
