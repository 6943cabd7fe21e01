package node

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/verifier"
	"github.com/trellisdb/trellis/storage/entity"
)

// VerifyTimeout is a timeout for a verification that is long enough to read a large partition.
const VerifyTimeout = verifier.Timeout

// ReplicaDigest holds the hash of a replica's state.
type ReplicaDigest = verifier.ReplicaDigest

// Verifier returns the component that compares the replicas of a partition.
func (n *Node) Verifier() *verifier.Verifier { return n.verifier }

// holdDisputed keeps the planner from changing a partition whose replicas differ without a
// majority. A change could delete the only correct replica, or copy a wrong one.
func (n *Node) holdDisputed(in *placement.Cluster) error {
	verifications, err := n.tables.Verifications()
	in.Placements = slices.Clone(in.Placements)
	for i := range in.Placements {
		if pl := &in.Placements[i]; pl.Partition != entity.System && verifications[pl.Partition].IsUnresolved(pl) {
			pl.Formed = false // The planner leaves such a placement unchanged.
		}
	}
	return err
}

// verifyHost adapts a Node to the [verifier.Host] and [integrity.Host] interfaces.
type verifyHost struct{ baseHost }

func (h verifyHost) Status(ctx context.Context) (verifier.Status, error) {
	s, err := h.n.ClusterStatus(ctx)
	return verifier.Status{Placements: s.Placements, Verifications: s.Verifications, HealthyReplicas: s.healthyReplicas}, err
}
