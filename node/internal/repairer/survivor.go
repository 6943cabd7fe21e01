package repairer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Survivor describes a node's replica of a partition that may need a repair. Nodes exchange it as
// JSON.
type Survivor struct {
	Node         entity.NodeID    `json:"node"`
	Number       uint32           `json:"number" doc:"replica number"`
	LastTerm     uint64           `json:"lastTerm" doc:"term of the last log entry"`
	LastIndex    uint64           `json:"lastIndex" doc:"index of the last log entry; 0 if the replica is empty"`
	LastTime     int64            `json:"lastTime,omitempty" doc:"time of the last log entry, in milliseconds since the Unix epoch"`
	Applied      uint64           `json:"applied" doc:"index of the last applied log entry"`
	Group        []entity.NodeID  `json:"group,omitempty" doc:"nodes in the replica's latest Raft configuration"`
	LeaderlessMs int64            `json:"leaderlessMs" doc:"time for which the replica has known no leader; 0 if it knows one"`
	Failure      *replica.Failure `json:"failure,omitempty"`
	Corrupt      bool             `json:"corrupt,omitempty" doc:"whether a file of the replica has a bad checksum"`
	FailedRepair uint32           `json:"failedRepair,omitempty" doc:"number of the replica that could not be rebuilt from this one"`
	RepairError  string           `json:"repairError,omitempty" doc:"reason why that repair failed"`
	Discarded    string           `json:"discarded,omitempty" doc:"file with the log entries that the repair which created this replica discarded"`

	SupportsOptions bool `json:"supportsOptions,omitempty" doc:"always true; a node of release 0.5 requires it"`
	Leads           bool `json:"leads,omitempty" doc:"whether the replica is the leader"`
	Rebuilding      bool `json:"rebuilding,omitempty" doc:"whether the node is rebuilding the partition"`

	Activations []entity.Activation `json:"activations,omitempty" doc:"used only between nodes"`
	Terms       raftlog.Terms       `json:"terms,omitempty" doc:"terms of the latest log entries"`
}

// IsUsable reports whether a partition can be rebuilt from the replica.
func (s Survivor) IsUsable() bool { return s.LastIndex > 0 && !s.hasBadData() }

func (s Survivor) hasBadData() bool { return s.Corrupt || s.Failure.HasBadData() }

// ServeSurvey describes the local replica of a partition, after carrying out the steps that q
// requests.
func (rp *Repairer) ServeSurvey(ctx context.Context, q rpc.Survey) (s Survivor, err error) {
	p := q.Partition
	s.Node = rp.cfg.Members.Self()
	s.SupportsOptions = true
	if q.Activations {
		s.Activations, err = rp.activations()
		return s, err
	}
	if p == entity.System {
		if err := rp.changeSystem(ctx, q); err != nil {
			return s, err
		}
		if q.Rebuild != nil {
			return s, nil
		}
	}
	r, err := rp.awaitReplica(ctx, p)
	if err != nil {
		return s, err
	}
	if r == nil {
		return s, nil
	}
	s.Number = r.Number()
	// Apply the latest verdicts first, so that a replica that failed verification is never chosen.
	if p != entity.System {
		if err := rp.host.ApplyVerdicts(ctx, p); err != nil {
			return s, err
		}
	}
	if q.TransferTo != "" && q.TransferTo != s.Node && r.Failure() == nil {
		for _, server := range r.Servers() {
			if to, _ := entity.ParseServerID(string(server.ID)); to.Node == q.TransferTo {
				r.TransferLeadershipTo(ctx, server.ID)
			}
		}
	}
	if _, leaderless := r.Leaderless(); (leaderless || q.Force) && s.Number < q.StopBelow {
		if err := StopReplica(ctx, r); err != nil {
			return s, err
		}
	}
	if d, leaderless := r.Leaderless(); leaderless {
		s.LeaderlessMs = max(1, d.Milliseconds())
	}
	last := rp.lastRebuild(p)
	s.Leads, s.Rebuilding = r.Failure() == nil && r.IsLeader(), last != nil && !last.done.Load()
	rebuildFailed := last != nil && !s.Rebuilding && last.err != nil
	if rebuildFailed && last.repair.From == s.Number {
		s.FailedRepair, s.RepairError = last.repair.Number, last.err.Error()
	}
	end, err := raftlog.End(rp.cfg.Store, p)
	if err != nil {
		return s, err
	}
	s.Failure, s.Corrupt = r.Failure(), rp.cfg.Store.Corrupt()[p] != ""
	if s.FailedRepair != 0 && !s.Failure.HasBadData() {
		s.Failure = cmp.Or(last.applyFailure(), s.Failure)
	}
	if !s.Corrupt {
		s.Applied, err = rp.cfg.Store.State().Applied(p)
	}
	s.LastTerm = end.Term
	s.LastIndex = max(end.Index, s.Applied)
	s.LastTime = max(0, end.Time.UnixMilli())
	s.Terms = end.Terms
	for _, id := range end.Servers {
		member, _ := entity.ParseServerID(id)
		s.Group = append(s.Group, member.Node)
	}
	file := rp.cfg.Store.FS().PathJoin(rp.cfg.Dir, recovery.DiscardedFile(p, s.Number))
	if _, err := rp.cfg.Store.FS().Stat(file); err == nil {
		s.Discarded = file
	}
	return s, err
}

