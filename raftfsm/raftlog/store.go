package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Keys that the Raft library uses in its stable store.
const (
	keyCurrentTerm  = "CurrentTerm"
	keyLastVoteTerm = "LastVoteTerm"
)

// Store implements [raft.LogStore] and [raft.StableStore] for one partition. It is safe for
// concurrent use.
type Store struct {
	store     *storage.Store
	log       *storage.Log
	partition entity.Partition
	isLeader  atomic.Pointer[func() bool]
	archive   hold

	mu struct {
		sync.Mutex
		held []storage.KV // values that SetUint64 has buffered, to be committed atomically with the next write
	}
}

// Open returns the store of a partition. The store must not be used after the partition has been
// dropped; a new replica must open its own. Open returns a Corrupt error if the state is
// inconsistent with the log.
func Open(s *storage.Store, p entity.Partition) (*Store, error) {
	m, ok, err := s.Log().Marker(p)
	if err != nil {
		return nil, err
	}
	applied, err := s.State().Applied(p)
	if err != nil {
		return nil, err
	}
	switch {
	case applied < m.Index:
		return nil, fault.New(fault.Corrupt, "partition %d: applied index %d is behind the snapshot marker at index %d", p, applied, m.Index)
	case !ok && applied > s.Log().Last(p):
		return nil, fault.New(fault.Corrupt, "partition %d: applied index is %d, but the log ends at %d and there is no snapshot marker", p, applied, s.Log().Last(p))
	}
	return &Store{store: s, log: s.Log(), partition: p}, nil
}

// DiscardEntriesBeforeGap finds the last gap in the log at or below the snapshot marker's index,
// and deletes all entries before the gap. Call it before Raft starts.
//
// Trellis 0.1.0 could leave such a gap, because it kept the old log when it installed a snapshot
// whose index was beyond the end of that log. The old entries may never have been committed, so a
// leader must not send them (see docs/design/replication.md#snapshots). The state already includes
// every committed entry up to the marker, so no data is lost. The deletion is not synced to disk,
// because the next start repeats it if necessary.
func (s *Store) DiscardEntriesBeforeGap() error {
	marker, _, err := s.log.Marker(s.partition)
	first := s.log.First(s.partition)
	if err != nil {
		return err
	}
	if first == 0 || first > marker.Index {
		return nil
	}
	var missing uint64
	next := first
	err = s.log.Scan(s.partition, first, marker.Index, func(index uint64, _ []byte) error {
		if index != next {
			missing = index - 1
		}
		next = index + 1
		return nil
	})
	if next <= marker.Index {
		missing = marker.Index
	}
	if err != nil {
		return err
	}
	if missing == 0 {
		return nil
	}
	return s.log.DeletePrefix(s.partition, missing)
}

// FirstIndex implements [raft.LogStore].
func (s *Store) FirstIndex() (uint64, error) { return s.log.First(s.partition), nil }

// LastIndex implements [raft.LogStore].
func (s *Store) LastIndex() (uint64, error) { return s.log.Last(s.partition), nil }

// GetLog implements [raft.LogStore].
func (s *Store) GetLog(index uint64, entry *raft.Log) error {
	data, err := s.log.Get(nil, s.partition, index)
	if errors.Is(err, storage.ErrNoEntry) {
		return raft.ErrLogNotFound
	}
	if err != nil {
		return err
	}
	if err := decodeEntry(data, entry); err != nil {
		return fmt.Errorf("decode log entry %d of partition %d: %w", index, s.partition, err)
	}
	entry.Index = index
	return nil
}

// StoreLog implements [raft.LogStore].
func (s *Store) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

// Overlap allows a leader to sync commands to its own disk while it replicates and executes them.
// Whenever the isLeader function returns true, StoreLogs may return before the commands are
// durable. That function must return true only while this replica leads its group.
//
// The Raft library then counts the leader toward the quorum for entries that are not yet on the
// leader's disk. To stay safe, the caller must call [Store.WaitDurable] before it reveals an
// entry's outcomes or effects, and must not send other replicas a commit index beyond
// [Store.DurableIndex].
func (s *Store) Overlap(isLeader func() bool) { s.isLeader.Store(&isLeader) }

// WaitDurable blocks until all entries up to index are durable.
func (s *Store) WaitDurable(index uint64) error { return s.log.WaitDurable(s.partition, index) }

// DurableIndex returns the highest index that is known to be durable and does not exceed the given
// commit index.
func (s *Store) DurableIndex(committed uint64) uint64 {
	return s.log.DurableIndex(s.partition, committed)
}

