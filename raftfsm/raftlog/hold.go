package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// spanBytes is the size at which a new [span] starts. It bounds the error of [Store.TrimHeld].
const spanBytes = 1 << 20

// hold is the state of a log whose truncation waits for the archive.
type hold struct {
	keepFrom func() uint64 // nil if truncation never waits; read-only once Raft has started

	// mu is never held during I/O, so that measuring a long log does not block Raft.
	mu struct {
		sync.Mutex
		obsolete uint64 // index up to which Raft no longer needs the log
	}

	spans []span // sizes of the held entries, in index order; used only by TrimHeld
}

// span is the total size of the entries that follow the previous span, up to and including last.
type span struct{ last, bytes uint64 }

func (h *hold) obsolete() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.obsolete
}

func (h *hold) markObsolete(through uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.obsolete = max(h.mu.obsolete, through)
}

// Hold makes truncation keep the entries at and after the index that keepFrom returns, although
// Raft no longer needs them. Such entries are called held. The trailing argument is the number of
// entries that Raft keeps when it truncates the log. Hold must be called before Raft starts, and
// the caller must then call [Store.TrimHeld] periodically.
func (s *Store) Hold(keepFrom func() uint64, trailing uint64) error {
	marker, _, err := s.log.Marker(s.partition)
	if err != nil {
		return err
	}
	last := s.log.Last(s.partition)
	s.archive.keepFrom = keepFrom
	s.archive.markObsolete(min(marker.Index, last-min(last, trailing))) // held before the restart
	return nil
}

// truncate deletes the entries up to and including the given index, except for held entries.
func (s *Store) truncate(through uint64) error {
	if s.archive.keepFrom != nil {
		s.archive.markObsolete(through)
		through = min(through, max(s.archive.keepFrom(), 1)-1)
	}
	return s.deletePrefix(through)
}

// TrimTrailing finds the last obsolete entry among the given number of entries that end at the
// marker, and deletes all entries before it, except for held entries. The obsolete entry itself
// remains, because Raft needs its term to send the next one. Raft cannot send the first entry of a
// truncated log, and sends a snapshot instead.
func (s *Store) TrimTrailing(trailing uint64, isObsolete func(*raft.Log) bool) error {
	marker, _, err := s.log.Marker(s.partition)
	if err != nil {
		return err
	}
	for index := marker.Index; index > marker.Index-min(marker.Index, trailing); index-- {
		var e raft.Log
		err := s.GetLog(index, &e)
		if errors.Is(err, raft.ErrLogNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		if isObsolete(&e) {
			return s.truncate(index - 1)
		}
	}
	return nil
}

func (s *Store) deletePrefix(through uint64) error {
	if first := s.log.First(s.partition); first == 0 || through < first {
		return nil
	}
	return s.log.DeletePrefix(s.partition, through)
}

// TrimHeld deletes the entries that no longer need to be held, and returns the size of the
// remaining held entries. The size may be too high by about 1 MiB. Calls of TrimHeld must not be
// concurrent.
func (s *Store) TrimHeld() (size uint64, err error) {
	h, obsolete := &s.archive, s.archive.obsolete()
	if first := s.log.First(s.partition); first != 0 && first <= obsolete {
		if err := s.truncate(obsolete); err != nil {
			return 0, err
		}
	}
	next := s.log.First(s.partition)
	if next == 0 || next > obsolete {
		h.spans = nil
		return 0, nil
	}
	h.spans = slices.DeleteFunc(h.spans, func(sp span) bool { return sp.last < next })
	if len(h.spans) > 0 {
		next = h.spans[len(h.spans)-1].last + 1
	}
	if next <= obsolete {
		err = s.log.Scan(s.partition, next, obsolete, func(index uint64, data []byte) error {
			if len(h.spans) == 0 || h.spans[len(h.spans)-1].bytes >= spanBytes {
				h.spans = append(h.spans, span{})
			}
			sp := &h.spans[len(h.spans)-1]
			sp.last = index
			sp.bytes += uint64(len(data))
			return nil
		})
	}
	for _, sp := range h.spans {
		size += sp.bytes
	}
	return size, err
}

// DropHeld deletes all held entries.
func (s *Store) DropHeld() error { return s.deletePrefix(s.archive.obsolete()) }

// errStopScan ends a scan of the log early.
var errStopScan = errors.New("stop scanning the log")

// ReadApplied returns consecutive entries, starting at index from and ending no later than applied,
// which must be an index that the replica has applied. It stops before the entry that would raise
// their total size above maxBytes, unless that is the first entry. The result is empty if the log
// does not have the first entry.
//
// All returned entries are identical on every replica: ReadApplied treats the placeholder that is
// stored with a received snapshot as a missing entry.
func (s *Store) ReadApplied(from, applied uint64, maxBytes int) (entries []*raft.Log, err error) {
	if from > applied {
		return nil, nil
	}
	size := 0
	err = s.log.Scan(s.partition, from, applied, func(index uint64, data []byte) error {
		size += len(data)
		if index != from+uint64(len(entries)) || (size > maxBytes && len(entries) > 0) {
			return errStopScan
		}
		e := new(raft.Log)
		if err := decodeEntry(bytes.Clone(data), e); err != nil {
			return fmt.Errorf("decode log entry %d of partition %d: %w", index, s.partition, err)
		}
		if isPlaceholder(e) {
			return errStopScan
		}
		e.Index = index
		entries = append(entries, e)
		return nil
	})
	if err != nil && !errors.Is(err, errStopScan) {
		return nil, err
	}
	return entries, nil
}

// isPlaceholder reports whether e was created by [Sink.replacement]. The no-op entries that a
// leader appends have a time.
func isPlaceholder(e *raft.Log) bool { return e.Type == raft.LogNoop && e.AppendedAt.IsZero() }
