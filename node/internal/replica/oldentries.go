package replica

import (
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// DiscardOldEntries truncates the log so that this replica sends no command from before
// [protocol.Oldest], which would halt its receiver. Release 0.4 can leave such commands among the
// trailing entries. Entries that are not archived yet are deleted after their upload.
//
// The truncation can be postponed like [Replica.Mark], so the caller must call DiscardOldEntries
// periodically. Once it has succeeded, it does nothing.
func (r *Replica) DiscardOldEntries() error {
	if r.hasNoOldEntries.Load() || !r.Ready() || !r.spoolers.enter() {
		return nil
	}
	defer r.spoolers.running.Done()
	if !r.mayHaveOldEntry() {
		r.hasNoOldEntries.Store(true)
		return nil
	}
	return r.snaps.Mark(func() error {
		applied := r.machine.Applied()
		if err := r.markNow(); err != nil {
			return err
		}
		if r.markedIndex.Load() < applied {
			return nil
		}
		if err := r.store.TrimTrailing(r.cfg.TrailingEntries, isOldEntry); err != nil {
			return fmt.Errorf("partition %d: discard log entries before protocol %d: %w", r.cfg.Partition, protocol.Oldest, err)
		}
		r.hasNoOldEntries.Store(true)
		return nil
	})
}

// mayHaveOldEntry reports whether an applied entry is old or unreadable.
func (r *Replica) mayHaveOldEntry() bool {
	first, err := r.store.FirstIndex()
	if err != nil {
		return true
	}
	applied := r.machine.Applied()
	for index := first; first > 0 && index <= applied; index++ {
		var e raft.Log
		if err := r.store.GetLog(index, &e); err != nil {
			return true
		}
		if isOldEntry(&e) {
			return true
		}
	}
	return false
}

// isOldEntry reports whether an applied entry has a command from before [protocol.Oldest].
// TermStart has no version, because it has no effect.
func isOldEntry(e *raft.Log) bool {
	if e.Type != raft.LogCommand {
		return false
	}
	cmds, err := command.DecodeEntry(e.Data)
	if err != nil { // Only an entry that an earlier release has applied can fail.
		return true
	}
	return slices.ContainsFunc(cmds, func(c command.Command) bool {
		return c.Protocol < protocol.Oldest && c.Kind() != command.KindTermStart
	})
}
