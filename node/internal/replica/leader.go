package replica

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Leader identifies the leader of a Raft group, as last observed by a replica.
type Leader struct {
	server  raft.ServerID // empty if no leader is known
	since   time.Time     // time of the observation
	changed chan struct{}
}

// Replica returns the leader's replica. It returns false if no leader is known.
func (l *Leader) Replica() (entity.Replica, bool) { return entity.ParseServerID(string(l.server)) }

// Changed returns a channel that is closed when the replica observes a new leader or loses its
// leader.
func (l *Leader) Changed() <-chan struct{} { return l.changed }

// Leader returns the last observed leader of the group. The result is never nil.
func (r *Replica) Leader() *Leader { return r.leader.Load() }

// Leaderless reports whether the replica knows no leader, and if so, for how long.
func (r *Replica) Leaderless() (time.Duration, bool) {
	if r.Failure() != nil {
		return time.Since(r.failedSince), true
	}
	if l := r.Leader(); l.server == "" {
		return time.Since(l.since), true
	}
	return 0, false
}

// IsLeader reports whether the replica is the leader of its group and has applied the first command
// of its term. It does not block.
func (r *Replica) IsLeader() bool { return r.readableTerm.Load() != 0 }

// Standalone reports whether the replica is the only member of its group.
func (r *Replica) Standalone() bool { return r.standalone.Load() }

// Servers returns the group's latest configuration, which may not be committed yet.
func (r *Replica) Servers() []raft.Server {
	future := r.raft.GetConfiguration()
	if future.Error() != nil {
		return nil // GetConfiguration never returns an error.
	}
	return future.Configuration().Servers
}

// Voters returns the voters of the group's latest configuration.
func (r *Replica) Voters() (voters []entity.Replica) {
	for _, s := range r.Servers() {
		if voter, ok := entity.ParseServerID(string(s.ID)); ok && s.Suffrage == raft.Voter {
			voters = append(voters, voter)
		}
	}
	return voters
}

// IsVoter reports whether the replica is a voter in the group's latest configuration.
func (r *Replica) IsVoter() bool {
	return slices.ContainsFunc(r.Servers(), func(s raft.Server) bool { return s.ID == r.id && s.Suffrage == raft.Voter })
}

// IsSoleVoter reports whether the replica is the only voter in its group.
func (r *Replica) IsSoleVoter() bool {
	voters := 0
	for _, s := range r.Servers() {
		if s.Suffrage == raft.Voter {
			if s.ID != r.id {
				return false
			}
			voters++
		}
	}
	return voters == 1
}

// onConfiguration records in r.standalone whether this replica is the group's only member. It is
// called for each committed Raft configuration, so the flag may briefly remain true after a second
// member is added. The stale flag is safe, because every quorum still includes this replica until
// two further configuration changes have been made.
func (r *Replica) onConfiguration(c raft.Configuration) {
	r.standalone.Store(len(c.Servers) == 1 && c.Servers[0].ID == r.id)
	r.reads.configured.Store(r.reads.now())
}

