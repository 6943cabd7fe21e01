package router

import (
	"context"
	"errors"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ReadBudgets creates the budget of each view. Implementations must be safe for concurrent use.
type ReadBudgets interface {
	// ForContext returns a budget that charges the reader to which ctx belongs.
	ForContext(ctx context.Context, app entity.AppID) storage.ReadBudget
	// ForTask returns a budget that never denies a read, for background tasks and long scans.
	ForTask() storage.ReadBudget
}

// View returns a snapshot of the application's partition that meets the freshness requirement in
// ctx. By default, the snapshot includes every write acknowledged before the call. The caller must
// close the view promptly, because an open view delays compaction. Possible error codes are
// NotFound, NotHere, NoQuorum and Stopping.
func (rt *Router) View(ctx context.Context, app entity.AppID) (*storage.View, error) {
	return rt.readerView(ctx, app, false, (*replica.Replica).View)
}

// LongView is like [Router.View], but is intended for scans that may take minutes. The returned
// view can stay open for a long time without delaying compaction, but it is slower at looking up
// individual keys.
func (rt *Router) LongView(ctx context.Context, app entity.AppID) (*storage.View, error) {
	return rt.taskView(rt.openView(ctx, app, false, (*replica.Replica).LongView))
}

// StaleView returns a view of the local replica without contacting other nodes, together with an
// upper bound on the age of the data. The age is 0 if the partition has no other replica, and
// negative if it is unknown. It waits while a move has fenced the application. Possible error codes
// are NotFound, NotHere and NoQuorum.
func (rt *Router) StaleView(ctx context.Context, app entity.AppID) (*storage.View, time.Duration, error) {
	var age time.Duration
	view, err := rt.readerView(ctx, app, true, func(r *replica.Replica) (*storage.View, error) {
		r.RecordStaleRead()
		age = r.Age() // Read the age before opening the view, so that the view's data is never older than reported.
		return r.View()
	})
	return view, age, err
}

// LocalView returns a possibly stale view of this node's replica of partition p. It is intended for
// background work that runs repeatedly. The caller must close the view promptly. LocalView returns
// a NotHere error if the node has no replica of p.
func (rt *Router) LocalView(p entity.Partition) (*storage.View, error) {
	r := rt.cfg.Replicas.Running(p)
	if r == nil {
		return nil, replica.NotHere(p)
	}
	return rt.taskView(r.View())
}

// readerView is like [Router.openView], but the view charges the reader to which ctx belongs.
func (rt *Router) readerView(ctx context.Context, app entity.AppID, stale bool, open func(*replica.Replica) (*storage.View, error)) (*storage.View, error) {
	view, err := rt.openView(ctx, app, stale, open)
	if err != nil {
		return view, err
	}
	if rt.cfg.ReadBudgets != nil {
		view.SetBudget(rt.cfg.ReadBudgets.ForContext(ctx, app))
	}
	return view, nil
}

// taskView gives a newly opened view the budget of a task, unless err is not nil.
func (rt *Router) taskView(view *storage.View, err error) (*storage.View, error) {
	if err != nil {
		return view, err
	}
	if rt.cfg.ReadBudgets != nil {
		view.SetBudget(rt.cfg.ReadBudgets.ForTask())
	}
	return view, nil
}

// awaitFresh waits until r meets the freshness requirement in ctx. It returns a NotHere error if
// the replica cannot reach its leader, or was moved or fell behind during the wait, so that the
// request can be forwarded.
func (rt *Router) awaitFresh(ctx context.Context, r *replica.Replica) error {
	if r.Standalone() {
		return r.Await(ctx, time.Now())
	}
	f := entity.FreshnessOf(ctx)
	if f.Stale || r.IsFreshAsOf(f.Since) {
		return nil
	}
	if !f.Wrote && rt.cfg.Links.IsCutOff(r) {
		return replica.LeaderUnreachable(r.Partition())
	}
	err := r.AwaitWithin(ctx, rt.cfg.ReadTimeout, f.Since)
	if err == nil {
		return nil
	}
	p := r.Partition()
	if p == entity.System {
		return err
	}
	if rt.cfg.Replicas.Running(p) != r || rt.cfg.Replicas.IsUnavailable(r) {
		return replica.NotHere(p)
	}
	if !f.Wrote && rt.cfg.Links.IsCutOff(r) {
		return replica.NotHere(p)
	}
	return err
}

// Version returns the version of app that a read with ctx would observe. Callers use it to validate
// caches. Cached principals and management records remain valid while Version.Principals is
// unchanged, and cached permissions remain valid while Version.Grants is unchanged. Version returns
// the same errors as [Router.View].
//
// For the management application, Version does not contact other nodes if the local replica was
// recently confirmed to be up to date. The result may therefore omit changes that have not been
// acknowledged yet.
func (rt *Router) Version(ctx context.Context, app entity.AppID) (entity.Version, error) {
	if app == entity.Management {
		if r := rt.cfg.Replicas.System(); r != nil && r.Recent(entity.FreshnessOf(ctx).Since) {
			return r.Machine().Version(app), nil
		}
	}
	var version entity.Version
	err := rt.withResidence(ctx, app, false, func(r *replica.Replica, wanted wantedCopy) (bool, error) {
		version = r.Machine().Version(app)
		return wanted.matches(r.Machine().Residences()[app]), nil
	})
	return version, err
}

// WaitApplied blocks until the local replica of the application's partition has reached an
// application index (see [storage.AppIndex]) and [Router.Version] reflects the changes up to it. It
// returns the same errors as [Router.StaleView].
func (rt *Router) WaitApplied(ctx context.Context, app entity.AppID, index uint64) error {
	return rt.withResidence(ctx, app, true, func(r *replica.Replica, wanted wantedCopy) (bool, error) {
		residence := r.Machine().Residences()[app]
		if !wanted.matches(residence) {
			return false, nil
		}
		// An index from before the activation has no counterpart in this partition's log.
		return true, r.Machine().WaitApplied(ctx, max(index, residence.Index+residence.Offset)-residence.Offset)
	})
}

// PollCommitIndex causes the local replica of the application's partition to poll its leader, so
// that the replica applies committed entries with minimal delay. Polling continues until stop is
// called. PollCommitIndex returns a NotHere error if the node has no replica of the partition.
func (rt *Router) PollCommitIndex(ctx context.Context, app entity.AppID) (stop func(), err error) {
	p, err := rt.PartitionOf(ctx, app)
	if err != nil {
		return nil, err
	}
	r := rt.cfg.Replicas.Running(p)
	if r == nil {
		return nil, forApplication(replica.NotHere(p), app)
	}
	return r.PollCommitIndex(), nil
}

// Moves returns the running and the most recent moves, oldest first. It meets the freshness
// requirement in ctx.
func (rt *Router) Moves(ctx context.Context) ([]entity.Move, error) {
	view, err := rt.View(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	list, err := tables.Values(view, tables.Moves)
	return list, errors.Join(err, view.Close())
}
