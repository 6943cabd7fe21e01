package raftlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Tail describes the end of a log.
type Tail struct {
	Index, Term uint64
	Time        time.Time // time at which the last entry was appended; zero if it is unknown
	Servers     []string  // server IDs in the latest configuration; nil if there is none
	Terms       Terms     // terms of the entries after the snapshot marker
}

// Terms lists the terms of consecutive log entries, in ascending order.
type Terms []TermRange

// TermRange describes the consecutive log entries that have one term.
type TermRange struct {
	Term  uint64 `json:"term"`
	First uint64 `json:"first" doc:"index of the first log entry"`
	Last  uint64 `json:"last" doc:"index of the last log entry"`
}

// At returns the term of the entry with the given index, or 0 if t does not include that entry.
func (t Terms) At(index uint64) uint64 {
	for _, r := range t {
		if r.First <= index && index <= r.Last {
			return r.Term
		}
	}
	return 0
}

// End describes the last entry in a partition's log that may have been committed, or the snapshot
// marker if the log has no later entries. It ignores trailing entries that conflict with a received
// snapshot; such entries stay in the log until the next append.
func End(s *storage.Store, p entity.Partition) (Tail, error) {
	marker, found, err := s.Log().Marker(p)
	if err != nil {
		return Tail{}, err
	}
	end := Tail{Index: marker.Index, Term: marker.Term}
	if found {
		end.Servers = names(raft.DecodeConfiguration(marker.Configuration))
	}
	tail := errors.New("remaining log entries were never committed")
	err = s.Log().Scan(p, marker.Index+1, ^uint64(0), func(index uint64, data []byte) error {
		var e raft.Log
		if err := decodeEntry(data, &e); err != nil {
			return fmt.Errorf("decode log entry %d of partition %d: %w", index, p, err)
		}
		if e.Term < marker.Term {
			return tail
		}
		if e.Type == raft.LogConfiguration {
			end.Servers = names(raft.DecodeConfiguration(e.Data))
		}
		if len(end.Terms) == 0 || e.Term != end.Term {
			end.Terms = append(end.Terms, TermRange{Term: e.Term, First: index})
		}
		end.Terms[len(end.Terms)-1].Last = index
		end.Index = index
		end.Term = e.Term
		end.Time = e.AppendedAt
		return nil
	})
	if errors.Is(err, tail) {
		err = nil
	}
	return end, err
}

func names(c raft.Configuration) []string {
	list := make([]string, len(c.Servers))
	for i, s := range c.Servers {
		list[i] = string(s.ID)
	}
	return list
}

// MakeStandalone reconfigures a replica as the only server in its Raft group. Raft must be stopped,
// and the state must have applied the entire log. On its next start, Raft finds an empty log and a
// snapshot at the applied index with the latest known term. MakeStandalone is idempotent, and a
// crash leaves either the old or the new configuration.
//
// The snapshot's term may be newer than the term of the log entry at its index. That is safe
// because no other server remains to compare the two terms, and later entries are not affected.
func MakeStandalone(s *storage.Store, p entity.Partition, server string) error {
	applied, err := s.State().Applied(p)
	if err != nil {
		return err
	}
	// Construct the store directly, because Open fails for a restored state that has no log.
	own := &Store{store: s, log: s.Log(), partition: p}
	term, err := own.GetUint64([]byte(keyCurrentTerm))
	if err != nil {
		return err
	}
	end, err := End(s, p)
	if err != nil {
		return err
	}
	if applied < end.Index {
		return fmt.Errorf("partition %d: state is not up to date: applied index is %d, but the log ends at %d", p, applied, end.Index)
	}
	term = max(term, 1)
	if err := s.Log().SetStable(p, kvUint64(keyCurrentTerm, term)); err != nil {
		return err
	}
	if _, err := s.Log().SetMarker(p, standaloneMarker(server, applied, term), nil); err != nil {
		return err
	}
	if s.Log().Last(p) > applied {
		if err := s.Log().DeleteSuffix(p, applied+1); err != nil {
			return err
		}
	}
	return s.Log().DeletePrefix(p, applied)
}

func standaloneMarker(server string, index, term uint64) storage.Marker {
	id := raft.ServerID(server)
	only := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)}}}
	return storage.Marker{Index: index, Term: term, ConfigurationIndex: index, Configuration: raft.EncodeConfiguration(only)}
}

// Install fills an empty replica from the received snapshot with the given name and applied index,
// and makes server the only member of its group. Raft must be stopped. If a crash interrupts the
// installation, the store completes it when it opens.
func Install(ctx context.Context, s *storage.Store, p entity.Partition, server, name string, index uint64) error {
	marker := standaloneMarker(server, index, 1)
	marker.Spool = name
	if _, err := s.Log().SetMarker(p, marker, nil); err != nil {
		return err
	}
	stream, _, err := s.OpenReceived(name)
	if err != nil {
		return err
	}
	if err := errors.Join(s.State().Restore(ctx, p, stream), stream.Close()); err != nil {
		return err
	}
	return s.DropReceived(name)
}
