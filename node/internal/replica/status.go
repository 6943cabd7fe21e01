package replica

import (
	"time"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/storage/entity"
)

// Values of [Status.Role].
const (
	RoleLeader   = "leader"
	RoleFollower = "follower"
	RoleNonvoter = "nonvoter"
	RoleFailed   = "failed"
)

// Status holds the state and statistics of a replica. Nodes exchange it as JSON.
type Status struct {
	Partition entity.Partition `json:"partition"`
	Server    string           `json:"server"` // Raft server ID of the replica
	Role      string           `json:"role"`   // "leader", "follower", "nonvoter" or "failed"
	Failure   *Failure         `json:"failure,omitempty"`
	Leader    string           `json:"leader"` // Raft server ID of the leader; empty if unknown
	Term      uint64           `json:"term"`
	// Ready reports whether the replica believes that it can serve writes and linearizable reads.
	Ready   bool   `json:"ready"`
	Applied uint64 `json:"applied"` // index of the last applied log entry
	// Held is the highest index up to which the replica has both stored and applied the log.
	Held   uint64 `json:"held"`
	Commit uint64 `json:"commit"` // index of the last log entry known to be committed
	// Fresh is the number of milliseconds since the replica was last confirmed to be up to date, or
	// -1 if it has never been confirmed.
	Fresh    int64              `json:"freshMs"`
	Servers  []placement.Server `json:"servers,omitempty"` // the group's Raft configuration; set only on the leader
	Changing bool               `json:"changing"`          // whether the configuration in Servers is not yet committed

	// SlowApply is the time, in milliseconds, that the state machine has spent on its current apply
	// call. It is 0 unless that time exceeds [Config.SlowApply].
	SlowApply int64 `json:"slowApplyMs,omitempty"`
	// Copied is the applied index of the last snapshot that the replica installed, or 0.
	Copied uint64 `json:"copied,omitempty"`

	Marker   uint64 `json:"marker"`   // log index up to which the state is known to be durable
	Queued   int64  `json:"queued"`   // number of queued and in-flight commands
	Accepted uint64 `json:"accepted"` // number of commands accepted since startup
	Rejected uint64 `json:"refused"`  // number of forwarded commands returned for lack of memory
	Entries  uint64 `json:"entries"`  // number of log entries proposed since startup
	LogBytes uint64 `json:"logBytes"` // bytes appended to the log since startup
	Sending  int    `json:"sending"`  // number of followers to which a snapshot is being sent

	Work       uint64 `json:"work"`               // work units applied since startup
	OverBudget uint64 `json:"overBudget"`         // number of commands rejected since startup for exceeding their work budget
	Deferred   uint64 `json:"deferred"`           // number of commands deferred to a later entry since startup
	Throttled  uint64 `json:"throttled"`          // number of commands aborted by throttling since startup
	OverQuota  uint64 `json:"overQuota,omitzero"` // number of commands rejected by storage quotas since startup
	// OverAllowance is the part of OverQuota that exceeded only an allowance.
	OverAllowance uint64 `json:"overAllowance,omitzero"`
}

// Status returns the replica's current state and statistics.
func (r *Replica) Status() Status {
	if f := r.Failure(); f != nil {
		s := Status{Partition: r.cfg.Partition, Server: string(r.id), Role: RoleFailed, Failure: f, Fresh: -1}
		if r.machine != nil {
			s.Applied = r.machine.Applied()
		}
		return s
	}
	s := Status{
		Partition: r.cfg.Partition,
		Server:    string(r.id),
		Role:      RoleFollower,
		Leader:    string(r.Leader().server),
		Term:      r.raft.CurrentTerm(),
		Ready:     r.Ready(),
		Applied:   r.machine.Applied(),
		Held:      r.heldIndex(),
		Commit:    r.raft.CommitIndex(),
		Fresh:     -1,
		SlowApply: r.SlowApply().Milliseconds(),
		Marker:    r.markedIndex.Load(),
		Copied:    r.copied.Load(),
		Queued:    r.queue.outstanding.Load(),
		Accepted:  r.queue.accepted.Load(),
		Rejected:  r.queue.rejected.Load(),
		Entries:   r.queue.entriesSent.Load(),
		LogBytes:  r.entries.appended.Load(),
		Sending:   r.snaps.Sending(),
	}
	usage := r.machine.Usage()
	s.Work = usage.Work
	s.OverBudget = usage.Rejected
	s.Deferred = usage.Deferred
	s.Throttled = usage.Throttled
	s.OverQuota = usage.OverQuota
	s.OverAllowance = usage.OverAllowance
	if age := r.Age(); age >= 0 {
		s.Fresh = int64(age / time.Millisecond)
	}
	servers := serversOf(r.Servers())
	if r.IsLeader() {
		s.Role = RoleLeader
		// A configuration change is in progress if the latest configuration entry is not committed
		// yet. configIndex must be loaded after the servers were read above, so that it is at least
		// as recent as that list. Configuration entries from earlier terms are already committed
		// and need no check.
		s.Changing = r.entries.configIndex.Load() > r.raft.CommitIndex()
		s.Servers = servers
		return s
	}
	for _, other := range servers {
		if other.ID == string(r.id) && !other.Voter {
			s.Role = RoleNonvoter
		}
	}
	return s
}
