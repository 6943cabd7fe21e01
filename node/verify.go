package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/integrity"
	"github.com/trellisdb/trellis/node/internal/verifier"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// VerifyTimeout is a timeout for a verification that is long enough to read a large partition.
const VerifyTimeout = verifier.Timeout

// ReplicaDigest holds the hash of a replica's state.
type ReplicaDigest = verifier.ReplicaDigest

// Verifier returns the component that compares the replicas of a partition.
func (n *Node) Verifier() *verifier.Verifier { return n.verifier }

// Integrity returns the component that stops replicas with bad data and holds their saved states.
func (n *Node) Integrity() *integrity.Guard { return n.integrity }

// verifications returns the local copies of the verification records. The caller must not modify
// the result.
func (n *Node) verifications() (map[entity.Partition]entity.Verification, error) {
	return n.verificationCache.get(n.store.State(), func(view *storage.View) (map[entity.Partition]entity.Verification, error) {
		all := map[entity.Partition]entity.Verification{}
		return all, tables.Each(view, tables.Verifications, func(p entity.Partition, v entity.Verification) { all[p] = v })
	})
}

// ensureSaved reports whether a replica that has left its group may be deleted. See
// [integrity.Guard.EnsureSaved].
func (n *Node) ensureSaved(p entity.Partition, number uint32) (bool, error) {
	if n.removalFailed(p) {
		return true, nil
	}
	r, err := n.ensureOpen(p, number)
	if err != nil {
		return false, err
	}
	return n.integrity.EnsureSaved(n.workCtx, r, number)
}

// verifyHost adapts a Node to the [verifier.Host] and [integrity.Host] interfaces.
type verifyHost struct{ baseHost }

func (h verifyHost) Cluster() entity.Cluster { return h.n.cluster }

func (h verifyHost) Status(ctx context.Context) (verifier.Status, error) {
	s, err := h.n.ClusterStatus(ctx)
	return verifier.Status{Placements: s.Placements, Verifications: s.Verifications, HealthyReplicas: s.healthyReplicas}, err
}

func (h verifyHost) AwaitSystem(ctx context.Context) error {
	return h.n.hosted(entity.System).AwaitWithin(ctx, h.n.cfg.ReadTimeout, time.Now())
}

func (h verifyHost) ProposeIn(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error) {
	return h.n.proposeIn(ctx, p, cmd)
}
