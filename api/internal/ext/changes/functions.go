package changes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
)

// This file serves live query functions. A function runs again after a change to its read set or a
// deployment, and its result is sent like the single row of an aggregate if it differs.

// Functions runs query functions on the views of live queries.
type Functions interface {
	// RunQuery checks that the caller may call a query function, runs it, and returns its result as
	// JSON with the reads on which the result depends.
	RunQuery(ctx context.Context, v *storage.View, app *wire.Application, p *auth.Principal, access auth.Access, name string, args []byte) ([]byte, *entities.ReadSet, error)
	// AuthorizeQuery performs only the check of RunQuery.
	AuthorizeQuery(ctx context.Context, v *storage.View, app *wire.Application, p *auth.Principal, access auth.Access, name string) error
}

// functionCall is the name of a query function with its arguments as JSON, which may be empty.
type functionCall struct{ name, args string }

// maxQuotaWait is the time for which [runQuota.wait] blocks.
const maxQuotaWait = 5 * time.Second

// errNoQuota postpones an update of a feed's results, which are unchanged.
var errNoQuota = errors.New("the rate limit does not allow the functions to run yet")

// runQuota counts the runs of a feed's functions toward its caller's rate limits. All runs of one
// update share a view, so the feed collects their quota before the first one starts.
type runQuota struct {
	meter  *fairshare.RateLimiter
	limits []fairshare.Limit
	paid   int // runs that have been counted but not started
	needed int // runs of the next update, if they are known
}

// setRateLimits selects the limits of the application that apply to the feed's caller.
func (f *feed) setRateLimits(app *wire.Application) {
	f.runs.limits = nil
	for _, p := range app.RatePolicies(f.principal, f.address) {
		f.runs.limits = append(f.runs.limits, p.Limit)
	}
}

// collect takes the available quota for the needed runs, and returns 0 if it suffices. Otherwise,
// it returns the time after which to retry. Unless urgent is set, it leaves half of the quota for
// requests, which fail instead of waiting.
func (q *runQuota) collect(urgent bool) time.Duration {
	reserve := time.Second / 2
	if urgent {
		reserve = 0
	}
	for ; q.paid < q.needed && len(q.limits) > 0; q.paid++ {
		if delay := q.meter.TakeSpare(q.limits, reserve); delay > 0 {
			return delay
		}
	}
	return 0
}

// wait collects the quota for the needed runs, for about maxQuotaWait or until ctx is canceled.
func (q *runQuota) wait(ctx context.Context) {
	for start := time.Now(); ctx.Err() == nil; {
		waited := time.Since(start)
		isLast := waited >= maxQuotaWait
		delay := q.collect(isLast)
		if delay == 0 || isLast {
			return
		}
		// The delay grows, because many feeds can compete for one limit.
		backoff.Sleep(ctx, min(delay, time.Second)+rand.N(1+waited/4))
	}
}

// admitRuns counts a run of each function among the given queries, or returns errNoQuota.
func (f *feed) admitRuns(queries querySet) error {
	q := &f.runs
	q.needed = 0
	for i := range queries.all {
		if f.queries[i].function != nil {
			q.needed++
		}
	}
	if q.collect(false) > 0 {
		return errNoQuota
	}
	q.paid = max(0, q.paid-q.needed)
	q.needed = 0
	return nil
}

// addFunction adds a call of a query function.
func (f *feed) addFunction(name, args string) error {
	if name == "" {
		return fault.New(fault.IllegalArgument, "missing function name; the format is _functions/NAME:JSON")
	}
	f.runs.needed++
	f.results.queries.add(len(f.queries))
	f.queries = append(f.queries, collectionQuery{function: &functionCall{name, strings.TrimSpace(args)}, query: &ql.Query{}, limit: 1})
	return nil
}

// refreshFunction is like [feed.refresh], for a query function.
func (f *feed) refreshFunction(w *worker, v *storage.View, i int, u *update) (*result, error) {
	call := f.queries[i].function
	previous := u.results[i]
	unchanged := previous != nil && !u.outdated.has(i)
	if unchanged && f.samePermissions(previous.readAt, u.seen) {
		return previous, nil
	}
	access, err := f.access(w.ctx)
	if err != nil {
		return nil, err
	}
	if unchanged { // The caller's roles decide only whether the function may run.
		next := *previous
		next.readAt = f.results.boundAt
		return &next, f.handlers.Functions.AuthorizeQuery(w.ctx, v, f.app, f.principal, access, call.name)
	}
	f.handlers.counts.reruns.Inc()
	value, set, err := f.handlers.Functions.RunQuery(w.ctx, v, f.app, f.principal, access, call.name, []byte(call.args))
	if err != nil {
		return nil, err
	}
	// Guest code supplies the text, and a line break in it would end the event.
	rows := bytes.NewBufferString("[")
	if err := json.Compact(rows, value); err != nil {
		return nil, err
	}
	next := rowsResult(append(rows.Bytes(), ']'), false)
	return next, f.watchReads(v, i, set, next)
}
