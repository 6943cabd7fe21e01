package node

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// VerifyTimeout is a timeout for [Node.Verify] that is long enough to read a large partition.
	VerifyTimeout = 24 * time.Hour
	// digestAttempts is the number of consecutive failed requests after which a replica that is
	// lagging or unreachable gets no verdict.
	digestAttempts = 5
	// verifyPollInterval is the interval at which the system leader checks for due verifications.
	verifyPollInterval = 5 * time.Second
	// verifyRetryDelay is the minimum time before an incomplete verification is repeated.
	verifyRetryDelay = time.Minute
)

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
// Each replica reads its entire state, so ctx should allow for [VerifyTimeout]. Verify returns an
// EntityNotFound error if the partition does not exist, and the errors of [Node.Propose].
func (n *Node) Verify(ctx context.Context, p entity.Partition) (digests []ReplicaDigest, agree bool, err error) {
	c, err := n.compare(ctx, p)
	if err == nil {
		err = n.recordVerification(ctx, c, "")
	}
	if err != nil {
		return nil, false, err
	}
	return c.digests, !slices.ContainsFunc(c.digests, func(d ReplicaDigest) bool { return d.Sum == "" || d.Sum != c.digests[0].Sum }), nil
}

// Resolve is like [Node.Verify], but rejects the replicas that are corrupt or differ from the one
// on the node keep, even if they are a majority. Unless confirmed is set, it only marks them in the
// result. It returns a Conflict error if that node returns no hash.
func (n *Node) Resolve(ctx context.Context, p entity.Partition, keep entity.NodeID, confirmed bool) ([]ReplicaDigest, error) {
	c, err := n.compare(ctx, p)
	switch {
	case err != nil:
		return nil, err
	case c.sumOf(keep) == "":
		return nil, fault.New(fault.Conflict, "node %s has no working replica of partition %d", keep, p)
	case !confirmed:
		c.judge(c.before, keep)
		return c.digests, nil
	}
	return c.digests, n.recordVerification(ctx, c, keep)
}

