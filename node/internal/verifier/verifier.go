// Package verifier checks that the replicas of a partition store the same data. It compares their
// state hashes at one log index, and records in the system partition which replicas a majority has
// outvoted. Package integrity stops those replicas.
package verifier

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// Timeout is a timeout for [Verifier.Verify] that is long enough to read a large partition.
	Timeout = 24 * time.Hour
	// digestAttempts is the number of consecutive failed requests after which a replica that is
	// lagging or unreachable gets no verdict.
	digestAttempts = 5
	// pollInterval is the interval at which the system leader checks for due verifications.
	pollInterval = 5 * time.Second
	// retryDelay is the minimum time before an incomplete verification is repeated.
	retryDelay = time.Minute
)

// Host is the interface through which a [Verifier] accesses its node.
type Host interface {
	// Status collects the reports of all members.
	Status(context.Context) (Status, error)
}

// Status describes the replicas of all partitions, according to the members' reports.
type Status struct {
	Placements    []entity.Placement
	Verifications map[entity.Partition]entity.Verification
	// HealthyReplicas returns the leader of a partition, which may be nil, and its replicas that are
	// ready and have no corrupt file, by server ID.
	HealthyReplicas func(entity.Partition) (leader *replica.Status, healthy map[string]replica.Status)
}

// Config configures a [Verifier].
type Config struct {
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Router   *router.Router
	Links    *links.Set
	Store    *storage.Store
	Log      *slog.Logger
	Interval time.Duration // interval between the verifications of a partition; 0 disables the schedule
}

// Verifier compares replicas on request and on a schedule. It is safe for concurrent use.
type Verifier struct {
	cfg  Config
	host Host
}

// New returns a Verifier. Call [Verifier.Run] to start its schedule.
func New(cfg Config, host Host) *Verifier { return &Verifier{cfg: cfg, host: host} }

// ReplicaDigest holds the hash of a replica's state.
type ReplicaDigest struct {
	Node    entity.NodeID `json:"node"`
	Applied uint64        `json:"applied"` // log index at which the hash was computed
	Keys    uint64        `json:"keys"`
	Sum     string        `json:"sum"`             // hex-encoded SHA-256 of all keys and values
	Error   string        `json:"error,omitempty"` // reason why the digest is unavailable

	Copied   uint64 `json:"copied,omitempty" doc:"log index at which the replica last copied the state of a leader"`
	Corrupt  bool   `json:"corrupt,omitempty" doc:"whether the replica has a corrupt file"`
	Rejected bool   `json:"rejected,omitempty" doc:"whether the replica is stopped and replaced because its state differs"`
	Number   uint32 `json:"number,omitempty" doc:"replica number"`
}

// Verify compares the state hashes of all replicas of partition p at one log index, and reports
// whether they are equal. It records the result, which stops the replicas that a majority outvotes.
//
// Each replica reads its entire state, so ctx should allow for [Timeout]. Verify returns an
// EntityNotFound error if the partition does not exist, and the errors of a proposal.
func (v *Verifier) Verify(ctx context.Context, p entity.Partition) (digests []ReplicaDigest, agree bool, err error) {
	c, err := v.compare(ctx, p)
	if err == nil {
		err = v.storeRecord(ctx, c)
	}
	if err != nil {
		return nil, false, err
	}
	return c.digests, !slices.ContainsFunc(c.digests, func(d ReplicaDigest) bool { return d.Sum == "" || d.Sum != c.digests[0].Sum }), nil
}

// compare fetches the digests of all replicas of partition p.
func (v *Verifier) compare(ctx context.Context, p entity.Partition) (*comparison, error) {
	before, err := v.CurrentRecord(ctx, p)
	if err != nil {
		return nil, err
	}
	pl, err := v.cfg.Tables.Placement(p)
	if err != nil {
		return nil, err
	}
	if len(pl.Replicas) == 0 {
		return nil, fault.New(fault.EntityNotFound, "partition %d does not exist", p)
	}
	c := &comparison{before: before, replicas: pl.Replicas, digests: make([]ReplicaDigest, len(pl.Replicas))}
	q := rpc.Digest{Partition: p, Checksum: entity.NewID()}
	_, err = v.cfg.Router.ProposeIn(ctx, p, command.Command{Op: command.Checksum{ID: q.Checksum}})
	if err != nil {
		return nil, err
	}
	var wg sync.WaitGroup
	for i, r := range pl.Replicas {
		wg.Go(func() {
			d, err := v.awaitDigest(ctx, r, q)
			d.Node = r.Node
			if err != nil {
				d.Error, d.Corrupt = err.Error(), fault.Is(err, fault.Corrupt)
			}
			// An older voter on the same node can substitute for the planned replica.
			c.digests[i], c.replicas[i].Number = d, cmp.Or(d.Number, r.Number)
		})
	}
	wg.Wait()
	return c, ctx.Err()
}

