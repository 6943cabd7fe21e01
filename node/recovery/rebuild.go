package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Survivor is a stopped replica. [Survivor.Rebuild] makes it the only member of its Raft group, and
// [Survivor.Resume] prepares it for a start after a crash.
type Survivor struct {
	Store         *storage.Store
	Partition     entity.Partition
	Log           *slog.Logger
	BeforeCommand func(*command.Command) // see [raftfsm.Config.BeforeCommand]
	// OnDelay, which may be nil, is called when Resume postpones an entry. The node must then start
	// without the replica.
	OnDelay func()
	// Adjust corrects the state after the replay, without the log. It must be repeatable.
	Adjust func(*storage.State) error
	// MayDiscard returns an error if a failing entry must be kept.
	MayDiscard func(failed *raftfsm.ApplyError) error
}

// DiscardedFile returns the name of the file in the data directory with the log entries that were
// discarded in order to start the replica with the given number.
func DiscardedFile(p entity.Partition, number uint32) string {
	return fmt.Sprintf("discarded-%d-%d.jsonl", p, number)
}

// Rebuild replays the survivor's log, continues it at repair.Index, and renumbers the replica. If
// the store has no replica of the partition, Rebuild creates an empty one. After a crash, the
// caller must call Rebuild again unless the store has the replica repair.Number.
func (s *Survivor) Rebuild(ctx context.Context, repair entity.Repair) error {
	state, p := s.Store.State(), s.Partition
	server := entity.Replica{Node: s.Store.Identity().NodeID, Number: repair.Number}.ServerID()
	if err := s.Store.Adopt(p, repair.From); err != nil {
		return err
	}
	if err := s.replay(ctx, repair.From, DiscardedFile(p, repair.Number)); err != nil {
		return err
	}
	if err := s.Store.RemoveApplyRecord(p); err != nil {
		return err
	}
	// A store whose state is ahead of its log opens only if it has a marker.
	if err := raftlog.MakeStandalone(s.Store, p, server); err != nil {
		return err
	}
	if err := s.Adjust(state); err != nil {
		return err
	}
	if err := raftfsm.SkipTo(state, p, repair.Index); err != nil {
		return err
	}
	if err := raftlog.MakeStandalone(s.Store, p, server); err != nil {
		return err
	}
	return s.Store.Renumber(p, repair.Number)
}

func (s *Survivor) machineConfig() raftfsm.Config {
	return raftfsm.Config{Partition: s.Partition, State: s.Store.State(), Log: s.Log, BeforeCommand: s.BeforeCommand}
}

// replayTo applies the log of the replica with the given number up to the index last. If it reaches
// fatal, which may be nil, it returns that error instead of attempting the entry.
func (s *Survivor) replayTo(ctx context.Context, number uint32, last uint64, fatal *raftfsm.ApplyError) error {
	if fatal == nil {
		r := recordedReplay{Survivor: s, number: number}
		return r.run(ctx, last)
	}
	// Keep the fatal entry's record. The earlier entries have succeeded before.
	return raftfsm.Replay(ctx, s.Store, s.machineConfig(), last, func(index uint64, apply func(uint64) error) error {
		if index == fatal.Index {
			return fatal
		}
		return apply(index)
	})
}

