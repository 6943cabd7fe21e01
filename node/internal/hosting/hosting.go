// Package hosting keeps the replicas of a node in line with the placement table.
//
// A starting node first finishes the log entries that a crash has interrupted (resume.go). It then
// opens the replicas that the table assigns to it (hosting.go), removes the others (remove.go), and
// rebuilds those that a repair replaces (rebuild.go). The running replicas periodically confirm
// that they are up to date (refresh.go).
package hosting

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// hostPollInterval is the minimum interval between checks for placement table changes.
// hostResyncInterval is the interval at which all replicas are checked even if the table has not
// changed.
const (
	hostPollInterval   = 50 * time.Millisecond
	hostResyncInterval = time.Second
)

// Config configures a [Supervisor].
type Config struct {
	Store    *storage.Store
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Links    *links.Set
	Router   *router.Router
	Repairer *repairer.Repairer
	Log      *slog.Logger

	WorkCtx       context.Context        // context of the node's background goroutines
	RemovalSeen   chan<- struct{}        // is signaled, without blocking, while this node is listed as removed
	EntryRetries  int                    // see [recovery.Survivor.Resume]
	BeforeCommand func(*command.Command) // see [recovery.Survivor.BeforeCommand]

	// Open starts a replica of partition p; see [replica.Open].
	Open     func(p entity.Partition, self entity.Replica, bootstrap []raft.Server) (*replica.Replica, error)
	Opened   func() bool                       // reports whether the node has finished opening its replicas at startup
	Changed  func(raftfsm.ChangeScope)         // notifies the clients that subscribe to changes
	Interval func(time.Duration) time.Duration // shortens a polling interval in tests
	Halt     func(error)                       // stops the node
}

// Supervisor opens, rebuilds and removes the replicas of application partitions. After startup,
// nothing else changes their entries in [Config.Replicas]. [Supervisor.Sync] must not run
// concurrently with itself or with [Supervisor.Run].
type Supervisor struct {
	cfg Config

	resuming  sync.Map       // contains the partitions whose replicas resume is still preparing
	replaying sync.WaitGroup // tracks the goroutines of ResumeApplies

	// Only Sync uses the following fields.
	dropping []entity.Partition // partitions whose local replica could not be deleted
	kept     []entity.Partition // partitions that keepReplica has closed
}

// New returns a Supervisor.
func New(cfg Config) *Supervisor { return &Supervisor{cfg: cfg} }

// Run opens and removes replicas to match the placement table until ctx is canceled.
func (sv *Supervisor) Run(ctx context.Context) {
	var seen uint64
	var last time.Time
	for {
		system := sv.cfg.Replicas.System().Machine()
		applied := system.Applied()
		version := system.Version(entity.Management).Principals
		if version != seen || time.Since(last) >= hostResyncInterval {
			seen, last = version, time.Now()
			if members, protocol, err := sv.cfg.Tables.Members(); err == nil {
				sv.cfg.Tables.SetProtocol(protocol)
				if systables.IsRemoved(members, sv.cfg.Members.Self()) {
					select {
					case sv.cfg.RemovalSeen <- struct{}{}:
					default:
					}
				}
			}
			if err := sv.Sync(ctx); err != nil && ctx.Err() == nil {
				sv.cfg.Log.Warn("failed to sync replicas with placement table; retrying", "error", err)
			}
		}
		select {
		case <-time.After(sv.cfg.Interval(hostPollInterval)):
		case <-ctx.Done():
			return
		}
		round, cancel := context.WithDeadline(ctx, last.Add(hostResyncInterval))
		// Ignore the error, which can occur only if the next periodic check of the replicas is due
		// or the node is stopping.
		_ = system.WaitApplied(round, applied+1)
		cancel()
		if ctx.Err() != nil {
			return
		}
	}
}

// Sync opens the replicas that the placement table assigns to this node and removes all
// others.
func (sv *Supervisor) Sync(ctx context.Context) error {
	table, err := sv.cfg.Tables.Placements()
	if err != nil {
		return err
	}
	var leaving []entity.Partition
	for _, pl := range table {
		if _, wanted := pl.Replica(sv.cfg.Members.Self()); !wanted && sv.cfg.Replicas.Running(pl.Partition) != nil {
			leaving = append(leaving, pl.Partition)
		}
	}
	sv.cfg.Replicas.SetLeaving(leaving)
	var errs []error
	var opening sync.WaitGroup
	var mu sync.Mutex
	opened := map[entity.Partition]*replica.Replica{}
	for _, pl := range table {
		if pl.Partition == entity.System {
			continue // The system replica is opened at startup and kept until the node is removed.
		}
		if _, isResuming := sv.resuming.Load(pl.Partition); isResuming {
			continue
		}
		idle, err := sv.finishRebuild(pl.Partition)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if !idle {
			continue
		}
		want, wanted := pl.Replica(sv.cfg.Members.Self())
		localNumber, err := sv.cfg.Store.Replica(pl.Partition)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		sv.cfg.Router.ForgetReplacedLeader(&pl)
		switch {
		case wanted && pl.IsRepairing() && localNumber < want.Number:
			errs = append(errs, sv.rebuildReplica(ctx, &pl, localNumber))
		case localNumber != 0 && (!wanted || want.Number != localNumber):
			errs = append(errs, sv.removeReplica(ctx, &pl, localNumber))
		case wanted && sv.cfg.Replicas.Get(pl.Partition) == nil:
			opening.Go(func() {
				r, err := sv.cfg.Open(pl.Partition, want, initialServers(&pl))
				mu.Lock()
				defer mu.Unlock()
				if err != nil {
					errs = append(errs, err)
					return
				}
				opened[pl.Partition] = r
			})
		}
	}
	opening.Wait()
	for p, r := range opened {
		sv.cfg.Replicas.Put(p, r)
	}
	return errors.Join(errs...)
}

// initialServers returns the bootstrap configuration of a partition's Raft group, or nil if the
// group has already been bootstrapped.
func initialServers(pl *entity.Placement) []raft.Server {
	if pl.Formed {
		return nil
	}
	list := make([]raft.Server, len(pl.Replicas))
	for i, r := range pl.Replicas {
		list[i] = replica.RaftServer(r)
	}
	slices.SortFunc(list, func(a, b raft.Server) int { // The order must be identical on every node.
		if a.ID < b.ID {
			return -1
		}
		return 1
	})
	return list
}
