package query

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxWindowBytes is the size of the entities at which the page of a window ends with a cursor.
const maxWindowBytes = 4 << 20

// LiveResult keeps the first page of a query (a window) or the rows of an aggregate up to date
// while entities change. It runs the query again only if it cannot derive the new result from the
// changes. It is not safe for concurrent use.
type LiveResult struct {
	// Page is the result as of the last call to [LiveResult.Refresh]. Its entities are not masked.
	// It is empty once the result becomes stale.
	Page *Page

	engine  *Engine
	req     Request
	scope   *Scope
	bound   *Scope // see [LiveResult.SetScope]; may be nil
	matcher matcher
	stale   bool   // whether the query must run again
	changed bool   // whether the result may have changed since the last refresh
	last    []byte // sort position after which no entity can enter the window; nil if any can
}

// NewLiveResult returns a result that is computed by the first call to [LiveResult.Refresh]. The
// scope must have been created from the request's query, collection and viewer.
func (e *Engine) NewLiveResult(req *Request, scope *Scope) (*LiveResult, error) {
	order, err := newOrder(req.Query, false, true)
	if err != nil {
		return nil, err
	}
	r := &LiveResult{engine: e, req: *req, stale: true}
	r.matcher.init(scope.condition, order, &scope.plan, scope.From.Type)
	r.scope = cmp.Or(scope.unbound, scope)
	r.req.Inner = r.scope.innerSource
	return r, nil
}

// SetScope provides a result of [Scope.On] that has the original fingerprint. [LiveResult.Apply]
// needs it if there are subqueries. The next refresh releases it.
func (r *LiveResult) SetScope(bound *Scope) { r.bound = bound }

// Size estimates the memory, in bytes, that the result keeps between calls. It excludes the
// entities of a window, and includes the query and the scope, which can outlive their subscriber.
func (r *LiveResult) Size() int {
	size := liveResultSize + ParsedSize(r.req.Query) + r.scope.Size() + cap(r.last) + len(r.Page.Cursor)
	size += r.matcher.order.matcherSize()
	if a := r.Page.Aggregation; a != nil {
		size += a.Size() + a.cachedSumsSize() + propertyTestsSize*len(a.spec.Outputs)
	}
	return size
}

// GroupsSize returns the part of [LiveResult.Size] that [LiveResult.Apply] can increase.
func (r *LiveResult) GroupsSize() int {
	a := r.Page.Aggregation
	if a == nil {
		return 0
	}
	return a.size + a.cachedSumsSize()
}

// releaseScratch drops the working memory for one entity, which [LiveResult.Size] does not count.
// It also drops a stale page.
func (r *LiveResult) releaseScratch() {
	l := &r.matcher
	l.ReleaseScratch()
	l.scratch = nil
	clear(l.order.collators)
	if r.stale {
		r.Page = &Page{}
	} else if a := r.Page.Aggregation; a != nil {
		a.meter = nil
		v := &a.current
		clear(v.values)
		*v = entityValues{aggregation: v.aggregation, outputs: v.outputs, paths: v.paths, values: v.values}
	}
}

// Stale reports whether the next refresh runs the query, so that further changes are irrelevant.
func (r *LiveResult) Stale() bool { return r.stale }

// Invalidate makes the next refresh run the query. Call it if some changes are unknown.
func (r *LiveResult) Invalidate() { r.stale, r.Page = true, &Page{} }

// Apply records that an entity has changed since the last refresh. It must be called at most once
// per entity between refreshes. former is nil if the entity is new, and current is nil if it was
// deleted. Matching and aggregating are charged to caller, which must not be nil. After an error,
// the result is stale. If caller denies memory for aggregating, the result becomes stale without an
// error.
func (r *LiveResult) Apply(former, current *entity.Entity, caller EvaluationMeter) (err error) {
	r.matcher.Meter = caller
	m := &searchMeter{ctx: context.Background(), limit: math.MaxInt, caller: caller} // The caller checks its own deadline.
	if a := r.Page.Aggregation; a != nil {
		a.meter, a.work = m, 0
		a.maxSize = a.size + 1<<20 // Leave more growth to the query, which reserves memory first.
	}
	defer r.releaseScratch()
	for i, e := range []*entity.Entity{former, current} {
		if e == nil || r.stale {
			continue
		}
		matches, err := r.match(e)
		if err != nil {
			r.stale = true
			return err
		}
		if matches {
			r.applyMatch(e, i == 0)
		}
	}
	return m.callerErr
}