// StoreLogs implements [raft.LogStore]. All entries are durable when it returns, except for a
// leader's commands; see [Store.Overlap].
func (s *Store) StoreLogs(entries []*raft.Log) error {
	size := 0
	for _, e := range entries {
		size += len(e.Data) + len(e.Extensions) + 32
	}
	// Encode all entries into one buffer. The buffer never has to grow, because its capacity
	// includes 32 bytes for each entry's header.
	arena := make([]byte, 0, size)
	records := make([]storage.LogEntry, len(entries))
	for i, e := range entries {
		start := len(arena)
		arena = appendEntry(arena, e)
		records[i] = storage.LogEntry{Index: e.Index, Data: arena[start:]}
	}
	held := s.takeHeld()
	if len(held) == 0 && s.isLeading() && !slices.ContainsFunc(entries, notCommand) {
		return s.log.AppendAsync(s.partition, records)
	}
	return s.log.Append(s.partition, records, held...)
}

// isLeading reports whether the replica is known to be the leader.
func (s *Store) isLeading() bool {
	isLeader := s.isLeader.Load()
	return isLeader != nil && (*isLeader)()
}

func notCommand(e *raft.Log) bool { return e.Type != raft.LogCommand }

// DeleteRange implements [raft.LogStore]. The range must be a prefix or a suffix of the log. The
// Raft library deletes only prefixes that are covered by a snapshot and suffixes that were never
// committed. Deleting a prefix keeps held entries; see [Store.Hold].
func (s *Store) DeleteRange(low, high uint64) error {
	if low <= s.log.First(s.partition) && high < s.log.Last(s.partition) {
		return s.truncate(high)
	}
	if high < s.log.Last(s.partition) {
		return fmt.Errorf("partition %d: cannot delete log entries %d to %d: the range must be a prefix or suffix of the log", s.partition, low, high)
	}
	marker, _, err := s.log.Marker(s.partition)
	if err != nil {
		return err
	}
	if high <= marker.Index && low <= s.log.First(s.partition) {
		return s.truncate(high)
	}
	if high <= marker.Index {
		return s.log.DeletePrefix(s.partition, high)
	}
	return s.log.DeleteSuffix(s.partition, low)
}

// Set implements [raft.StableStore].
func (s *Store) Set(key, value []byte) error {
	return s.log.SetStable(s.partition, append(s.takeHeld(), storage.KV{Key: key, Value: value})...)
}

// SetUint64 implements [raft.StableStore]. Two values are not written immediately. They are
// buffered and committed atomically with the next write, so that a crash cannot separate them from
// that write:
//   - The term of a vote. If it were stored without the candidate, the vote from an earlier term
//     would count for the new term.
//   - The initial term of a group that is being bootstrapped. If it were stored without the first
//     log entry, the node would have a term but no configuration.
func (s *Store) SetUint64(key []byte, value uint64) error {
	kv := kvUint64(string(key), value)
	if string(key) == keyLastVoteTerm {
		s.hold(kv)
		return nil
	}
	if string(key) == keyCurrentTerm && value == 1 && s.log.Last(s.partition) == 0 {
		marker, _, err := s.log.Marker(s.partition)
		if err != nil {
			return err
		}
		_, known, err := s.log.GetStable(s.partition, key)
		if err != nil {
			return err
		}
		if !known && marker.Index == 0 {
			s.hold(kv)
			return nil
		}
	}
	return s.log.SetStable(s.partition, append(s.takeHeld(), kv)...)
}

func kvUint64(key string, value uint64) storage.KV {
	return storage.KV{Key: []byte(key), Value: binary.BigEndian.AppendUint64(nil, value)}
}

func (s *Store) hold(kv storage.KV) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.held = append(s.mu.held, kv)
}

func (s *Store) takeHeld() []storage.KV {
	s.mu.Lock()
	defer s.mu.Unlock()
	held := s.mu.held
	s.mu.held = nil
	return held
}

// Get implements [raft.StableStore]. It also returns values that SetUint64 has buffered.
func (s *Store) Get(key []byte) ([]byte, error) {
	if value := s.heldValue(key); value != nil {
		return value, nil
	}
	value, _, err := s.log.GetStable(s.partition, key)
	return value, err
}

func (s *Store) heldValue(key []byte) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.mu.held) - 1; i >= 0; i-- {
		if string(s.mu.held[i].Key) == string(key) {
			return s.mu.held[i].Value
		}
	}
	return nil
}

// GetUint64 implements [raft.StableStore].
func (s *Store) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) == 0 {
		return 0, nil
	}
	if len(value) != 8 {
		return 0, fault.New(fault.Corrupt, "partition %d: stable value %q must be 8 bytes long (got %d)", s.partition, key, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}

// BytesSinceMarker returns the approximate size of the entries appended since the last snapshot
// marker was set or the node started, whichever is later.
func (s *Store) BytesSinceMarker() uint64 { return s.log.BytesSinceMarker(s.partition) }
