// Package outages tracks for how long members have been down. The leader of the system partition
// stores the start of each outage in the member table, so that an election does not delay the
// replacement of a member. Every node also logs the loss of members and of partition leaders.
package outages

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// startupGrace is the period after a node starts during which [Tracker.Downtime] counts only the
// downtime that this node has observed. After a restart of the whole cluster, an outage in the
// member table includes the time for which the cluster was stopped. Counting that time could cause
// the replacement of a member that is about to start.
const startupGrace = 30 * time.Second

// Config configures a [Tracker].
type Config struct {
	Replicas    *replica.Set
	Tables      *systables.Reader
	Members     *membership.Tracker
	Router      *router.Router
	Log         *slog.Logger
	Started     time.Time     // time at which the node started
	LogInterval time.Duration // interval at which [Tracker.Run] checks for outages
}

// Tracker measures the outages of members. Run and RecordResponse are safe for concurrent use. Only
// the goroutine that manages the cluster may call the other methods.
type Tracker struct {
	cfg           Config
	peerResponded sync.Map // maps the ID of each peer to the time of its last response to a poll
	// seenDown holds the outages that this node observes as the leader of the system partition.
	seenDown map[entity.NodeID]outage
}

// New returns a Tracker. Call [Tracker.Run] to start logging.
func New(cfg Config) *Tracker {
	return &Tracker{cfg: cfg, seenDown: map[entity.NodeID]outage{}}
}

// RecordResponse records that a peer has just responded to a poll.
func (t *Tracker) RecordResponse(id entity.NodeID) { t.peerResponded.Store(id, time.Now()) }

// outage holds monotonic times, so that a jump of the clock does not change its duration.
type outage struct {
	seen  time.Time // when this node, as the leader, first found the member down
	start time.Time // earlier than seen if a previous leader recorded the outage
}

// newOutage returns the outage of a member that this leader has just found to be down.
func (t *Tracker) newOutage(m *entity.Member) outage {
	now := time.Now()
	if m.DownSince == 0 {
		return outage{now, now}
	}
	// The clock of the previous leader may differ from the local one in either direction.
	elapsed := now.Sub(time.UnixMilli(m.DownSince))
	if responded, ok := t.peerResponded.Load(m.ID); ok {
		elapsed = min(elapsed, now.Sub(responded.(time.Time)))
	}
	return outage{now, now.Add(-max(0, elapsed))}
}

// Update records which members are down, and stores the start and the end of each outage in the
// member table. A member is down if gossip reports it as down or if its report is missing.
func (t *Tracker) Update(ctx context.Context, members []entity.Member, hasReported func(entity.NodeID) bool) (err error) {
	for _, m := range members {
		op := command.SetMemberDown{ID: m.ID}
		// Removed members are not polled for reports, so gossip determines whether they are up.
		isUp := hasReported(m.ID) || (m.State == entity.Removed && t.cfg.Members.Alive(m.ID))
		if isUp {
			delete(t.seenDown, m.ID)
		} else {
			if _, known := t.seenDown[m.ID]; !known {
				t.seenDown[m.ID] = t.newOutage(&m)
			}
			op.Since = t.seenDown[m.ID].start.UnixMilli()
		}
		isDown := op.Since != 0
		isStoredAsDown := m.DownSince != 0
		if isDown != isStoredAsDown {
			err = errors.Join(err, t.cfg.Router.ProposeSystem(ctx, op))
		}
	}
	return err
}

// Reset forgets the observed outages. The node calls it while it does not lead the system
// partition.
func (t *Tracker) Reset() { clear(t.seenDown) }

// IsDown reports whether a member was down at the last [Tracker.Update].
func (t *Tracker) IsDown(id entity.NodeID) bool {
	_, down := t.seenDown[id]
	return down
}

// FirstSeen returns the time at which this leader first found a member down, or the zero time if
// the member is up.
func (t *Tracker) FirstSeen(id entity.NodeID) time.Time { return t.seenDown[id].seen }

// Downtime returns the duration of a member's current outage, or 0 if the member is up.
func (t *Tracker) Downtime(m *entity.Member) time.Duration {
	o, down := t.seenDown[m.ID]
	switch {
	case !down:
		return 0
	case time.Since(t.cfg.Started) < startupGrace:
		return time.Since(o.seen)
	}
	return time.Since(o.start)
}

// Run logs the loss and the return of members and of partition leaders until ctx is canceled. The
// Raft and gossip libraries' own messages are too frequent for the default log level.
func (t *Tracker) Run(ctx context.Context) {
	tick := time.NewTicker(t.cfg.LogInterval)
	defer tick.Stop()
	var down []entity.NodeID
	var leaderless []entity.Partition
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		down, leaderless = t.logDownMembers(down), t.logLeaderless(leaderless)
	}
}

// logDownMembers returns the unreachable members, and logs the differences from the previous list.
func (t *Tracker) logDownMembers(previous []entity.NodeID) (down []entity.NodeID) {
	members, _, err := t.cfg.Tables.Members()
	if err != nil {
		return previous // Other readers of the system partition report the error.
	}
	for _, m := range members {
		if m.State == entity.Removed {
			continue
		}
		alive := t.cfg.Members.Alive(m.ID)
		wasDown := slices.Contains(previous, m.ID)
		if !alive && !wasDown {
			t.cfg.Log.Warn("node is unreachable", "node", m.ID, "address", m.GossipAddr)
		} else if alive && wasDown {
			t.cfg.Log.Info("node is reachable again", "node", m.ID)
		}
		if !alive {
			down = append(down, m.ID)
		}
	}
	return down
}

// logLeaderless returns the partitions for which this node's replica knows no leader. It logs a
// message if that list differs from previous, the result of the last call.
func (t *Tracker) logLeaderless(previous []entity.Partition) (leaderless []entity.Partition) {
	for _, r := range t.cfg.Replicas.AllRunning() {
		// A replica that is behind follows a leader or has not joined its group yet. Any other
		// replica that is out of date is waiting for an election.
		if !r.Current() && !r.Behind() {
			leaderless = append(leaderless, r.Partition())
		}
	}
	if slices.Equal(leaderless, previous) {
		return leaderless
	}
	if len(leaderless) > 0 {
		t.cfg.Log.Warn("partitions have no reachable leader; waiting for a quorum", "partitions", leaderless)
	} else {
		t.cfg.Log.Info("partitions have a leader again", "partitions", previous)
	}
	return leaderless
}
