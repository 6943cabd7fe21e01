// Package corpus stores the logs of state machines in files, together with the results that a
// release has computed for them. Replaying the files shows whether later code still follows that
// release's protocol; see docs/contributing/releases.md.
//
// A file is a stream of gob values: one [Start], followed by an [Entry] for each log entry.
package corpus

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Log is the contents of a file.
type Log struct {
	Start
	Entries []Entry
}

// Start describes a state machine before it applies the first entry of a log.
type Start struct {
	Partition    entity.Partition
	DedupEntries uint64
	Keys, Values [][]byte // contents of the partition
}

// Entry is a log entry with its results. The results are zero in a new recording.
type Entry struct {
	Index uint64
	Data  []byte

	Results       []Result       // one for each command
	Notifications []string       // cache invalidations and wake-ups that follow the entry
	Digest        storage.Digest // state after the entry, or zero if it was not computed
}

// Result summarizes the outcome of a command.
type Result struct {
	Work  work.Units
	Fault string // code and message of the rejection, if any
	Hash  uint64 // hash of the whole outcome
}

// Read reads a log. It ignores an incomplete last entry, because a process can exit at any time
// during a recording.
func Read(r io.Reader) (*Log, error) {
	var log Log
	decoder := gob.NewDecoder(r)
	if err := decoder.Decode(&log.Start); err != nil {
		return nil, fmt.Errorf("read initial state: %w", err)
	}
	for {
		var entry Entry
		err := decoder.Decode(&entry)
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return &log, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read entry %d: %w", len(log.Entries), err)
		}
		log.Entries = append(log.Entries, entry)
	}
}

// Write writes a log in the format that [Read] accepts.
func Write(w io.Writer, log *Log) error {
	encoder := gob.NewEncoder(w)
	if err := encoder.Encode(log.Start); err != nil {
		return err
	}
	for _, entry := range log.Entries {
		if err := encoder.Encode(entry); err != nil {
			return err
		}
	}
	return nil
}
