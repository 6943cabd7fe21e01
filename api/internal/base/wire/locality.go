package wire

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

// Locality records what a request has done in its application, so that the request can continue if
// the application moves to other nodes. It implements node.Request, which documents the methods.
type Locality struct {
	scope     *requestScope
	app       entity.AppID
	effects   atomic.Int32
	first     atomic.Uint32 // first partition that has served the request, or 0
	current   atomic.Bool   // whether the application was active in that partition during the request
	outdated  atomic.Bool   // whether the request has used another partition or reset its deadline
	retracted atomic.Bool   // whether Retract has succeeded since the last call of PrepareCommand
}

type localityKey struct{}

// SetLocalApplication records that the request needs this node's replica of an application.
func (r *Request) SetLocalApplication(app entity.AppID) {
	r.scope.locality.scope = r.scope
	r.scope.locality.app = app
}

// LocalityOf returns the Locality of the request to which ctx belongs. It returns nil unless
// [Request.SetLocalApplication] has been called.
func LocalityOf(ctx context.Context) *Locality {
	l, _ := ctx.Value(localityKey{}).(*Locality)
	return l
}

// latestKey is the context key for the requirement that [Latest] has derived from a request's own.
type latestKey struct{}

// Latest returns a context whose reads reflect all writes that were acknowledged before the call,
// even if the request allows stale reads.
//
// If the application has moved to other nodes after the request's commands were applied, the reads
// use the copy that was left behind, as if the request had ended just before the move.
func Latest(ctx context.Context) context.Context {
	latest := entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
	if l := LocalityOf(ctx); l == nil || !l.hasOwnFreshness(ctx) {
		return latest
	}
	return context.WithValue(latest, latestKey{}, latest.Value(entity.FreshnessKey{}))
}

// hasOwnFreshness reports whether the freshness requirement in ctx is the request's, or is derived
// from it by [Latest].
func (l *Locality) hasOwnFreshness(ctx context.Context) bool {
	f := ctx.Value(entity.FreshnessKey{})
	return f == &l.scope.fresh || f == ctx.Value(latestKey{})
}

// DownloadContext is like [Request.StreamContext], but its stale reads continue in the copy that a
// move leaves behind. It must be used only for immutable data.
func (r *Request) DownloadContext() context.Context {
	return context.WithValue(r.StreamContext(), localityKey{}, LocalityOf(r.Context()))
}

// AddEffects implements node.Request.
func (l *Locality) AddEffects(n int32) { l.effects.Add(n) }

// AddExternalEffect records that the request is about to have an effect outside the cluster, so
// that it is not started again on another node.
func (r *Request) AddExternalEffect() { r.scope.locality.AddEffects(1) }

// Served implements node.Request.
func (l *Locality) Served(app entity.AppID, p entity.Partition, current bool) {
	switch {
	case app != l.app:
	case !l.first.CompareAndSwap(0, uint32(p)) && l.first.Load() != uint32(p):
		l.outdated.Store(true)
	case current:
		l.current.Store(true)
	}
}

// Origin implements node.Request.
func (l *Locality) Origin(app entity.AppID) (p entity.Partition, ok bool) {
	return entity.Partition(l.first.Load()), app == l.app
}

// IsOriginFresh implements node.Request. The fenced copy has all writes that preceded the request,
// and the request's own unless another partition has served it. It cannot meet a requirement from
// [Request.ResetDeadline] or [entity.WithFreshness], which may be later than a write to the target.
func (l *Locality) IsOriginFresh(ctx context.Context) bool {
	return l.current.Load() && !l.outdated.Load() && l.hasOwnFreshness(ctx)
}

// Retract implements node.Request.
func (l *Locality) Retract(app entity.AppID) bool {
	l.scope.mu.Lock()
	defer l.scope.mu.Unlock()
	req := l.scope.mu.req
	if req == nil || app != l.app {
		return false
	}
	if l.effects.Load() > 0 || req.isStreamed() {
		return false
	}
	l.retracted.Store(true)
	return true
}
