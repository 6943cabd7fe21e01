package node

import (
	"context"
	"sync/atomic"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage/entity"
)

// Survivor describes a node's replica of a partition that may need a repair. Nodes exchange it as
// JSON.
type Survivor struct {
	Node         entity.NodeID   `json:"node"`
	Number       uint32          `json:"number" doc:"replica number"`
	LastTerm     uint64          `json:"lastTerm" doc:"term of the last log entry"`
	LastIndex    uint64          `json:"lastIndex" doc:"index of the last log entry; 0 if the replica is empty"`
	LastTime     int64           `json:"lastTime,omitempty" doc:"time of the last log entry, in milliseconds since the Unix epoch"`
	Applied      uint64          `json:"applied" doc:"index of the last applied log entry"`
	Group        []entity.NodeID `json:"group,omitempty" doc:"nodes in the replica's latest Raft configuration"`
	LeaderlessMs int64           `json:"leaderlessMs" doc:"time for which the replica has known no leader; 0 if it knows one"`
	Failure      *Failure        `json:"failure,omitempty"`
	Corrupt      bool            `json:"corrupt,omitempty" doc:"whether a file of the replica has a bad checksum"`
	FailedRepair uint32          `json:"failedRepair,omitempty" doc:"number of the replica that could not be rebuilt from this one"`
	RepairError  string          `json:"repairError,omitempty" doc:"reason why that repair failed"`
	Discarded    string          `json:"discarded,omitempty" doc:"file with the log entries that the repair which created this replica discarded"`
}

// IsUsable reports whether a partition can be rebuilt from the replica.
func (s Survivor) IsUsable() bool { return s.LastIndex > 0 && !s.hasBadData() }

func (s Survivor) hasBadData() bool { return s.Corrupt || s.Failure.HasBadData() }

// serveSurvey describes the local replica of a partition, after stopping it if q requests that and
// it knows no leader.
func (n *Node) serveSurvey(ctx context.Context, q rpc.Survey) (s Survivor, err error) {
	p := q.Partition
	s.Node = n.ID()
	if s.Number, err = n.store.Replica(p); err != nil || s.Number == 0 {
		return s, err
	}
	r := n.local(p)
	if r == nil || r.Number() != s.Number {
		return s, fault.New(fault.NoQuorum, "the replica of partition %d is being opened or deleted", p)
	}
	// Apply the latest verdicts first, so that a replica that failed verification is never chosen.
	if _, err := n.currentVerification(ctx, p); err != nil {
		return s, err
	}
	if err := n.stopRejected(); err != nil {
		return s, err
	}
	d, leaderless := r.Leaderless()
	if leaderless {
		s.LeaderlessMs = max(1, d.Milliseconds())
	}
	if leaderless && s.Number < q.StopBelow {
		if err := stopForRepair(ctx, r); err != nil {
			return s, err
		}
	}
	if last := n.lastRebuild(p); last != nil && last.done.Load() && last.err != nil && last.repair.From == s.Number {
		s.FailedRepair, s.RepairError = last.repair.Number, last.err.Error()
	}
	end, err := raftlog.End(n.store, p)
	if err != nil {
		return s, err
	}
	if s.Failure, s.Corrupt = r.Failure(), n.store.Corrupt()[p] != ""; !s.Corrupt {
		s.Applied, err = n.store.State().Applied(p)
	}
	s.LastTerm, s.LastIndex, s.LastTime = end.Term, max(end.Index, s.Applied), max(0, end.Time.UnixMilli())
	for _, id := range end.Servers {
		member, _ := entity.ParseServerID(id)
		s.Group = append(s.Group, member.Node)
	}
	file := n.store.FS().PathJoin(n.cfg.Storage.Dir, recovery.DiscardedFile(p, s.Number))
	if _, err := n.store.FS().Stat(file); err == nil {
		s.Discarded = file
	}
	return s, err
}

// stopForRepair returns when r can no longer vote or append entries, even after a restart.
func stopForRepair(ctx context.Context, r *replica.Replica) error {
	if err := r.Fail(Failure{Cause: replica.CauseRepair}); err != nil {
		return err
	}
	select {
	case <-r.Stopped():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// rebuildReplica starts the repair that pl assigns to this node. The store's replica of the
// partition has the number has, which is 0 if there is none.
func (n *Node) rebuildReplica(ctx context.Context, pl *entity.Placement, has uint32) error {
	p := pl.Partition
	if !n.opened.Load() {
		return nil // A slow or failing repair must not keep the other partitions from starting.
	}
	if last := n.lastRebuild(p); last != nil && last.repair == pl.Repair {
		return nil
	}
	// After a crash, the local table can show a repair that was completed long ago.
	if now, err := n.currentPlacement(ctx, p); err != nil || now.Version != pl.Version {
		return err
	}
	if has != 0 && has != pl.Repair.From {
		if saved, err := n.ensureSaved(p, has); !saved {
			return err
		}
		if err := n.dropReplica(ctx, p, has); err != nil {
			return err
		}
	}
	old, err := n.ensureOpen(p, pl.Repair.From)
	if err != nil {
		return err
	}
	if err := stopForRepair(ctx, old); err != nil {
		return err
	}
	locations, err := n.stopMoves(ctx, p)
	if err != nil {
		return err
	}
	attempt := &rebuild{repair: pl.Repair}
	n.rebuilds.Store(p, attempt)
	n.work.Go(func() {
		defer attempt.done.Store(true)
		if attempt.err = n.runRebuild(ctx, old, attempt.repair, locations); attempt.err != nil {
			n.log.Error("failed to repair partition", "partition", p, "error", attempt.err)
			return
		}
		n.log.Info("partition repaired", "partition", p, "replica", attempt.repair.Number, "index", attempt.repair.Index)
	})
	return nil
}

// rebuild is this process's attempt to carry out a repair. A failed attempt is not repeated, so
// that another repair can safely choose another node.
type rebuild struct {
	repair entity.Repair
	err    error // set before done
	done   atomic.Bool
}

// lastRebuild returns the latest attempt to repair partition p, or nil.
func (n *Node) lastRebuild(p entity.Partition) *rebuild {
	stored, _ := n.rebuilds.Load(p)
	attempt, _ := stored.(*rebuild)
	return attempt
}

// finishRebuild reports whether no rebuild of partition p is running. After a successful one, it
// closes the old replica, so that the new one can be opened.
func (n *Node) finishRebuild(p entity.Partition) (bool, error) {
	switch attempt := n.lastRebuild(p); {
	case attempt == nil:
		return true, nil
	case !attempt.done.Load():
		return false, nil
	case attempt.err != nil:
		return true, nil
	}
	n.rebuilds.Delete(p)
	old := n.local(p)
	n.setHosted(p, nil)
	return true, old.Close()
}

func (n *Node) runRebuild(ctx context.Context, old *replica.Replica, repair entity.Repair, locations raftfsm.Locations) error {
	hasBadData := func() bool { return old.Failure().HasBadData() || n.store.Corrupt()[old.Partition()] != "" }
	if hasBadData() {
		return fault.New(fault.Corrupt, "the replica has bad data")
	}
	s := recovery.Survivor{
		Store: n.store, Partition: old.Partition(), Log: n.log, BeforeCommand: n.cfg.BeforeCommand, Locations: locations,
		MayDiscard: func(failed *raftfsm.ApplyError, _ uint64) error {
			if failed.Index <= repair.Keep || hasBadData() {
				return failed // The cause is local.
			}
			return nil
		},
	}
	return s.Rebuild(ctx, repair)
}
