package storage

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/storage/entity"
)

// applyRecordBytes is the size to which the JSON of an [ApplyRecord] is padded, so that each record
// overwrites the previous one in place, within one disk sector.
const applyRecordBytes = 384

// ApplyRecord names the log entries that a replica is about to apply, so that the next process can
// tell where this one has ended. See docs/design/repair.md#entries-that-end-the-process.
type ApplyRecord struct {
	Replica uint32 `json:"replica"` // replica number
	First   uint64 `json:"first"`   // index of the first entry
	Last    uint64 `json:"last"`    // index of the last entry
	// Crashes is the number of consecutive processes that have ended in these entries. It includes
	// the process that writes the record, which removes the record if it survives.
	Crashes int `json:"crashes"`
	// Delayed is the number of those processes that had postponed the entry, and had run without it.
	Delayed int `json:"delayed,omitempty"`
	// Blamed reports that the Go runtime has reported a fatal error during the entry.
	Blamed bool `json:"blamed,omitempty"`
	// Large reports that the entry has used much memory.
	Large bool `json:"large,omitempty"`
	// Fatal reports that the node has decided not to attempt the entry again.
	Fatal bool `json:"fatal,omitempty"`
	// Retries is the operator's retry setting in the process that has written the record.
	Retries int `json:"retries,omitempty"`

	App     entity.AppID `json:"app,omitempty"`     // application of the last command that has started
	Command string       `json:"command,omitempty"` // kind of that command
}

func (s *Store) applyRecordPath(p entity.Partition) string {
	return s.path(fmt.Sprint("applying-", p))
}

// SetApplyRecord replaces the record of partition p. The record survives the end of the process,
// and also a power loss if sync is set. Calls for one partition must not be concurrent.
func (s *Store) SetApplyRecord(p entity.Partition, r ApplyRecord, sync bool) error {
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	line = fmt.Appendf(nil, "%-*s", applyRecordBytes, line)
	f, err := s.fs.OpenReadWrite(s.applyRecordPath(p), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(appendChecksumLine(line), 0)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	if !sync {
		return f.Close()
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return syncDir(s.fs, s.cfg.Dir)
}

// ApplyRecord returns the record of partition p. It reports false if the record is missing, torn or
// belongs to another replica than the one with the given number.
func (s *Store) ApplyRecord(p entity.Partition, replica uint32) (r ApplyRecord, found bool, err error) {
	content, err := readFile(s.fs, s.applyRecordPath(p), 2*applyRecordBytes)
	if isNotExist(err) {
		return r, false, nil
	}
	if err != nil {
		return r, false, fmt.Errorf("partition %d: read apply record: %w", p, err)
	}
	line, _, _ := bytes.Cut(content, []byte("\n"))
	crashOutput, isIntact := bytes.CutPrefix(content, appendChecksumLine(line))
	if !isIntact {
		return r, false, nil
	}
	if err := json.Unmarshal(line, &r); err != nil {
		return r, false, fmt.Errorf("partition %d: decode apply record: %w", p, err)
	}
	r.Blamed = r.Blamed || len(crashOutput) > 0
	return r, r.Replica == replica, nil
}

// RemoveApplyRecord removes the record of partition p, if there is one.
func (s *Store) RemoveApplyRecord(p entity.Partition) error {
	err := s.fs.Remove(s.applyRecordPath(p))
	if isNotExist(err) {
		return nil
	}
	return err
}

// CaptureCrash makes the Go runtime append its report of a fatal error to the existing record of
// partition p, which sets [ApplyRecord.Blamed], until stop is called. It replaces any other
// destination of [debug.SetCrashOutput]. It does nothing if the record is not a file of the
// operating system that can be opened.
func (s *Store) CaptureCrash(p entity.Partition) (stop func()) {
	if s.cfg.FS != nil {
		return func() {}
	}
	f, err := os.OpenFile(s.applyRecordPath(p), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return func() {}
	}
	// An error only loses the evidence. The runtime duplicates the descriptor.
	_ = debug.SetCrashOutput(f, debug.CrashOptions{})
	_ = f.Close()
	return func() { _ = debug.SetCrashOutput(nil, debug.CrashOptions{}) }
}
