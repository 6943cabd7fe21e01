package changes

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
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

// addFunction adds a call of a query function.
func (f *feed) addFunction(name, args string) error {
	if name == "" {
		return fault.New(fault.IllegalArgument, "missing function name; the format is _functions/NAME:JSON")
	}
	f.results.queries.add(len(f.queries))
	f.queries = append(f.queries, collectionQuery{function: &functionCall{name, strings.TrimSpace(args)}, query: &ql.Query{}, limit: 1})
	return nil
}

// refreshFunction is like [feed.refresh], for a query function.
func (f *feed) refreshFunction(w *worker, v *storage.View, i int, u *update, reserve func(bytes int) error) (*result, error) {
	call, previous := f.queries[i].function, u.results[i]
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
		return &next, f.h.Functions.AuthorizeQuery(w.ctx, v, f.app, f.principal, access, call.name)
	}
	f.h.counts.reruns.Inc()
	value, set, err := f.h.Functions.RunQuery(w.ctx, v, f.app, f.principal, access, call.name, []byte(call.args))
	if err == nil {
		err = reserve(3*len(value) + set.Size())
	}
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
