package functions

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// RunQuery runs a query function on a view, on behalf of a subscriber of a live query. It returns
// the result as JSON, and the reads on which the result depends. Empty args mean an empty object.
//
// It returns an Overloaded error if the deployment in v has been replaced, in which case the caller
// should retry on a newer view. A Rejection is also returned as an error.
func (s *Service) RunQuery(ctx context.Context, v *storage.View, app *wire.Application, p *auth.Principal, access auth.Access, name string, args []byte) ([]byte, *entities.ReadSet, error) {
	ctx, cancel := context.WithTimeout(s.withBudget(ctx, app), queryRuntime.elapsed)
	defer cancel()
	d, f, by, err := s.liveFunction(ctx, v, app, p, access, name)
	if err != nil {
		return nil, nil, err
	}
	if len(args) == 0 {
		args = []byte("{}")
	} else if len(args) > queryRuntime.maxArgs || !json.Valid(args) {
		return nil, nil, invalid("arguments of function %s must be valid JSON of at most %d bytes", f.Name, queryRuntime.maxArgs)
	}
	r := s.newRun(app, d, f, by, args)
	r.watched = &entities.ReadSet{Deployment: d.number}
	_, err = r.attemptOn(ctx, v)
	if err = r.finish(r.result, err); err != nil {
		return nil, nil, err
	}
	return r.result.JSON, r.watched, nil
}

// AuthorizeQuery returns an error unless the principal may pass a function to [Service.RunQuery].
func (s *Service) AuthorizeQuery(ctx context.Context, v *storage.View, app *wire.Application, p *auth.Principal, access auth.Access, name string) error {
	_, _, _, err := s.liveFunction(ctx, v, app, p, access, name)
	return err
}

// liveFunction returns a query function of the deployment in v, if the principal may call it.
func (s *Service) liveFunction(ctx context.Context, v *storage.View, app *wire.Application, p *auth.Principal, access auth.Access, name string) (*deployed, *entity.Function, caller, error) {
	d, err := s.programs.get(v, app)
	if err != nil {
		return nil, nil, caller{}, err
	}
	req, done := wire.Internal(ctx, app, p, access)
	defer done()
	f := d.manifest.Function(name)
	enabledErr := s.checkEnabled(ctx, app)
	accessErr := s.authorize(ctx, req, name, f)
	if err := cmp.Or(enabledErr, accessErr); err != nil {
		return d, f, callerOf(req), err
	}
	if f.Kind != entity.FunctionQuery {
		return d, f, callerOf(req), invalid("function %s must be a query to be live (got %s)", f.Name, kindNames[f.Kind])
	}
	return d, f, callerOf(req), nil
}

// watch adds entries to the read set of a live function, within the limits of a mutation.
func (tx *transaction) watch(entries ...entities.Dependency) error {
	set := tx.run.watched
	for i := range entries {
		if err := tx.countRecorded(entries[i].Kind, len(set.Entries)); err != nil {
			return err
		}
		set.Entries = append(set.Entries, entries[i])
	}
	return tx.grow((&entities.ReadSet{Entries: entries}).Size())
}
