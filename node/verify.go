package node

import (
	"context"
	"encoding/hex"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// ReplicaDigest holds the hash of a replica's state.
type ReplicaDigest struct {
	Node    entity.NodeID `json:"node"`
	Applied uint64        `json:"applied"` // log index at which the hash was computed
	Keys    uint64        `json:"keys"`
	Sum     string        `json:"sum"`             // hex-encoded SHA-256 of all keys and values
	Error   string        `json:"error,omitempty"` // reason why the digest is unavailable
}

// verifyAttempts is the maximum number of comparisons that Verify makes while concurrent writes
// keep changing the replicas.
const verifyAttempts = 5

// verifyRetryPeriod is the time after which Verify starts no further comparison, so that it returns
// the digests of a large partition instead of timing out.
const verifyRetryPeriod = 5 * time.Minute

// VerifyTimeout is a timeout for [Node.Verify] that is long enough to read a large partition.
const VerifyTimeout = rpc.DigestTimeout

// Verify compares the state hashes of all replicas of partition p and reports whether they have the
// same hash at the same log index. During concurrent writes, the replicas are rarely at the same
// index. In that case Verify reports false, and the digests show each replica's index.
//
// Each replica reads its entire state and validates checksums, which takes seconds per gigabyte, so
// ctx should allow for [VerifyTimeout]. Possible error codes are NoQuorum and EntityNotFound.
func (n *Node) Verify(ctx context.Context, p entity.Partition) (digests []ReplicaDigest, agree bool, err error) {
	pl, err := n.placement(p)
	if err != nil {
		return nil, false, err
	}
	if len(pl.Replicas) == 0 {
		return nil, false, fault.New(fault.EntityNotFound, "partition %d does not exist", p)
	}
	var minIndex uint64
	if r := n.hosted(p); r != nil {
		if err := r.Await(ctx, time.Now()); err != nil {
			return nil, false, err
		}
		minIndex = r.Machine().Applied()
	}
	start := time.Now()
	for range verifyAttempts {
		digests = n.digests(ctx, &pl, minIndex)
		agree = true
		for _, d := range digests {
			minIndex = max(minIndex, d.Applied)
			agree = agree && d.Error == "" && d.Applied == digests[0].Applied && d.Sum == digests[0].Sum
		}
		if agree || ctx.Err() != nil || time.Since(start) > verifyRetryPeriod {
			break
		}
	}
	return digests, agree, nil
}

// digests fetches the digests of all replicas concurrently and returns them in placement order.
func (n *Node) digests(ctx context.Context, pl *entity.Placement, minIndex uint64) []ReplicaDigest {
	out := make([]ReplicaDigest, len(pl.Replicas))
	var wg sync.WaitGroup
	for i, r := range pl.Replicas {
		wg.Go(func() {
			q := rpc.Digest{Partition: pl.Partition, MinIndex: minIndex}
			var err error
			if r.Node == n.ID() {
				out[i], err = n.serveDigest(ctx, q)
			} else {
				var k *link
				if k, err = n.links.to(r.Node); err == nil {
					err = k.client.Digest(ctx, q, &out[i])
				}
			}
			out[i].Node = r.Node
			if err != nil {
				out[i].Error = err.Error()
			}
		})
	}
	wg.Wait()
	return out
}

// serveDigest waits until the local replica has applied the log up to q.MinIndex and returns the
// replica's state hash.
func (n *Node) serveDigest(ctx context.Context, q rpc.Digest) (ReplicaDigest, error) {
	r := n.hosted(q.Partition)
	if r == nil {
		return ReplicaDigest{}, replica.NotHere(q.Partition)
	}
	if err := r.Machine().WaitApplied(ctx, q.MinIndex); err != nil {
		return ReplicaDigest{}, fault.Wrap(err, fault.Timeout, "local replica of partition %d has not reached log index %d", q.Partition, q.MinIndex)
	}
	d, err := n.store.State().Digest(ctx, q.Partition)
	if err != nil {
		return ReplicaDigest{}, err
	}
	return ReplicaDigest{Node: n.ID(), Applied: d.Applied, Keys: d.Keys, Sum: hex.EncodeToString(d.Sum[:])}, nil
}
