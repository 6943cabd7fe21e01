package functions

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxRestarts is the number of failures to reach the leader after which a call stays on this node.
const maxRestarts = 3

// checkLeader returns a [wire.PreferLeaderError] if the leader of an application's partition is
// another node.
func (s *Service) checkLeader(ctx context.Context, app entity.AppID, contended bool) error {
	err := s.parts.Cluster.CheckLeader(ctx, app)
	if err == nil {
		return nil
	}
	return wire.PreferLeaderError{Err: err, Contended: contended, IsRemote: func() bool { return s.parts.Cluster.CheckLeader(ctx, app) != nil }}
}

// shareCall prepares a mutation for being attempted on several nodes. All attempts commit with the
// same request ID, so at most one of them is applied.
func (s *Service) shareCall(req *wire.Request, o *commitOptions) {
	m := &req.Mutation
	canMove := m.IsCall && !req.InSession() && m.Restarts < maxRestarts && (!req.Forwarded || !m.ID.IsZero())
	if m.ID.IsZero() {
		m.ID = entity.NewID()
	}
	o.id = m.ID
	o.partition = m.Partition
	o.repeated = m.Repeated
	if !canMove {
		return
	}
	o.handOver = func() error { return s.checkLeader(req.Context(), req.App.Number, true) }
}
