// Package integrity stops the local replicas that have bad data: those that a verification has
// rejected, and those that have a corrupt file and can be rebuilt.
package integrity

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/node/internal/datadir"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/node/internal/verifier"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkInterval is the interval at which a node checks whether its replicas have bad data.
const checkInterval = 500 * time.Millisecond

// Host is the interface through which a [Guard] accesses its node.
type Host interface {
	// Status collects the reports of all members.
	Status(context.Context) (verifier.Status, error)
}

// Config configures a [Guard].
type Config struct {
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	DataDir  *datadir.Guard
	Store    *storage.Store
	Log      *slog.Logger
	Stopping func() bool // reports whether the node is shutting down or has halted
}

// Guard protects a node from the bad data of its replicas. It is safe for concurrent use.
type Guard struct {
	cfg  Config
	host Host
}

// New returns a Guard. Call [Guard.Run] to start it.
func New(cfg Config, host Host) *Guard { return &Guard{cfg: cfg, host: host} }

// Run stops the local replicas that have bad data, until ctx is canceled.
func (g *Guard) Run(ctx context.Context) {
	for !g.cfg.Stopping() {
		err := g.StopRejected()
		if fault.Is(err, fault.NoQuorum) { // The system partition is installing a snapshot.
			err = nil
		}
		err = errors.Join(err, g.stopCorrupt(ctx))
		if err != nil && ctx.Err() == nil {
			g.cfg.Log.Warn("failed to check the integrity of local replicas; retrying", "error", err)
		}
		select {
		case <-time.After(checkInterval):
		case <-ctx.Done():
			return
		}
	}
}

// StopRejected stops the local replicas that a verification has rejected.
func (g *Guard) StopRejected() error {
	all, err := g.cfg.Tables.Verifications()
	for p, v := range all {
		if r := g.cfg.Replicas.Get(p); r != nil && !r.Failure().HasBadData() && slices.Contains(v.Rejected, g.serverID(r.Number())) {
			err = errors.Join(err, g.stopBadReplica(r, replica.Failure{Cause: replica.CauseMismatch, Index: v.Index, Error: "state differs from that of other replicas"}))
		}
	}
	return err
}

func (g *Guard) serverID(number uint32) string {
	return entity.Replica{Node: g.cfg.Members.Self(), Number: number}.ServerID()
}

// stopCorrupt stops the local replicas that have a corrupt file and can be rebuilt. A node reports
// its own corruption before it reads the other reports, so two nodes cannot rely on each other.
func (g *Guard) stopCorrupt(ctx context.Context) error {
	corrupt := g.cfg.Store.Corrupt()
	affected := slices.DeleteFunc(g.cfg.Replicas.AllRunning(), func(r *replica.Replica) bool { return corrupt[r.Partition()] == "" })
	if len(affected) == 0 {
		return nil
	}
	s, err := g.host.Status(ctx)
	if fault.Is(err, fault.Corrupt) { // The node cannot work without its member and placement tables.
		return g.stopBadReplica(g.cfg.Replicas.System(), replica.Failure{Cause: replica.CauseCorrupt, Error: err.Error()})
	}
	isNeeded := func(r *replica.Replica) bool { return !hasMajorityWithout(&s, r.Partition(), g.serverID(r.Number())) }
	for _, r := range affected {
		if p := r.Partition(); !isNeeded(r) && (p != entity.System || !slices.ContainsFunc(g.cfg.Replicas.AllRunning(), isNeeded)) {
			err = errors.Join(err, g.stopBadReplica(r, replica.Failure{Cause: replica.CauseCorrupt, Error: corrupt[p]}))
		}
	}
	return err
}

// hasMajorityWithout reports whether a majority of the voters of partition p are healthy and not
// known to differ, excluding the given server.
func hasMajorityWithout(s *verifier.Status, p entity.Partition, server string) bool {
	leader, healthy := s.HealthyReplicas(p)
	v := s.Verifications[p]
	if leader == nil || v.NoMajority {
		return false
	}
	voters, others := 0, 0
	for _, other := range leader.Servers {
		if !other.Voter {
			continue
		}
		voters++
		if other.ID != server && healthy[other.ID].Ready && !slices.Contains(v.Rejected, other.ID) {
			others++
		}
	}
	return 2*others > voters
}

// stopBadReplica durably stops a replica. Every request needs the system partition, so for that
// partition it rejects the whole data directory.
func (g *Guard) stopBadReplica(r *replica.Replica, f replica.Failure) error {
	if r.Partition() != entity.System {
		return r.Fail(f)
	}
	g.cfg.DataDir.RejectCorrupt(f.Error)
	return nil
}

// Collect reports the metrics of corruption and verifications.
func (g *Guard) Collect(out metrics.Scrape) {
	out.Gauge("trellis_corrupt_replicas", "Number of local replicas that have a file with a bad checksum.", float64(len(g.cfg.Store.Corrupt())))
	out.Counter("trellis_corruptions_total", "Number of times that a local replica was found to have a corrupt file.", float64(g.cfg.Store.Corruptions()))
	all, err := g.cfg.Tables.Verifications()
	if err != nil {
		return
	}
	for p := range entity.Partition(g.cfg.Tables.Cluster().Partitions + 1) {
		v, label := all[p], fmt.Sprint(p)
		noMajority := 0.0
		if v.NoMajority {
			noMajority = 1
		}
		out.Counter("trellis_verify_mismatches_total", "Number of verifications that found different states. The count is replicated, so every node reports it.", float64(v.Mismatches), "partition", label)
		out.Gauge("trellis_verify_no_majority", "1 if the replicas differ and an operator must choose the state to keep, otherwise 0.", noMajority, "partition", label)
		out.Gauge("trellis_verify_last_timestamp_seconds", "Time of the last verification, in seconds since the Unix epoch, or 0 if there was none.", float64(v.Time/1000), "partition", label)
	}
}
