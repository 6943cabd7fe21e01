package recovery

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file finds the log entries that end the process. See
// docs/design/repair.md#entries-that-end-the-process.

const (
	// retryDelay is the time for which a node runs without a postponed entry. It doubles after a
	// crash in such an attempt.
	retryDelay = 15 * time.Second
	// largeBytes is the growth of the heap and the stacks from which an entry counts as large.
	largeBytes = 256 << 20
	// memoryInterval is the interval at which that growth is measured.
	memoryInterval = 10 * time.Millisecond
	// batchEntries is the number of entries that are applied together unless they are suspect.
	batchEntries = 16
	// slowBatch is the duration from which a batch may have written enough to make its flush fatal.
	slowBatch = 250 * time.Millisecond
)

// attemptLimits returns the numbers of crashes that an entry may cause: first while the node
// starts, and then after a delay. A kill during a start always hits some entry, so only the
// runtime's report, or a crash after the node has run without the entry, shows that the entry is
// the cause.
func attemptLimits(r storage.ApplyRecord) (immediate, delayed int) {
	switch {
	case r.Blamed:
		return 2, 0
	case r.Large:
		return 2, 1
	}
	return 4, 2
}

// Resume applies the entries at which the previous process has ended, if a [storage.ApplyRecord]
// names any. Until the context alone is canceled, nothing else may run on the node, so that another
// crash can be attributed to one entry. After that, Resume collects no evidence against an entry.
//
// If several processes have ended in an entry, Resume postpones it, and finally marks its record as
// fatal instead of applying it; see [attemptLimits]. It attempts such an entry immediately if
// retries is higher than in the previous call. An entry of the system partition is never postponed
// or fatal, because the node cannot run without it.
func (s *Survivor) Resume(ctx, alone context.Context, number uint32, retries int) error {
	p := s.Partition
	suspect, found, err := s.Store.ApplyRecord(p, number)
	if err != nil {
		return err
	}
	if !found {
		return s.Store.RemoveApplyRecord(p)
	}
	applied, err := s.Store.State().Applied(p)
	if err != nil {
		return err
	}
	// A standalone replica executes entries before they are durable, so its log may lack them.
	end, err := raftlog.End(s.Store, p)
	if err != nil {
		return err
	}
	suspect.Last = min(suspect.Last, end.Index)
	if suspect.Last <= applied || suspect.Last < suspect.First {
		return s.Store.RemoveApplyRecord(p)
	}

	immediate, delayed := attemptLimits(suspect)
	isDelayed := false
	log := s.Log.With("partition", p, "first", suspect.First, "last", suspect.Last, "crashes", suspect.Crashes)
	switch {
	case suspect.Crashes < immediate:
		log.Warn("the previous process ended while applying log entries; applying them before the node starts")
	case p == entity.System:
		log.Error("a log entry of the system partition ends the process repeatedly; retrying", "command", suspect.Command,
			"see", "docs/operations/runbooks/repair-a-partition.md#a-command-ends-the-process")
	case retries > suspect.Retries:
		log.Warn("retrying a log entry that has ended the process repeatedly")
	case suspect.Delayed >= delayed:
		suspect.Fatal = true
		suspect.Retries = retries
		return s.Store.SetApplyRecord(p, suspect, true)
	default:
		delay := retryDelay << suspect.Delayed
		log.Warn("several processes ended while applying a log entry; starting without its replica, and retrying", "backoff", delay)
		if s.OnDelay != nil {
			s.OnDelay()
		}
		if !backoff.Sleep(ctx, delay) {
			return ctx.Err()
		}
		isDelayed = true
	}

	if err := s.Store.RemoveApplyRecord(p); err != nil { // The file may end with a crash report.
		return err
	}
	r := recordedReplay{Survivor: s, number: number, suspect: suspect, alone: alone, retries: retries, isDelayed: isDelayed}
	r.update(false, func(current *storage.ApplyRecord) { *current = suspect })
	err = r.run(ctx, suspect.Last)
	if ctx.Err() != nil {
		// An orderly stop neither adds to the count nor resets it.
		return errors.Join(err, s.Store.SetApplyRecord(p, suspect, true))
	}
	if errors.As(err, new(*raftfsm.ApplyError)) {
		return nil // The replica reports the failure when it attempts the entry.
	}
	return err
}

// recordedReplay applies log entries, and stores a [storage.ApplyRecord] before each batch.
type recordedReplay struct {
	*Survivor
	number uint32 // replica number

	// Only [Survivor.Resume] sets the following fields.
	suspect   storage.ApplyRecord // record of the previous process
	alone     context.Context
	retries   int
	isDelayed bool // whether the suspect entry has been postponed

	mu struct {
		sync.Mutex
		current   storage.ApplyRecord
		hasWarned bool
	}
}