// replay applies the whole log of the replica with the given number. If an entry fails twice or is
// fatal, replay moves that entry and all later ones to the named file.
func (s *Survivor) replay(ctx context.Context, number uint32, file string) error {
	end, err := raftlog.End(s.Store, s.Partition)
	if err != nil {
		return err
	}
	fatal, err := FatalEntry(s.Store, s.Partition, number)
	if err != nil {
		return err
	}
	keep := end.Index
	failures := map[uint64]int{}
	for {
		var failed *raftfsm.ApplyError
		err = s.replayTo(ctx, number, keep, fatal)
		if !errors.As(err, &failed) || errors.As(err, new(syscall.Errno)) {
			break // An I/O error is not caused by the entry.
		}
		failures[failed.Index]++
		if failures[failed.Index] < 2 {
			continue
		}
		if err := s.MayDiscard(failed); err != nil {
			return err
		}
		keep = failed.Index - 1
	}
	if err != nil {
		return err
	}
	if keep == end.Index {
		return nil
	}
	mayDecode := fatal == nil || fatal.Command != "" // Otherwise, decoding has ended the process.
	if err := s.Store.WriteFile(file, func(w io.Writer) error { return s.writeEntries(w, keep+1, end.Index, mayDecode) }); err != nil {
		return fmt.Errorf("save discarded log entries: %w", err)
	}
	s.Log.Error("discarding log entries", "partition", s.Partition, "first", keep+1, "last", end.Index, "file", file)
	return s.Store.Log().DeleteSuffix(s.Partition, keep+1)
}

// Activations lists the moved applications that the store's replica of partition p has activated,
// or would activate if it applied its whole log.
func Activations(store *storage.Store, p entity.Partition) (list []entity.Activation, err error) {
	view := store.State().View(p)
	applied, err := view.Applied()
	err = errors.Join(err, tables.Each(view, tables.Residences, func(app entity.AppID, r entity.Residence) {
		if r.Activated == 0 || (!r.IsActive() && r.State != entity.ResidenceFenced) {
			return
		}
		a := entity.Activation{App: app, To: p, Attempt: r.Activated}
		if r.Attempt == r.Activated {
			a.Sequence = r.Sequence
			a.Index = r.Index + r.Offset
		}
		list = append(list, a)
	}), view.Close())
	log, openErr := raftlog.Open(store, p)
	if err := errors.Join(err, openErr); err != nil {
		return nil, err
	}
	for index := applied + 1; ; index++ {
		var e raft.Log
		if err := log.GetLog(index, &e); errors.Is(err, raft.ErrLogNotFound) {
			return list, nil
		} else if err != nil {
			return nil, err
		}
		for _, op := range residenceChanges(&e) {
			if op.State == entity.ResidenceActive && op.Sequence != 0 { // Lifting a fence needs no sequence.
				list = append(list, entity.Activation{App: op.App, To: p, Attempt: op.Attempt, Sequence: op.Sequence, Index: op.Index})
			}
		}
	}
}

// discardedEntry is a line of a [DiscardedFile].
type discardedEntry struct {
	Index      uint64               `json:"index"`
	Time       time.Time            `json:"time"`
	Operations []discardedOperation `json:"operations,omitempty"`
	Data       []byte               `json:"data"`
}

type discardedOperation struct {
	App        entity.AppID `json:"app"`
	Kind       string       `json:"kind"`
	Collection string       `json:"collection,omitempty"`
}

func (s *Survivor) writeEntries(w io.Writer, first, last uint64, mayDecode bool) error {
	log, err := raftlog.Open(s.Store, s.Partition)
	if err != nil {
		return err
	}
	for index := first; index <= last; index++ {
		var e raft.Log
		if err := log.GetLog(index, &e); err != nil {
			return err
		}
		line := discardedEntry{Index: index, Time: e.AppendedAt.UTC(), Data: e.Data}
		if e.Type == raft.LogCommand && mayDecode {
			// Decoding may be the step that failed. The line then has only the data.
			panics.Run(s.Log, "decode", func() { line.Operations = operationsOf(e.Data) })
		}
		if err := json.NewEncoder(w).Encode(line); err != nil {
			return err
		}
	}
	return nil
}

// operationsOf summarizes the commands of an entry. It returns nil if the entry is malformed.
func operationsOf(entry []byte) (list []discardedOperation) {
	cmds, err := command.DecodeEntry(entry)
	if err != nil {
		return nil
	}
	for i := range cmds {
		for _, o := range summarize(&cmds[i]) {
			list = append(list, discardedOperation{cmds[i].App, o.Kind, o.Collection})
		}
	}
	return list
}
