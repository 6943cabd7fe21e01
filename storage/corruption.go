package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// corruptRetryDelay slows down repeated reads of a corrupt file, because Pebble retries its
// background work in a busy loop.
const corruptRetryDelay = 100 * time.Millisecond

// corruptions caches the file that lists the partitions with corrupt files in the state DB.
type corruptions struct {
	writing sync.Mutex   // held while the file is replaced
	errors  atomic.Value // holds a map[entity.Partition]string
	found   atomic.Uint64

	stopReclaim atomic.Value // holds the context.CancelFunc of the latest call of [Store.Reclaim]
}

// Corrupt returns the first error of each partition whose state has a corrupt file. An entry
// survives restarts, until the state is replaced or passes [View.Verify]. The caller must not
// modify the result.
func (s *Store) Corrupt() map[entity.Partition]string {
	return s.corruptions.errors.Load().(map[entity.Partition]string)
}

// Corruptions returns the number of additions to [Store.Corrupt] since the store was opened.
func (s *Store) Corruptions() uint64 { return s.corruptions.found.Load() }

func (s *Store) loadCorruptions() error {
	all := map[entity.Partition]string{}
	s.corruptions.errors.Store(all)
	content, err := readFile(s.fs, s.path(corruptName), 16<<20)
	if err == nil {
		err = json.Unmarshal(content, &all)
	}
	if err != nil && !isNotExist(err) {
		return fmt.Errorf("read file %q: %w", corruptName, err)
	}
	return nil
}

// setCorrupt durably adds partition p to [Store.Corrupt], or removes it if cause is nil. It reports
// whether that was a change.
func (s *Store) setCorrupt(p entity.Partition, cause error) bool {
	s.corruptions.writing.Lock()
	defer s.corruptions.writing.Unlock()
	if _, listed := s.Corrupt()[p]; listed == (cause != nil) || s.isReadOnly {
		return false
	}
	all := map[entity.Partition]string{}
	maps.Copy(all, s.Corrupt())
	delete(all, p)
	if cause != nil {
		all[p] = fault.Truncate(cause.Error(), 500)
		s.corruptions.found.Add(1)
		s.log.Error("found a corrupt file", "partition", p, "error", cause)
	}
	content, err := json.Marshal(all)
	if err == nil {
		err = writeFile(s.fs, s.path(corruptName), content)
	}
	if err != nil {
		s.Halt(fmt.Errorf("record corruption of partition %d: %w", p, errors.Join(err, cause)))
	}
	s.corruptions.errors.Store(all)
	if stop, ok := s.corruptions.stopReclaim.Load().(context.CancelFunc); ok {
		stop()
	}
	return true
}

// isContained reports whether err results from corruption that affects only partition p.
func (s *Store) isContained(p entity.Partition, err error) bool {
	return s.cfg.ContainCorruption && isCorruption(err) && s.Corrupt()[p] != ""
}

func isCorruption(err error) bool { return err != nil && fault.Is(corrupt(err), fault.Corrupt) }

// stateError is like [Store.valueError] for the state of partition p, but honors
// [Config.ContainCorruption].
func (s *Store) stateError(p entity.Partition, err error) error {
	if !s.cfg.ContainCorruption || !isCorruption(err) {
		return s.valueError(err)
	}
	s.setCorrupt(p, err)
	return corrupt(err)
}

// containment is a file system wrapper and event listener that attributes corruption in the state
// DB to partitions, instead of halting the store. See docs/design/repair.md#verification.
type containment struct {
	vfs.FS
	store     *Store
	pacer     *pacer
	rewriting atomic.Pointer[pebble.BlobFileInfo] // input of the latest rewrite; only one runs at a time
	failed    atomic.Bool                         // whether to delay the next compaction
}

func containCorruption(s *Store, opts *pebble.Options, paced *pacer) {
	c := &containment{FS: opts.FS, store: s, pacer: paced}
	opts.FS = c
	events, halting := opts.EventListener, *opts.EventListener
	events.DataCorruption = func(info pebble.DataCorruptionInfo) {
		// A table belongs to one partition; see splitAtPartitions.
		if p, ok := keys.PartitionOf(info.Bounds.Start); !ok {
			halting.DataCorruption(info)
		} else if !s.setCorrupt(p, fmt.Errorf("%s: %w", info.Path, info.Details)) {
			time.Sleep(corruptRetryDelay)
		}
	}
	events.CompactionEnd = c.onCompactionEnd
	events.BackgroundError = func(err error) {
		// A compaction can report its error after the partition has been dropped.
		if pebble.ExtractDataCorruptionInfo(err) == nil && (!isCorruption(err) || len(s.Corrupt()) == 0) {
			halting.BackgroundError(err)
		}
	}
	events.BlobFileRewriteBegin = func(info pebble.BlobFileRewriteInfo) { c.rewriting.Store(&info.Input) }
	events.BlobFileRewriteEnd = func(info pebble.BlobFileRewriteInfo) {
		if !isCorruption(info.Err) {
			halting.BlobFileRewriteEnd(info)
		}
	}
	events.WriteStallBegin = func(info pebble.WriteStallBeginInfo) {
		halting.WriteStallBegin(info)
		if strings.Contains(info.Reason, "L0") && len(s.Corrupt()) > 0 {
			s.Halt(fault.New(fault.Corrupt, "writes have stalled because corrupt files cannot be compacted: %v", s.Corrupt()))
		}
	}
	policy := opts.Experimental.ValueSeparationPolicy
	opts.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		current := policy()
		if len(s.Corrupt()) > 0 {
			current.TargetGarbageRatio = 1 // Disable rewrites, which would choose the same file forever.
		}
		return current
	}
}

// onCompactionEnd handles a compaction that read a corrupt blob file. The error does not identify
// the file, so every input that refers to blob files counts as corrupt.
func (c *containment) onCompactionEnd(info pebble.CompactionInfo) {
	if !isCorruption(info.Err) || pebble.ExtractDataCorruptionInfo(info.Err) != nil {
		return
	}
	c.failed.Store(true)
	for _, level := range info.Input {
		for _, table := range level.Tables {
			if p, ok := keys.PartitionOf(table.Smallest.UserKey); ok && len(table.GetBlobReferenceFiles()) > 0 {
				c.store.setCorrupt(p, info.Err)
			}
		}
	}
}

// Unwrap implements [vfs.FS].
func (c *containment) Unwrap() vfs.FS { return c.FS }

// Create implements [vfs.FS]. It aborts the rewrite of a corrupt blob file before the first read,
// at which Pebble 2.1.7 would panic.
func (c *containment) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == categoryCompaction && c.failed.Swap(false) {
		time.Sleep(corruptRetryDelay)
	}
	if category == categoryRewrite {
		if err := c.checkRewrite(c.rewriting.Load()); err != nil {
			return nil, err
		}
	}
	return c.FS.Create(name, category)
}

func (c *containment) checkRewrite(input *pebble.BlobFileInfo) error {
	cause := c.store.scrubFile(c.pacer.newThrottle(context.Background()), uint64(input.DiskFileNum), blobSuffix)
	db, _ := c.pacer.db.Load().(*dbHandle)
	if !isCorruption(cause) || db == nil {
		return cause
	}
	levels, err := pebbleDB(*db).SSTables()
	for _, table := range slices.Concat(levels...) {
		if p, ok := keys.PartitionOf(table.Smallest.UserKey); ok && slices.Contains(table.GetBlobReferenceFiles(), input.BlobFileID) {
			c.store.setCorrupt(p, cause)
		}
	}
	return errors.Join(cause, err)
}
