package node

import (
	"context"

	"github.com/trellisdb/trellis/node/internal/verifier"
)

// VerifyTimeout is a timeout for a verification that is long enough to read a large partition.
const VerifyTimeout = verifier.Timeout

// ReplicaDigest holds the hash of a replica's state.
type ReplicaDigest = verifier.ReplicaDigest

// Verifier returns the component that compares the replicas of a partition.
func (n *Node) Verifier() *verifier.Verifier { return n.verifier }

// verifyHost adapts a Node to the [verifier.Host] and [integrity.Host] interfaces.
type verifyHost struct{ node *Node }

func (h verifyHost) Status(ctx context.Context) (verifier.Status, error) {
	s, err := h.node.ClusterStatus(ctx)
	return verifier.Status{Placements: s.Placements, Verifications: s.Verifications, HealthyReplicas: s.healthyReplicas}, err
}
