package node

import (
	"context"

	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// services returns the handlers for RPCs from other nodes.
func (n *Node) services() rpc.Services {
	return rpc.Services{
		Propose:      n.router.ServePropose,
		ReadIndex:    n.router.ServeReadIndex,
		Progress:     n.serveProgress,
		Heartbeat:    n.replicas.ServeHeartbeats,
		Rejects:      n.links.RejectsConn,
		Join:         n.serveJoin,
		Bootstrap:    n.serveBootstrap,
		HasReplica:   n.supervisor.ServeHasReplica,
		SyncRegistry: n.router.SyncRegistry,
		Digest:       func(ctx context.Context, q rpc.Digest) (any, error) { return n.verifier.ServeDigest(ctx, q) },
		Spool:        n.serveSpool,
		LogEntries:   n.serveLogEntries,
		API:          n.serveAPICall,
		Report:       func() any { return n.Report() },
		Applications: func(_ context.Context, q rpc.Applications) (any, error) { return n.load.ReportApplications(q) },
		Space:        func() any { return n.health.ServePoll() },
		Tasks:        func() (any, error) { return n.localTasks() },
		Survey:       func(ctx context.Context, q rpc.Survey) (any, error) { return n.repairer.ServeSurvey(ctx, q) },
	}
}

// serveProgress returns the replication progress of the requested local replicas.
func (n *Node) serveProgress(list []rpc.Replica) []rpc.ReplicaProgress {
	out := make([]rpc.ReplicaProgress, len(list))
	for i, req := range list {
		if r := n.replicas.Running(req.Partition); r != nil {
			out[i] = r.Progress(req.Server)
		}
		// Report no progress if this node may reject entries, so that leaders neither rely on its
		// replicas nor keep their logs for them.
		if n.DiskSpace().MinTier() == command.TierAlways {
			out[i].Held = 0
		}
	}
	return out
}
