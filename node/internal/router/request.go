package router

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file handles a request whose application moves to other nodes while the request runs. If the
// request has had no effect, it fails with a NotHere error and is forwarded. Otherwise, it finishes
// on this node: its commands follow the application, and its reads use the source's fenced copy
// if that is recent enough.

// Request is the state of a client's request. Implementations must be safe for concurrent use.
type Request interface {
	// AddEffects changes the number of the request's commands that may have had an effect.
	AddEffects(n int32)
	// Served records that partition p has served a read or may have applied a command. If current is
	// true, the application was active in p at some time during the request.
	Served(app entity.AppID, p entity.Partition, current bool)
	// Origin returns the first partition that has served the request, or [entity.System] if there is
	// none. It reports whether the request is for app.
	Origin(app entity.AppID) (p entity.Partition, ok bool)
	// IsOriginFresh reports whether the origin's fenced copy meets the freshness requirement in ctx.
	IsOriginFresh(ctx context.Context) bool
	// Retract reports whether the request can start again on a node that stores app. If so, the
	// caller must return a NotHere error.
	Retract(app entity.AppID) bool
}

// noRequest implements [Request] for background work.
type noRequest struct{}

func (noRequest) AddEffects(int32)                             {}
func (noRequest) Served(entity.AppID, entity.Partition, bool)  {}
func (noRequest) IsOriginFresh(context.Context) bool           { return false }
func (noRequest) Origin(entity.AppID) (entity.Partition, bool) { return entity.System, false }
func (noRequest) Retract(entity.AppID) bool                    { return false }

func (rt *Router) requestOf(ctx context.Context) Request {
	if rt.cfg.RequestOf != nil {
		if req := rt.cfg.RequestOf(ctx); req != nil {
			return req
		}
	}
	return noRequest{}
}

// proposeForRequest proposes cmd in partition p, unless the request should be forwarded instead.
func (rt *Router) proposeForRequest(ctx context.Context, p entity.Partition, route tables.Route, cmd command.Command) (command.Outcome, error) {
	req := rt.requestOf(ctx)
	movedAway := route.Attempt != 0 && p == route.Partition && rt.cfg.Replicas.Running(p) == nil
	if movedAway && req.Retract(cmd.App) {
		return command.Outcome{}, forApplication(replica.NotHere(p), cmd.App)
	}
	req.AddEffects(1)
	out, err := rt.ProposeIn(ctx, p, cmd)
	unapplied := out.IsMoved() || len(out.Unvalidated)+len(out.Unhooked) > 0
	// Extending the lifetime of a journal is harmless to repeat.
	if unapplied || isRejected(&out) || cmd.Kind() == command.KindKeepChanges {
		req.AddEffects(-1)
	}
	if !unapplied { // After a conflict, the request must read what it conflicted with.
		req.Served(cmd.App, p, err == nil)
	}
	return out, err
}

// isRejected reports whether an outcome shows that its command has changed nothing. A Timeout
// replaces the evicted outcome of a command that may have succeeded.
func isRejected(out *command.Outcome) bool {
	return out.Fault != nil && out.Fault.Code != fault.Timeout
}

// wantedCopy identifies the copy of an application that a read needs.
type wantedCopy struct {
	route  tables.Route
	fenced bool // whether it is the source of the route's move instead of the target
}

func (w wantedCopy) matches(r entity.Residence) bool {
	if w.fenced {
		return r.State == entity.ResidenceFenced && r.Attempt == w.route.Attempt
	}
	return w.route.IsServedBy(r)
}

// readFunc reads from a replica, and reports whether the replica has the wanted copy.
type readFunc func(*replica.Replica, wantedCopy) (bool, error)

// readLeftBehind handles a read of an application that has no local replica. It returns a NotHere
// error unless the request must finish on this node. Such a request reads the fenced copy, or gets
// a NoQuorum error, because NotHere would tell the client that the request has had no effect.
func (rt *Router) readLeftBehind(ctx context.Context, app entity.AppID, route tables.Route, stale bool, read readFunc) error {
	req := rt.requestOf(ctx)
	p, ok := req.Origin(app)
	if !ok || route.Attempt == 0 || req.Retract(app) {
		return replica.NotHere(route.Partition)
	}
	r := rt.cfg.Replicas.Running(p)
	if r == nil || p == entity.System {
		return errMoving()
	}
	isRecentEnough := stale || entity.FreshnessOf(ctx).Stale || req.IsOriginFresh(ctx)
	if !isRecentEnough {
		return errMoving()
	}
	wanted := wantedCopy{route: route, fenced: true}
	served, err := read(r, wanted)
	if !served && err == nil && r.AwaitWithin(ctx, rt.cfg.ReadTimeout, time.Now()) == nil {
		served, err = read(r, wanted) // The replica may not have applied the fence before.
	}
	if served {
		return err
	}
	if err != nil && !fault.Is(err, fault.NoReplica) {
		return err
	}
	return errMoving()
}
