package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/moves"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// replayEntries is the number of log entries that a [Replayer] applies per batch.
const replayEntries = 64

// Replay applies the log of cfg.Partition to cfg.State, up to and including the entry at
// index last. Raft must be stopped. The state DB must belong to the store that holds the log, or be
// a copy of that store's state DB. The caller must ensure that the entries were committed or may be
// treated as committed. If an entry fails, the error wraps an [ApplyError]. cfg.Halt is ignored.
//
// Replay calls step with the index of the next entry. step must call apply, which applies and
// commits the entries from that index through a given one, as one batch.
func Replay(ctx context.Context, from *storage.Store, cfg Config, last uint64, step func(first uint64, apply func(through uint64) error) error) error {
	p := cfg.Partition
	r, err := openReplayer(cfg)
	if err != nil {
		return err
	}
	defer r.Close()
	log, err := raftlog.Open(from, p)
	if err != nil {
		return err
	}
	apply := func(through uint64) error {
		var entries []*raft.Log
		for index := r.Applied() + 1; index <= min(through, last); index++ {
			e := new(raft.Log)
			if err := log.GetLog(index, e); err != nil {
				return fmt.Errorf("partition %d: replay log entry %d: %w", p, index, err)
			}
			entries = append(entries, e)
		}
		return r.applyBatch(entries)
	}
	for r.Applied() < last {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := step(r.Applied()+1, apply); err != nil {
			return err
		}
	}
	return nil
}

// SkipTo raises the applied index of partition p and empties its change journals, so that readers
// of a journal start again from the current state. Like [ReplaceTopology], it bypasses the log.
func SkipTo(state *storage.State, p entity.Partition, index uint64) error {
	r, err := OpenReplayer(state, p)
	if err != nil {
		return err
	}
	defer r.Close()
	if r.Applied() >= index {
		return nil
	}
	view := state.View(p)
	b := r.machine.tx.Unmetered
	journals, err := storage.Journals(view)
	if err == nil {
		err = r.machine.window.Shift(view, b, r.Applied(), index)
	}
	if err = errors.Join(err, view.Close()); err != nil {
		return fmt.Errorf("partition %d: skip to log index %d: %w", p, index, err)
	}
	r.machine.tx.StartEntry(index)
	for _, j := range slices.CompactFunc(journals, func(a, b storage.CollectionJournal) bool { return a.App == b.App }) {
		if r.machine.Residences()[j.App].State == entity.ResidenceIncoming {
			continue // Its journals have the indexes of the source.
		}
		r.machine.tx.Begin(&command.Command{App: j.App, Op: command.CutChanges{}})
		if err := moves.ResetJournals(r.machine.tx.Tx); err != nil {
			return err
		}
	}
	b.SetApplied(index)
	return b.Commit()
}

// Replayer applies log entries to the state of a partition while Raft is stopped.
type Replayer struct {
	machine *Machine
	halted  error
}

// OpenReplayer returns a Replayer for partition p. The caller must close it.
func OpenReplayer(state *storage.State, p entity.Partition) (*Replayer, error) {
	return openReplayer(Config{Partition: p, State: state})
}

func openReplayer(cfg Config) (r *Replayer, err error) {
	r = new(Replayer)
	cfg.Halt = func(err error) { r.halted = err }
	if r.machine, err = Open(cfg); err != nil {
		return nil, err
	}
	return r, nil
}

// Close releases the Replayer's resources. It does not flush the state.
func (r *Replayer) Close() {
	_ = r.machine.tx.Batch.Close() // The batch is empty, so a close error cannot lose data.
}

// Applied returns the index of the last entry that was applied.
func (r *Replayer) Applied() uint64 { return r.machine.Applied() }

// Apply applies committed entries in order. Like Raft, it passes only commands and configurations
// to the state machine, so that the result is a state that the partition's replicas had.
func (r *Replayer) Apply(entries []*raft.Log) error {
	entries = slices.DeleteFunc(slices.Clone(entries), func(e *raft.Log) bool {
		return e.Type != raft.LogCommand && e.Type != raft.LogConfiguration
	})
	for batch := range slices.Chunk(entries, replayEntries) {
		if err := r.applyBatch(batch); err != nil {
			return err
		}
	}
	return nil
}

func (r *Replayer) applyBatch(entries []*raft.Log) error {
	r.machine.ApplyBatch(entries)
	if r.halted != nil {
		return errors.Join(fmt.Errorf("partition %d: failed to replay log from entry %d", r.machine.cfg.Partition, entries[0].Index), r.halted)
	}
	return nil
}