// run applies the log up to the given index, flushes the state and removes the record.
func (r *recordedReplay) run(ctx context.Context, last uint64) error {
	cfg := r.machineConfig()
	cfg.BeforeCommand = r.beforeCommand
	err := raftfsm.Replay(ctx, r.Store, cfg, last, r.step)
	if removeErr := r.Store.RemoveApplyRecord(r.Partition); removeErr != nil {
		return removeErr
	}
	if err != nil {
		return err
	}
	return r.Store.State().Flush()
}

func (r *recordedReplay) isSuspect(index uint64) bool {
	return r.suspect.First <= index && index <= r.suspect.Last
}

// step applies the batch that starts at index. A suspect entry has a batch of its own.
func (r *recordedReplay) step(index uint64, apply func(through uint64) error) error {
	if index == r.suspect.First {
		// Let the next process start at this entry, and keep earlier entries from causing its crash.
		if err := r.Store.State().Flush(); err != nil {
			return err
		}
		debug.FreeOSMemory()
	}
	next := storage.ApplyRecord{Replica: r.number, First: index, Last: index + batchEntries - 1, Crashes: 1}
	if index < r.suspect.First {
		next.Last = min(next.Last, r.suspect.First-1)
	}
	if r.isSuspect(index) {
		next.Last = index
		next.Crashes += r.suspect.Crashes
		next.Delayed = r.suspect.Delayed
		next.Blamed = r.suspect.Blamed
		next.Large = r.suspect.Large
		next.Retries = r.retries
		if r.isDelayed {
			next.Delayed++
		}
	}
	r.update(false, func(current *storage.ApplyRecord) { *current = next })
	if r.isSuspect(index) && r.alone.Err() == nil {
		defer r.collectEvidence()()
	}
	start := time.Now()
	if err := apply(next.Last); err != nil {
		return err
	}
	if time.Since(start) < slowBatch {
		return nil
	}
	return r.Store.State().Flush()
}

// beforeCommand adds the commands of a suspect entry to its record. A later process cannot safely
// read them from the log, because decoding may be the step that crashes.
func (r *recordedReplay) beforeCommand(cmd *command.Command) {
	r.mu.Lock()
	isSuspect := r.isSuspect(r.mu.current.First)
	r.mu.Unlock()
	if isSuspect {
		r.update(false, func(current *storage.ApplyRecord) {
			current.App = cmd.App
			current.Command = reflect.TypeOf(cmd.Op).Name()
		})
	}
	if r.BeforeCommand != nil {
		r.BeforeCommand(cmd)
	}
}

// update changes and stores the record. It only logs an error, because a node with a full disk must
// still start.
func (r *recordedReplay) update(sync bool, change func(*storage.ApplyRecord)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.mu.current)
	err := r.Store.SetApplyRecord(r.Partition, r.mu.current, sync)
	if err != nil && !r.mu.hasWarned {
		r.mu.hasWarned = true
		r.Log.Warn("failed to record the log entries that are being applied", "partition", r.Partition, "error", err)
	}
}

// collectEvidence adds a fatal error or a growth of memory to the current record, until stop is
// called or r.alone is canceled. Both concern the whole process.
func (r *recordedReplay) collectEvidence() (stop func()) {
	stopCapturing := r.Store.CaptureCrash(r.Partition)
	stopWatching := r.watchMemory()
	stopBoth := sync.OnceFunc(func() {
		stopCapturing()
		stopWatching()
	})
	unregister := context.AfterFunc(r.alone, stopBoth)
	return func() {
		unregister()
		stopBoth()
	}
}

// watchMemory marks the current entry as large if memory grows by largeBytes before stop is called.
func (r *recordedReplay) watchMemory() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	limit := memoryInUse() + largeBytes
	var watching sync.WaitGroup
	watching.Go(func() {
		for backoff.Sleep(ctx, memoryInterval) {
			if memoryInUse() >= limit {
				// Sync, because a lack of memory can also end the whole machine.
				r.update(true, func(current *storage.ApplyRecord) { current.Large = true })
				return
			}
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}

// memoryInUse returns the size of the heap objects and the stacks, in bytes.
func memoryInUse() uint64 {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() + samples[1].Value.Uint64()
}

// FatalEntry returns the error that describes the entry which [Survivor.Resume] has marked as fatal
// for the replica with the given number, or nil if there is none.
func FatalEntry(store *storage.Store, p entity.Partition, number uint32) (*raftfsm.ApplyError, error) {
	r, found, err := store.ApplyRecord(p, number)
	if err != nil {
		return nil, err
	}
	if !found || !r.Fatal {
		return nil, nil
	}
	cause := fmt.Errorf("the process ended %d times while applying this entry", r.Crashes)
	return &raftfsm.ApplyError{Partition: p, Index: r.First, App: r.App, Command: r.Command, Crashes: r.Crashes, Err: cause}, nil
}