// match reports whether the scope contains an entity. If so, the matcher has its sort values.
func (r *LiveResult) match(e *entity.Entity) (bool, error) {
	if r.scope.dependencies != nil {
		ok, err := cmp.Or(r.bound, r.scope).Confirm(e)
		if err != nil {
			return false, err
		}
		if !ok {
			return false, nil
		}
		return true, r.matcher.read(e)
	}
	hidden, err := r.scope.Hides(e)
	if err != nil {
		return false, err
	}
	if hidden {
		return false, nil
	}
	return r.matcher.match(e)
}

// applyMatch adds or removes the version of an entity that the matcher has just matched.
func (r *LiveResult) applyMatch(e *entity.Entity, remove bool) {
	switch a := r.Page.Aggregation; {
	case a == nil:
		r.stale = r.last == nil || bytes.Compare(r.matcher.appendPosition(nil, e, e.Seq), r.last) <= 0
	case remove:
		valid, err := a.remove(e, r.scope.From.Type, uint64(e.Seq))
		r.changed = true
		r.stale = !valid || err != nil
	default: // A limit may be exceeded only temporarily, so let the query report the error.
		r.changed, r.stale = true, a.add(e, r.scope.From.Type, uint64(e.Seq)) != nil
	}
}

// Refresh brings Page up to date with a view, and reports whether it may have changed. Every change
// between the previous view and this one must have been passed to [LiveResult.Apply]. The viewer
// may differ between calls, but its scope in this view must have the original fingerprint. reserve
// is called with the size of a window's entities as they are loaded. Refresh returns the errors of
// reserve and [Engine.Run].
func (r *LiveResult) Refresh(ctx context.Context, v *storage.View, viewer Viewer, reserve func(bytes int) error) (changed bool, err error) {
	defer r.releaseScratch()
	r.req.For, r.bound = viewer, nil
	if !r.stale && r.changed {
		if err := r.restoreSpellings(ctx, v); err != nil {
			r.stale = true
			return false, err
		}
	}
	changed = r.changed || r.stale
	r.changed = false
	if !r.stale {
		return changed, nil
	}
	var reserveErr error
	req := r.req
	req.HasCapacity = func(rows, bytes int) bool {
		if (bytes <= maxWindowBytes || rows == 1) && reserveErr == nil { // A page always keeps its first row.
			reserveErr = reserve(bytes)
		}
		return bytes <= maxWindowBytes && reserveErr == nil
	}
	page, err := r.engine.Run(ctx, v, &req)
	r.last = nil
	if err != nil {
		return true, err
	}
	if reserveErr != nil {
		return true, reserveErr
	}
	if len(page.Rows) == req.Limit {
		r.last = page.end
	}
	page.search, page.end = nil, nil // Do not retain the view.
	r.Page, r.stale = page, false
	return true, nil
}

// maxRespelled is the number of groups above which running the query again is preferred to looking
// up their spellings.
const maxRespelled = 32

// maxRespelledBytes is the size of the largest entity that is read for a spelling without yielding.
const maxRespelledBytes = 64 << 10

// restoreSpellings finds the newest entity of each group that has lost the entity that spelled it.
// It marks the result as stale if it cannot.
func (r *LiveResult) restoreSpellings(ctx context.Context, v *storage.View) error {
	a, lookups := r.Page.Aggregation, 0
	a.meter = &searchMeter{ctx: ctx, limit: math.MaxInt} // The lookups pay for the entities, which are few and small.
	for _, g := range a.groups {
		if g.newest != 0 || !slices.ContainsFunc(g.cells, func(c cell) bool { return c.Class == entity.StringClass }) {
			continue
		}
		req := r.req
		req.Query = &ql.Query{Where: req.Query.Where}
		req.Limit = 1
		req.HasCapacity = func(int, int) bool { return true } // A large row is dropped immediately.
		for k, output := range a.grouping {
			o := &a.spec.Outputs[output]
			// The lookup would copy a long value without a charge.
			r.stale = r.stale || o.Func != ql.Value || g.cells[k].Class == 0 || len(g.cells[k].String) > maxRespelledBytes
			_ = req.Query.Restrict(&ql.Compare{Property: o.Property, Op: ql.Equal, Value: g.cells[k].Value, Literal: true}) // It fails only for direct queries.
		}
		lookups++
		if r.stale || lookups > maxRespelled {
			r.stale = true
			return nil
		}
		// A search, a location or a vector would change the order of the lookup.
		if r.matcher.order.circle != nil || r.matcher.order.near != nil || r.matcher.ranked {
			r.stale = true
			return nil
		}
		page, err := r.engine.Run(ctx, v, &req)
		if err != nil {
			return err
		}
		r.stale = len(page.Rows) == 0 || len(page.Rows[0].Entity.JSON) > maxRespelledBytes
		r.stale = r.stale || a.respell(g, &page.Rows[0].Entity, r.scope.From.Type) != nil
		if r.stale {
			return nil
		}
	}
	return nil
}