// awaitReplica returns the local replica of partition p, or nil if the node has none. It waits up
// to [openTimeout] while the replica is being opened or deleted, because an error would make the
// node look lost.
func (rp *Repairer) awaitReplica(ctx context.Context, p entity.Partition) (*replica.Replica, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	for {
		number, err := rp.cfg.Store.Replica(p)
		if err != nil {
			return nil, err
		}
		if number == 0 {
			return nil, nil
		}
		r := rp.cfg.Replicas.Get(p)
		if r != nil && r.Number() == number {
			return r, nil
		}
		staysClosed := rp.cfg.Stopping() || rp.cfg.Tables.WasRemoved(rp.cfg.Members.Self())
		if staysClosed || !backoff.Sleep(ctx, rp.cfg.Poll) {
			return nil, fault.New(fault.NoQuorum, "the replica of partition %d is being opened or deleted", p)
		}
	}
}

// StopReplica returns when r can no longer vote or append entries, even after a restart.
func StopReplica(ctx context.Context, r *replica.Replica) error {
	if err := r.Fail(replica.Failure{Cause: replica.CauseRepair}); err != nil {
		return err
	}
	select {
	case <-r.Stopped():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// HasAttempted reports whether this process has already started the given repair of partition p.
func (rp *Repairer) HasAttempted(p entity.Partition, repair entity.Repair) bool {
	last := rp.lastRebuild(p)
	return last != nil && last.repair == repair
}

// StartRebuild rebuilds an application partition from the stopped replica old, in the background.
func (rp *Repairer) StartRebuild(old *replica.Replica, repair entity.Repair, locations raftfsm.Locations) {
	rp.startRebuild(old.Partition(), repair, func(ctx context.Context) error { return rp.runRebuild(ctx, old, repair, locations) })
}

func (rp *Repairer) startRebuild(p entity.Partition, repair entity.Repair, run func(context.Context) error) {
	attempt := &rebuild{repair: repair}
	rp.rebuilds.Store(p, attempt)
	rp.host.Go(func(ctx context.Context) {
		defer attempt.done.Store(true)
		attempt.err = run(ctx)
		if attempt.err != nil {
			rp.cfg.Log.Error("failed to repair partition", "partition", p, "error", attempt.err)
			return
		}
		rp.cfg.Log.Info("partition repaired", "partition", p, "replica", repair.Number, "index", repair.Index)
	})
}

// rebuild is this process's attempt to carry out a repair. A failed attempt is not repeated, so
// that another repair can safely choose another node.
type rebuild struct {
	repair entity.Repair
	err    error // set before done
	done   atomic.Bool
}

// applyFailure describes the log entry at which a finished rebuild has failed, or returns nil.
func (r *rebuild) applyFailure() *replica.Failure {
	e, ok := errors.AsType[*raftfsm.ApplyError](r.err)
	if !ok || errors.As(r.err, new(syscall.Errno)) {
		return nil
	}
	return &replica.Failure{Cause: replica.CauseApply, Index: e.Index, Command: e.Command, Crashes: e.Crashes, Error: e.Err.Error()}
}

// lastRebuild returns the latest attempt to repair partition p, or nil.
func (rp *Repairer) lastRebuild(p entity.Partition) *rebuild {
	stored, _ := rp.rebuilds.Load(p)
	attempt, _ := stored.(*rebuild)
	return attempt
}

// PollRebuild reports whether a rebuild of partition p is running or has succeeded. It reports a
// success only once, and the caller must then close the old replica.
func (rp *Repairer) PollRebuild(p entity.Partition) (running, succeeded bool) {
	attempt := rp.lastRebuild(p)
	if attempt == nil {
		return false, false
	}
	if !attempt.done.Load() {
		return true, false
	}
	if attempt.err != nil {
		return false, false
	}
	rp.rebuilds.Delete(p)
	return false, true
}

func (rp *Repairer) runRebuild(ctx context.Context, old *replica.Replica, repair entity.Repair, locations raftfsm.Locations) error {
	hasBadData := func() bool { return old.Failure().HasBadData() || rp.cfg.Store.Corrupt()[old.Partition()] != "" }
	if hasBadData() {
		return fault.New(fault.Corrupt, "the replica has bad data")
	}
	if err := rp.installUpload(ctx, old.Partition(), repair); err != nil {
		return err
	}
	s := recovery.Survivor{
		Store: rp.cfg.Store, Partition: old.Partition(), Log: rp.cfg.Log, BeforeCommand: rp.cfg.BeforeCommand,
		Adjust: func(state *storage.State) error {
			return raftfsm.ReconcileResidences(state, old.Partition(), locations)
		},
		MayDiscard: func(failed *raftfsm.ApplyError) error {
			if failed.Index <= repair.Keep || hasBadData() {
				return failed // The cause is local.
			}
			return rp.confirmDiscard(ctx, failed)
		},
	}
	return s.Rebuild(ctx, repair)
}

// confirmDiscard returns an error if another replica may have applied the entry that has failed on
// this node. It surveys the replicas again, because the plan may not have known of the failure.
func (rp *Repairer) confirmDiscard(ctx context.Context, failed *raftfsm.ApplyError) error {
	s, err := rp.survey(ctx, failed.Partition, Options{}, func(entity.NodeID) rpc.Survey { return rpc.Survey{} })
	if err != nil {
		return err
	}
	if reason := s.reasonToKeep(rp.cfg.Members.Self(), failed.Index); reason != "" {
		return fmt.Errorf("%w; the entry was not discarded, because %s", failed, reason)
	}
	return nil
}
