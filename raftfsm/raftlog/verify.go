package raftlog

import (
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Report describes the index range of a partition's log. First and Last are 0 if the log is empty.
type Report struct{ First, Last, Marker uint64 }

// Verify checks that a partition's log is consistent with its state: no entry after the applied
// index is missing, every entry can be decoded, and terms never decrease. It returns a Corrupt
// error if a check fails.
func Verify(s *storage.Store, p entity.Partition, applied uint64) (Report, error) {
	if _, err := Open(s, p); err != nil {
		return Report{}, err
	}
	r := Report{First: s.Log().First(p), Last: s.Log().Last(p)}
	marker, _, err := s.Log().Marker(p)
	if err != nil {
		return r, err
	}
	r.Marker = marker.Index
	next, term := applied+1, uint64(0)
	err = s.Log().Scan(p, 0, ^uint64(0), func(index uint64, data []byte) error {
		var e raft.Log
		if err := decodeEntry(data, &e); err != nil {
			return fmt.Errorf("decode log entry %d of partition %d: %w", index, p, err)
		}
		// Allow the term to decrease right after the snapshot marker. A replica that has received a
		// snapshot can still have entries from an older term there, until the leader's next append
		// removes them.
		if e.Term < term && index != marker.Index+1 {
			return fault.New(fault.Corrupt, "partition %d: term decreases from %d to %d at index %d", p, term, e.Term, index)
		}
		term = e.Term
		if index < next {
			return nil
		}
		if index > next {
			return fault.New(fault.Corrupt, "partition %d: log entries %d to %d are missing", p, next, index-1)
		}
		next++
		return nil
	})
	return r, err
}
