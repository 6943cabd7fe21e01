package router

import (
	"context"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// CheckLocal returns a NotHere error if another node should handle requests for app. That is the
// case if this node has a wrong clock or no replica of the application's partition, or if the
// replica is catching up, is about to be moved or cannot reach its leader. In the last case, the
// error wraps [entity.ErrLeaderUnreachable]. CheckLocal ignores other errors, because the next
// operation on the application reports them.
func (rt *Router) CheckLocal(app entity.AppID) error {
	p, err := rt.PartitionOf(context.Background(), app)
	if err != nil {
		return nil
	}
	r := rt.cfg.Replicas.Running(p)
	if r == nil {
		return forApplication(replica.NotHere(p), app)
	}
	if p != entity.System && (rt.cfg.Replicas.IsUnavailable(r) || rt.cfg.Clock.Check() != nil) {
		return forApplication(replica.NotHere(p), app)
	}
	if rt.cfg.Links.IsCutOff(r) {
		return forApplication(replica.LeaderUnreachable(p), app)
	}
	return nil
}

// CheckLeader returns a NotHere error if another node is known to lead an application's partition
// and is believed to be able to serve requests.
func (rt *Router) CheckLeader(ctx context.Context, app entity.AppID) error {
	if p, err := rt.PartitionOf(ctx, app); err == nil {
		if leader := rt.remoteLeader(rt.cfg.Replicas.Running(p)); leader != "" && rt.cfg.Links.MayServe(leader, p) {
			return forApplication(replica.NotHere(p), app)
		}
	}
	return nil
}

// ForwardTargets returns the nodes to which a request that failed with a NotHere error can be
// forwarded, in order of preference. These are the other nodes that have a replica of the
// partition. The probable leader comes first. Nodes that lack a leader, have a slow disk, are
// unreachable or are down come last instead of being omitted, because that information may be out
// of date. If the application has moved since the error, the result can include this node.
func (rt *Router) ForwardTargets(err error) []string {
	var a replica.NotHereError
	if !errors.As(err, &a) {
		return nil
	}
	moved := false
	if p, err := rt.PartitionOf(context.Background(), a.App); err == nil && a.App != entity.NoApp {
		a.Partition, moved = p, p != a.Partition
	}
	pl, err := rt.cfg.Tables.Placement(a.Partition)
	if err != nil {
		return nil
	}
	leader := rt.remoteLeader(rt.cfg.Replicas.Running(a.Partition))
	if guess, ok := rt.leaderHints.Load(a.Partition); ok && leader == "" {
		leader = guess.(entity.NodeID)
	}
	var up, leaderless, down []string
	for _, r := range pl.Replicas {
		switch {
		case r.Node == rt.cfg.Members.Self() && moved:
			up = append(up, string(r.Node))
		case r.Node == rt.cfg.Members.Self():
		case !rt.cfg.Members.Alive(r.Node) || rt.cfg.Links.HasFailed(r.Node):
			down = append(down, string(r.Node))
		case !rt.cfg.Links.MayServe(r.Node, a.Partition) || rt.cfg.HasSlowDisk(r.Node):
			leaderless = append(leaderless, string(r.Node))
		case r.Node == leader:
			up = slices.Insert(up, 0, string(r.Node))
		default:
			up = append(up, string(r.Node))
		}
	}
	return slices.Concat(up, leaderless, down)
}
