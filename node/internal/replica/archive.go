package replica

import "github.com/hashicorp/raft"

// LeaderTerm returns the term in which the replica is the leader, or 0 if it is not the leader.
func (r *Replica) LeaderTerm() uint64 { return r.readableTerm.Load() }

// Applied returns the index of the last applied log entry.
func (r *Replica) Applied() uint64 { return r.machine.Applied() }

// ReadLog returns consecutive applied entries that start at the given index and have a total size
// of about maxBytes at most. The result is empty if the replica has not applied the first entry or
// no longer stores it. ReadLog returns a NoReplica error if the replica is closed.
func (r *Replica) ReadLog(from uint64, maxBytes int) ([]*raft.Log, error) {
	if !r.spoolers.enter() {
		return nil, NotHere(r.cfg.Partition)
	}
	defer r.spoolers.running.Done()
	return r.store.ReadApplied(from, r.machine.Applied(), maxBytes)
}

// TrimHeldLog deletes the entries that [Config.KeepLogFrom] no longer protects from truncation, and
// returns the size of the entries that it still protects. Calls must not be concurrent.
func (r *Replica) TrimHeldLog() (size uint64, err error) {
	if !r.spoolers.enter() {
		return 0, nil
	}
	defer r.spoolers.running.Done()
	return r.store.TrimHeld()
}

// DropHeldLog deletes the entries that only [Config.KeepLogFrom] protects from truncation.
func (r *Replica) DropHeldLog() error {
	if !r.spoolers.enter() {
		return nil
	}
	defer r.spoolers.running.Done()
	return r.store.DropHeld()
}