// startWatchers starts the goroutines that track leadership changes.
func (r *Replica) startWatchers() {
	seen := make(chan raft.Observation, 16)
	observer := raft.NewObserver(seen, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	r.raft.RegisterObserver(observer)
	r.running.Go(func() {
		defer r.raft.DeregisterObserver(observer)
		for {
			r.updateLeader()
			select {
			case <-seen:
			case <-r.ctx.Done():
				return
			}
		}
	})
	r.running.Go(r.watchLeadership)
}

func (r *Replica) updateLeader() {
	_, id := r.raft.LeaderWithID()
	if old := r.leader.Load(); old.server != id {
		r.leader.Store(&Leader{server: id, since: time.Now(), changed: make(chan struct{})})
		close(old.changed)
	}
}

// watchLeadership tracks this replica's leadership. After an election win, it proposes the first
// command of the new term. After a loss of leadership, it stops the replica from serving reads as
// the leader.
func (r *Replica) watchLeadership() {
	retry := time.NewTimer(0)
	defer retry.Stop()
	for {
		select {
		case <-r.ctx.Done():
			return
		case <-r.raft.LeaderCh():
		case <-retry.C:
		}
		term := r.raft.CurrentTerm()
		if r.raft.State() != raft.Leader {
			r.readableTerm.Store(0)
			r.cfg.Wake()
			continue
		}
		if r.readableTerm.Load() == term {
			continue
		}
		r.readableTerm.Store(0)
		if err := r.startTerm(term); err != nil {
			if r.ctx.Err() == nil {
				r.log.Debug("failed to start term; retrying", "term", term, "error", err)
			}
			retry.Reset(50 * time.Millisecond)
			continue
		}
		r.leaderSince.Store(time.Now().UnixNano())
		r.readableTerm.Store(term)
		r.cfg.Wake()
		// Check leadership again immediately, because Raft may have moved to a new term while this
		// replica was applying the TermStart command.
		retry.Reset(0)
	}
}

// startTerm proposes a TermStart command and waits until the local state machine has applied it.
func (r *Replica) startTerm(term uint64) error {
	cmd := command.Command{
		Request: command.RequestID(entity.NewID()),
		Time:    time.Now().UnixMilli(),
		App:     entity.NoApp,
		Op:      command.TermStart{Term: term, Node: string(r.id)},
	}
	wait, cancel := context.WithTimeout(r.ctx, r.cfg.ProposeTimeout)
	defer cancel()
	if _, err := r.Propose(wait, command.AppendCommand(nil, &cmd)); err != nil {
		return err
	}
	return r.waitApplied(wait, r.respondedIndex.Load())
}

// TransferLeadership transfers leadership to another voter. It does nothing if this replica is not
// the leader or is the only voter.
func (r *Replica) TransferLeadership(ctx context.Context) {
	r.transfer(ctx, r.raft.LeadershipTransfer)
}

// TransferLeadershipTo is like [Replica.TransferLeadership], but selects the new leader. It
// reports whether this replica has stepped down.
func (r *Replica) TransferLeadershipTo(ctx context.Context, id raft.ServerID) bool {
	return r.transfer(ctx, func() raft.Future { return r.raft.LeadershipTransferToServer(id, raft.ServerAddress(id)) })
}

// TransferLeadershipAmong is like [Replica.TransferLeadership], but selects the first of the given
// voters that applies the whole log promptly, or else the first one that is [CaughtUp]. It does
// nothing if there is none, because a transfer to any other voter blocks writes until it times out.
func (r *Replica) TransferLeadershipAmong(ctx context.Context, voters []entity.Replica) {
	health := r.fetchHealth(ctx, serversOf(r.Servers()))
	voters = slices.DeleteFunc(slices.Clone(voters), func(v entity.Replica) bool { return !health[v.ServerID()].CaughtUp })
	if len(voters) == 0 {
		return
	}
	target := voters[max(0, slices.IndexFunc(voters, func(v entity.Replica) bool { return r.appliesPromptly(ctx, v) }))]
	r.log.Warn("transferring leadership to a healthier node", "node", target.Node)
	r.TransferLeadershipTo(ctx, raft.ServerID(target.ServerID()))
}

// transfer starts a leadership transfer, and reports whether this replica has stepped down within
// the election timeout. It ignores the transfer's future, which never completes if Raft shuts down
// before it has started the transfer.
func (r *Replica) transfer(ctx context.Context, start func() raft.Future) bool {
	leader := r.Leader()
	if !r.IsLeader() || r.Standalone() || r.IsSoleVoter() {
		return false
	}
	start()
	select {
	case <-leader.Changed():
		return true
	case <-time.After(r.raft.ReloadableConfig().ElectionTimeout):
		r.log.Info("failed to transfer leadership within the election timeout")
	case <-ctx.Done():
	case <-r.ctx.Done():
	}
	return false
}
