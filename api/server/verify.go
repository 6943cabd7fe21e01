package server

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/node"
)

// Verification is the response of GET /system/cluster/verify.
type Verification struct {
	Partition uint32               `json:"partition"`
	Agree     bool                 `json:"agree"`
	Replicas  []node.ReplicaDigest `json:"replicas"`
}

// verify handles GET /system/cluster/verify/{partition}. It uses a separate timeout, because
// hashing can take longer than the request timeout.
func (s *Server) verify(c *route.Call) (*wire.Response, error) {
	p, err := partitionParam(c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.Req.StreamContext(), node.VerifyTimeout)
	defer cancel()
	replicas, agree, err := s.Node.Verifier().Verify(ctx, p)
	if err != nil {
		return nil, err
	}
	return wire.Management("verify replicas").Field("data", Verification{Partition: uint32(p), Agree: agree, Replicas: replicas}), nil
}