// compare fetches the digests of all replicas of partition p.
func (n *Node) compare(ctx context.Context, p entity.Partition) (*comparison, error) {
	before, err := n.currentVerification(ctx, p)
	if err != nil {
		return nil, err
	}
	pl, err := n.placement(p)
	if err != nil {
		return nil, err
	}
	if len(pl.Replicas) == 0 {
		return nil, fault.New(fault.EntityNotFound, "partition %d does not exist", p)
	}
	c := &comparison{before: before, replicas: pl.Replicas, digests: make([]ReplicaDigest, len(pl.Replicas))}
	q := rpc.Digest{Partition: p, Checksum: entity.NewID()}
	_, err = n.proposeIn(ctx, p, command.Command{Op: command.Checksum{ID: q.Checksum}})
	if err != nil {
		return nil, err
	}
	var wg sync.WaitGroup
	for i, r := range pl.Replicas {
		wg.Go(func() {
			d, err := n.awaitDigest(ctx, r, q)
			if d.Node = r.Node; err != nil {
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
func (n *Node) awaitDigest(ctx context.Context, r entity.Replica, q rpc.Digest) (ReplicaDigest, error) {
	for failures := 0; ctx.Err() == nil; {
		d, err := n.fetchDigest(ctx, r.Node, q)
		transient := fault.Is(err, fault.NoQuorum) || fault.Is(err, fault.Uncaught)
		if err == nil && d.Sum == "" {
			failures = 0
		} else if failures++; !transient || failures == digestAttempts || !n.alive(r.Node) {
			return d, err
		}
	}
	return ReplicaDigest{}, ctx.Err()
}

func (n *Node) fetchDigest(ctx context.Context, from entity.NodeID, q rpc.Digest) (d ReplicaDigest, err error) {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	if from == n.ID() {
		return n.serveDigest(ctx, q)
	}
	k, err := n.links.to(from)
	if err == nil {
		err = k.client.Digest(ctx, q, &d)
	}
	return d, err
}

// serveDigest returns the state hash of a local replica, or a zero value if it is not ready yet.
func (n *Node) serveDigest(ctx context.Context, q rpc.Digest) (_ ReplicaDigest, err error) {
	r := n.hosted(q.Partition)
	if r == nil {
		return ReplicaDigest{}, fault.New(fault.NoReplica, "replica of partition %d has stopped or is not open yet", q.Partition)
	}
	d, done := storage.Digest{}, true
	if !q.Checksum.IsZero() {
		d, done, err = r.Checksum(ctx, q.Checksum)
	} else if err = r.Machine().WaitApplied(ctx, q.MinIndex); err == nil {
		d, err = n.store.State().Digest(ctx, q.Partition)
	}
	if err != nil || !done {
		return ReplicaDigest{}, err
	}
	return ReplicaDigest{Node: n.ID(), Applied: d.Applied, Keys: d.Keys, Sum: hex.EncodeToString(d.Sum[:]), Copied: r.Status().Copied, Number: r.Number()}, nil
}

// recordVerification stores the result of [comparison.judge], unless a later comparison has
// finished first.
func (n *Node) recordVerification(ctx context.Context, c *comparison, keep entity.NodeID) error {
	for {
		previous, err := n.currentVerification(ctx, c.before.Partition)
		if err != nil {
			return err
		}
		v := c.judge(previous, keep)
		if slices.ContainsFunc(c.digests, func(d ReplicaDigest) bool { return d.Node == keep && d.Rejected }) {
			return fault.New(fault.Conflict, "the replica on node %s has already been rejected", keep)
		}
		if keep == "" && previous.Version != c.before.Version && previous.Index >= v.Index {
			return nil
		}
		if v.Mismatches > previous.Mismatches {
			n.log.Error("replicas differ", "partition", v.Partition, "index", v.Index, "noMajority", v.NoMajority, "digests", c.digests)
		}
		v.Time = time.Now().UnixMilli()
		if err := n.proposeSystem(ctx, command.PutVerification{Record: v}); !fault.Is(err, fault.Conflict) {
			return err
		}
	}
}

// verifications returns the local copies of the verification records. The caller must not modify
// the result.
func (n *Node) verifications() (map[entity.Partition]entity.Verification, error) {
	return n.verificationCache.get(n.store.State(), func(view *storage.View) (map[entity.Partition]entity.Verification, error) {
		all := map[entity.Partition]entity.Verification{}
		return all, tables.Each(view, tables.Verifications, func(p entity.Partition, v entity.Verification) { all[p] = v })
	})
}

// currentVerification performs a linearizable read of a record. A missing record has version 0.
func (n *Node) currentVerification(ctx context.Context, p entity.Partition) (entity.Verification, error) {
	if err := n.hosted(entity.System).AwaitWithin(ctx, n.cfg.ReadTimeout, time.Now()); err != nil {
		return entity.Verification{}, err
	}
	view := n.store.State().View(entity.System)
	v, _, err := tables.Verifications.Get(view, p)
	v.Partition = p
	return v, errors.Join(err, view.Close())
}

// verifyLoop verifies one partition at a time while this node leads the system partition. The
// schedule follows from the replicated records, so elections and restarts do not delay it.
func (n *Node) verifyLoop(ctx context.Context) {
	for n.cfg.VerifyEvery > 0 {
		select {
		case <-time.After(min(verifyPollInterval, max(n.cfg.VerifyEvery/4, 100*time.Millisecond))):
		case <-ctx.Done():
			return
		}
		if err := n.verifyDue(ctx); err != nil && ctx.Err() == nil {
			n.log.Warn("failed to verify replicas; retrying", "error", err)
		}
	}
}

func (n *Node) verifyDue(ctx context.Context) error {
	system := n.hosted(entity.System)
	if !system.IsLeader() {
		return nil
	}
	s, err := n.ClusterStatus(ctx)
	// Start with the oldest result, so that frequent elections cannot starve a partition.
	slices.SortStableFunc(s.Placements, func(a, b entity.Placement) int {
		return cmp.Compare(s.Verifications[a.Partition].Time, s.Verifications[b.Partition].Time)
	})
	for _, pl := range s.Placements {
		if ctx.Err() == nil && system.IsLeader() && n.isVerificationDue(&s, &pl) {
			if _, _, failure := n.Verify(ctx, pl.Partition); failure != nil {
				err = errors.Join(err, fmt.Errorf("partition %d: %w", pl.Partition, failure))
			}
		}
	}
	return err
}

// isVerificationDue reports whether the interval has passed. Once all replicas are healthy, a
// verification is also due if the last one was incomplete or a replica has since copied a state.
func (n *Node) isVerificationDue(s *ClusterStatus, pl *entity.Placement) bool {
	v, verified := s.Verifications[pl.Partition]
	// A time in the future results from a wrong clock, and must not suspend verification.
	age := time.Since(time.UnixMilli(cmp.Or(v.Time, n.cluster.Created))).Abs()
	leader, healthy := s.healthyReplicas(pl.Partition)
	early := verified && !v.Complete && age >= verifyRetryDelay
	all := len(healthy) == len(pl.Replicas)
	for _, status := range healthy {
		early = early || status.Copied > v.Index
	}
	return leader != nil && (age >= n.cfg.VerifyEvery || all && early)
}

// healthyReplicas returns the leader of partition p, which may be nil, and its replicas that are
// ready and have no corrupt file, by server ID.
func (s *ClusterStatus) healthyReplicas(p entity.Partition) (leader *replica.Status, healthy map[string]replica.Status) {
	healthy = map[string]replica.Status{}
	for _, m := range s.Members {
		if m.Report == nil {
			continue
		}
		for i := range m.Report.Partitions {
			r := &m.Report.Partitions[i]
			if r.Partition != p || !r.Ready {
				continue
			}
			if r.Role == replica.RoleLeader && (leader == nil || r.Term > leader.Term) {
				leader = r
			}
			if m.Report.Corrupt[p] == "" {
				healthy[r.Server] = *r
			}
		}
	}
	return leader, healthy
}
