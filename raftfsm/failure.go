package raftfsm

import (
	"fmt"
	"reflect"

	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/storage/entity"
)

// ApplyError reports that a log entry caused a panic or an unexpected error, or has ended earlier
// processes. The stored state is intact and precedes the entry, so a new [Machine] can attempt the
// entry again.
type ApplyError struct {
	Partition entity.Partition
	Index     uint64
	App       entity.AppID // application of the failed command
	Command   string       // kind of the failed command; empty if no command was running
	Crashes   int          // number of processes that the entry has ended; 0 if the failure was contained
	Err       error
}

func (e *ApplyError) Error() string {
	if e.Command == "" {
		return fmt.Sprintf("partition %d: apply log entry %d: %v", e.Partition, e.Index, e.Err)
	}
	return fmt.Sprintf("partition %d: apply log entry %d: command %s of application %d: %v", e.Partition, e.Index, e.Command, e.App, e.Err)
}

// Unwrap returns the underlying error.
func (e *ApplyError) Unwrap() error { return e.Err }

// contain calls f, which must not write to disk, and converts its error or panic to an
// [ApplyError]. After an error, the caller must halt the machine without committing the batch.
func (m *Machine) contain(f func() error) error {
	err := panics.Catch(m.log, "apply", f)
	if err == nil {
		return nil
	}
	failure := &ApplyError{Partition: m.cfg.Partition, Index: m.tx.Index, Err: err}
	if m.current != nil {
		failure.App, failure.Command = m.current.App, reflect.TypeOf(m.current.Op).Name()
	}
	return failure
}
