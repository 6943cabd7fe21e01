package replica

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Values of [Failure.Cause].
const (
	CauseApply    = "apply"    // a log entry caused a panic, an unexpected error or repeated crashes
	CauseMismatch = "mismatch" // the state differs from that of a majority
	CauseCorrupt  = "corrupt"  // a file with the replica's data has a bad checksum
	CauseRepair   = "repair"   // a repair of the partition has stopped the replica
)

const (
	// failureKey is the key of a storedFailure in the replica's stable store.
	failureKey = "Failure"
	// maxFailureError is the maximum length of [Failure.Error], in bytes.
	maxFailureError = 500
	// commitGrace is the time in which an idle leader sends its commit index to all followers.
	commitGrace = 2*commitTimeout + 50*time.Millisecond
)

// Failure describes why a replica has stopped. Its JSON encoding is stored and sent to other nodes.
type Failure struct {
	Cause       string `json:"cause" enum:"apply,mismatch,corrupt,repair"`
	Time        int64  `json:"time" doc:"milliseconds since the Unix epoch"`
	Index       uint64 `json:"index,omitempty" doc:"index of the log entry that failed or was verified"`
	Application string `json:"application,omitempty" doc:"name of the failed command's application"`
	Command     string `json:"command,omitempty" doc:"kind of the failed command"`
	Crashes     int    `json:"crashes,omitempty" doc:"number of times that the process ended while applying the entry"`
	Error       string `json:"error,omitempty"`
}

// HasBadData reports whether the replica's data must not be used. f may be nil.
func (f *Failure) HasBadData() bool {
	return f != nil && (f.Cause == CauseMismatch || f.Cause == CauseCorrupt)
}

// Describe returns the cause and the details of the failure, on one line.
func (f *Failure) Describe() string {
	text := "cause " + f.Cause
	if f.Index != 0 {
		text += fmt.Sprint(", log index ", f.Index)
	}
	if f.Command != "" {
		text += ", command " + f.Command
	}
	if f.Application != "" {
		text += ", application " + f.Application
	}
	if f.Error != "" {
		text += fmt.Sprintf(": %q", f.Error) // The error can contain a tenant's control characters.
	}
	return text
}

// storedFailure is a failure that outlasts a restart. It applies only to the replica with the given
// number, so it ends when a repair renumbers the replica.
type storedFailure struct {
	Replica uint32   `json:"replica"`
	Failure *Failure `json:"failure"`
}

// StoreFailure durably records that a replica must not start. A nil failure lets it start again.
func StoreFailure(s *storage.Store, p entity.Partition, number uint32, f *Failure) error {
	value, err := json.Marshal(storedFailure{number, f})
	if err != nil {
		return err
	}
	return s.Log().SetStable(p, storage.KV{Key: []byte(failureKey), Value: value})
}

// LoadFailure returns the failure that [StoreFailure] recorded for a replica, or nil.
func LoadFailure(s *storage.Store, p entity.Partition, number uint32) (*Failure, error) {
	value, found, err := s.Log().GetStable(p, []byte(failureKey))
	if err != nil || !found {
		return nil, err
	}
	var stored storedFailure
	if err := json.Unmarshal(value, &stored); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "partition %d: malformed failure record", p)
	}
	if stored.Replica != number {
		return nil, nil
	}
	return stored.Failure, nil
}

// Failure returns the reason why the replica has failed, or nil. A failed replica may never have
// started, so it supports only Close, Fail, Leaderless, Number, Partition, Status and Stopped.
func (r *Replica) Failure() *Failure { return r.failure.Load() }

// Stopped returns a channel that is closed once the replica no longer takes part in its group.
func (r *Replica) Stopped() <-chan struct{} { return r.stopped }

// Fail makes the replica stop serving immediately, and shuts it down in the background. Unless the
// cause is [CauseApply], the replica also stays stopped after a restart. The replica keeps its
// first failure, unless a later one shows that its data is bad. After Close, Fail returns a NotHere
// error.
func (r *Replica) Fail(f Failure) error {
	r.failing.Lock()
	defer r.failing.Unlock()
	if r.failing.closed {
		return NotHere(r.cfg.Partition)
	}
	if old := r.Failure(); old == nil || (f.HasBadData() && !old.HasBadData()) {
		f.Time, f.Error = time.Now().UnixMilli(), fault.Truncate(f.Error, maxFailureError)
		if old == nil {
			leaderless, _ := r.Leaderless()
			r.failedSince = time.Now().Add(-leaderless)
			defer func() { r.failing.shutdown.Go(r.shutDownFailed) }()
		}
		r.failure.Store(&f)
		r.closed.Store(true)
		r.cfg.Metrics.failures.WithLabelValues(f.Cause).Inc()
		r.logFailure()
	}
	if f.Cause == CauseApply {
		return nil
	}
	if err := StoreFailure(r.cfg.Store, r.cfg.Partition, r.Number(), r.Failure()); err != nil {
		return fmt.Errorf("record failure of partition %d: %w", r.cfg.Partition, err)
	}
	return nil
}

func (r *Replica) logFailure() {
	f := r.Failure()
	if f.Cause == CauseRepair {
		r.log.Warn("replica stopped", "cause", f.Cause)
		return
	}
	r.log.Error("replica stopped", "cause", f.Cause, "index", f.Index, "app", f.Application, "command", f.Command, "error", f.Error)
}

// onHalt implements [raftfsm.Config.Halt]. Every request needs the system partition, so its failure
// stops the node.
func (r *Replica) onHalt(err error) {
	var e *raftfsm.ApplyError
	if r.cfg.Partition == entity.System || !errors.As(err, &e) {
		r.cfg.Halt(err)
		return
	}
	// An error only means that the replica is closing.
	_ = r.Fail(r.applyFailure(e))
}

func (r *Replica) applyFailure(e *raftfsm.ApplyError) Failure {
	return Failure{Cause: CauseApply, Index: e.Index, Application: r.cfg.ApplicationName(e.App), Command: e.Command, Crashes: e.Crashes, Error: e.Err.Error()}
}

func (r *Replica) shutDownFailed() {
	<-r.opened
	r.snaps.StopSpooling()
	r.cfg.Changed(raftfsm.ChangeScope{}) // Make subscribers reconnect to another node.
	r.cfg.Wake()
	// Let the followers attempt the entry, so that the operator sees whether it fails everywhere.
	if r.Failure().Cause == CauseApply && r.raft.State() == raft.Leader && !r.Standalone() {
		time.Sleep(commitGrace)
	}
	_ = r.shutDown() // Close returns the error.
}