// awaitDigest polls a replica until it returns its hash.
func (v *Verifier) awaitDigest(ctx context.Context, r entity.Replica, q rpc.Digest) (ReplicaDigest, error) {
	for failures := 0; ctx.Err() == nil; {
		d, err := v.fetchDigest(ctx, r.Node, q)
		if err == nil && d.Sum == "" {
			failures = 0
			continue
		}
		failures++
		transient := fault.Is(err, fault.NoQuorum) || fault.Is(err, fault.Uncaught)
		if !transient || failures == digestAttempts || !v.cfg.Members.Alive(r.Node) {
			return d, err
		}
	}
	return ReplicaDigest{}, ctx.Err()
}

func (v *Verifier) fetchDigest(ctx context.Context, from entity.NodeID, q rpc.Digest) (d ReplicaDigest, err error) {
	ctx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	defer cancel()
	if from == v.cfg.Members.Self() {
		return v.ServeDigest(ctx, q)
	}
	client, err := v.cfg.Links.Client(from)
	if err == nil {
		err = client.Digest(ctx, q, &d)
	}
	return d, err
}

// ServeDigest returns the state hash of a local replica, or a zero value if it is not ready yet.
func (v *Verifier) ServeDigest(ctx context.Context, q rpc.Digest) (ReplicaDigest, error) {
	r := v.cfg.Replicas.Running(q.Partition)
	if r == nil {
		return ReplicaDigest{}, fault.New(fault.NoReplica, "replica of partition %d has stopped or is not open yet", q.Partition)
	}
	d, done, err := r.Checksum(ctx, q.Checksum)
	if err != nil {
		return ReplicaDigest{}, err
	}
	if !done {
		return ReplicaDigest{}, nil
	}
	return ReplicaDigest{Node: v.cfg.Members.Self(), Applied: d.Applied, Keys: d.Keys, Sum: hex.EncodeToString(d.Sum[:]), Copied: r.Status().Copied, Number: r.Number()}, nil
}

// storeRecord stores the result of [comparison.judge], unless a later comparison has
// finished first.
func (v *Verifier) storeRecord(ctx context.Context, c *comparison) error {
	for {
		previous, err := v.CurrentRecord(ctx, c.before.Partition)
		if err != nil {
			return err
		}
		record := c.judge(previous)
		if previous.Version != c.before.Version && previous.Index >= record.Index {
			return nil
		}
		if record.Mismatches > previous.Mismatches {
			v.cfg.Log.Error("replicas differ", "partition", record.Partition, "index", record.Index, "noMajority", record.NoMajority, "digests", c.digests)
		}
		record.Time = time.Now().UnixMilli()
		if err := v.cfg.Router.ProposeSystem(ctx, command.PutVerification{Record: record}); !fault.Is(err, fault.Conflict) {
			return err
		}
	}
}

// CurrentRecord performs a linearizable read of a record. A missing record has version 0.
func (v *Verifier) CurrentRecord(ctx context.Context, p entity.Partition) (entity.Verification, error) {
	if err := v.cfg.Tables.AwaitCurrent(ctx); err != nil {
		return entity.Verification{}, err
	}
	view := v.cfg.Store.State().View(entity.System)
	record, _, err := tables.Verifications.Get(view, p)
	record.Partition = p
	return record, errors.Join(err, view.Close())
}

// Run verifies one partition at a time while this node leads the system partition, until ctx is
// canceled. The schedule follows from the replicated records, so elections and restarts do not
// delay it.
func (v *Verifier) Run(ctx context.Context) {
	for v.cfg.Interval > 0 {
		select {
		case <-time.After(min(pollInterval, max(v.cfg.Interval/4, 100*time.Millisecond))):
		case <-ctx.Done():
			return
		}
		if err := v.verifyDue(ctx); err != nil && ctx.Err() == nil {
			v.cfg.Log.Warn("failed to verify replicas; retrying", "error", err)
		}
	}
}

func (v *Verifier) verifyDue(ctx context.Context) error {
	system := v.cfg.Replicas.System()
	if !system.IsLeader() {
		return nil
	}
	s, err := v.host.Status(ctx)
	// Start with the oldest result, so that frequent elections cannot starve a partition.
	slices.SortStableFunc(s.Placements, func(a, b entity.Placement) int {
		return cmp.Compare(s.Verifications[a.Partition].Time, s.Verifications[b.Partition].Time)
	})
	for _, pl := range s.Placements {
		if ctx.Err() == nil && system.IsLeader() && v.isDue(&s, &pl) {
			if _, _, failure := v.Verify(ctx, pl.Partition); failure != nil {
				err = errors.Join(err, fmt.Errorf("partition %d: %w", pl.Partition, failure))
			}
		}
	}
	return err
}

// isDue reports whether the interval has passed. Once all replicas are healthy, a
// verification is also due if the last one was incomplete or a replica has since copied a state.
func (v *Verifier) isDue(s *Status, pl *entity.Placement) bool {
	record, verified := s.Verifications[pl.Partition]
	// A time in the future results from a wrong clock, and must not suspend verification.
	age := time.Since(time.UnixMilli(cmp.Or(record.Time, v.cfg.Tables.StartupCluster().Created))).Abs()
	leader, healthy := s.HealthyReplicas(pl.Partition)
	early := verified && !record.Complete && age >= retryDelay
	all := len(healthy) == len(pl.Replicas)
	for _, status := range healthy {
		early = early || status.Copied > record.Index
	}
	return leader != nil && (age >= v.cfg.Interval || (all && early))
}
