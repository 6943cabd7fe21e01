package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file finds the partition that serves an application. A route is only a hint: the partition's
// own residence record decides, so a stale route costs a retry.

// maxMoveDelay is the maximum interval at which a request checks whether a fence has ended.
const maxMoveDelay = 40 * time.Millisecond

// cachedRoute is a route and the version of the registry at which it was read.
type cachedRoute struct {
	tables.Route
	version uint64
}

// PartitionOf returns the partition that stores app. It returns a NotFound error if the application
// does not exist, and a NoQuorum error if the system partition is unavailable.
func (rt *Router) PartitionOf(ctx context.Context, app entity.AppID) (entity.Partition, error) {
	route, err := rt.routeOf(ctx, app)
	return route.Partition, err
}

func (rt *Router) routeOf(ctx context.Context, app entity.AppID) (tables.Route, error) {
	if app <= entity.Management {
		return tables.Route{Partition: entity.System}, nil
	}
	system := rt.cfg.Replicas.System()
	version := system.Machine().Version(entity.Management).Principals
	stored, _ := rt.routes.Load(app)
	cached, known := stored.(cachedRoute)
	if known && cached.version == version {
		return cached.Route, nil
	}
	route, found, err := rt.cfg.Tables.Route(app)
	if known && !found { // The replica is installing a snapshot, or the application has been purged.
		return cached.Route, nil
	}
	// The application may have been created recently, so wait for the local replica of the system
	// partition to catch up, and check again.
	if err == nil && !found {
		if err := system.AwaitWithin(ctx, rt.cfg.ReadTimeout, entity.FreshnessOf(ctx).Since); err != nil {
			return route, err
		}
		route, found, err = rt.cfg.Tables.Route(app)
	}
	if err != nil {
		return route, fmt.Errorf("find partition of application %d: %w", app, err)
	}
	if !found {
		return route, fault.New(fault.NotFound, "application %d does not exist", app)
	}
	rt.routes.Store(app, cachedRoute{route, version})
	return route, nil
}

// awaitMove waits before a retry, and brings the routes up to date. It reports whether ctx allows
// the retry.
func (rt *Router) awaitMove(ctx context.Context, retries int) bool {
	return backoff.Sleep(ctx, backoff.Delay(minRetryDelay, maxMoveDelay, retries)) && rt.cfg.Replicas.System().Await(ctx, time.Now()) == nil
}

func errMoving() error {
	return fault.New(fault.NoQuorum, "the application is being moved to another partition; try again")
}

// ProposeUnpublished proposes cmd in the partition that serves its application. Unlike
// [Router.Propose], it does not wait for other nodes to observe a change to the registry.
//
// The deduplication window does not move. A command therefore changes partitions only if its
// partition reports [command.ErrMoved] after the route has changed. The fence is permanent by then,
// so no earlier try of the same request has been or will be applied there.
func (rt *Router) ProposeUnpublished(ctx context.Context, cmd command.Command) (command.Outcome, error) {
	route, err := rt.routeOf(ctx, cmd.App)
	if err != nil {
		return command.Outcome{}, err
	}
	if cmd.Request == (command.RequestID{}) {
		cmd.Request = command.RequestID(entity.NewID())
	}
	ctx, cancel := WithMaxTimeout(ctx, rt.cfg.ProposeTimeout)
	defer cancel()
	p := cmp.Or(cmd.FirstPartition, route.Partition)
	routed := p // The local route may be older than FirstPartition.
	for {
		out, err := rt.proposeForRequest(ctx, p, route, cmd)
		if err != nil {
			return out, err
		}
		if !out.IsMoved() {
			return out, nil
		}
		if routed != p {
			p = routed
		} else if route, err = rt.awaitResidence(ctx, cmd.App, p); err != nil {
			return command.Outcome{}, err
		}
		routed = route.Partition
	}
}

// awaitResidence waits until an application is active in partition p or is routed elsewhere, and
// returns its route. It polls with an empty command, because a rejected command is also replicated.
func (rt *Router) awaitResidence(ctx context.Context, app entity.AppID, p entity.Partition) (tables.Route, error) {
	for retries := 0; rt.awaitMove(ctx, retries); retries++ {
		route, err := rt.routeOf(ctx, app)
		if err != nil {
			return route, err
		}
		if route.Partition != p {
			return route, nil
		}
		out, err := rt.ProposeIn(ctx, p, command.Command{App: app, Op: command.TermStart{}})
		if err != nil {
			return route, err
		}
		if !out.IsMoved() {
			return route, nil
		}
	}
	return tables.Route{}, errMoving()
}

// withResidence calls read with the local replica of an application's partition, once the replica
// meets the freshness requirement in ctx. While read reports that the replica does not serve the
// route, withResidence waits and repeats the call. Possible error codes are NotFound, NotHere,
// NoQuorum and Stopping.
func (rt *Router) withResidence(ctx context.Context, app entity.AppID, stale bool, read readFunc) error {
	for retries := 0; ; retries++ {
		route, err := rt.routeOf(ctx, app)
		if err != nil {
			return err
		}
		r := rt.cfg.Replicas.Running(route.Partition)
		switch {
		case r == nil:
			return forApplication(rt.readLeftBehind(ctx, app, route, stale, read), app)
		case retries > 0: // The fence or the activation can be more recent than the request.
			err = r.Await(ctx, time.Now())
		case !stale:
			err = rt.awaitFresh(ctx, r)
		}
		served := false
		if err == nil {
			served, err = read(r, wantedCopy{route: route})
		}
		if served && app > entity.Management {
			rt.requestOf(ctx).Served(app, route.Partition, !stale && !entity.FreshnessOf(ctx).Stale)
		}
		if err != nil {
			return forApplication(err, app)
		}
		if served {
			return nil
		}
		if retries == 0 {
			var cancel context.CancelFunc
			ctx, cancel = WithMaxTimeout(ctx, rt.cfg.ProposeTimeout)
			defer cancel()
		}
		if !rt.awaitMove(ctx, retries) {
			return errMoving()
		}
	}
}

// openView opens a view in which app is active; see also [Router.readLeftBehind].
func (rt *Router) openView(ctx context.Context, app entity.AppID, stale bool, open func(*replica.Replica) (*storage.View, error)) (view *storage.View, err error) {
	err = rt.withResidence(ctx, app, stale, func(r *replica.Replica, wanted wantedCopy) (bool, error) {
		v, err := open(r)
		if err != nil {
			return false, err
		}
		residence, err := r.Machine().ResidenceIn(v, app)
		if err != nil {
			return false, errors.Join(err, v.Close())
		}
		if !wanted.matches(residence) {
			return false, v.Close()
		}
		view = v
		return true, nil
	})
	return view, err
}

// forApplication adds an application to a NotHere error, so that [Router.ForwardTargets] follows
// its moves. It returns other errors unchanged.
func forApplication(err error, app entity.AppID) error {
	if notHere, ok := errors.AsType[replica.NotHereError](err); ok {
		notHere.App = app
		return notHere
	}
	return err
}
