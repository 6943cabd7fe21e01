package functions

import (
	"cmp"
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// States of a migration.
const (
	statePending  = "pending"
	stateRunning  = "running"
	stateFinished = "finished"
	stateFailed   = "failed"
	stateCanceled = "canceled"
	stateRemoved  = "removed"
)

const cursorLost = "an import left the collection partly migrated; rerun the migration or remove it from the functions"

// Migration is the JSON form of a migration's progress.
type Migration struct {
	Name       string `json:"name"`
	Collection string `json:"collection"`
	State      string `json:"state" enum:"pending,running,finished,failed,canceled,removed" doc:"removed means unfinished and no longer deployed"`
	Processed  uint64 `json:"processed" doc:"number of entities that the handler has received"`
	Changed    uint64 `json:"changed" doc:"number of entities for which the handler has written"`
	Total      uint64 `json:"total" doc:"estimate of the final value of processed"`
	Started    int64  `json:"started,omitempty" doc:"Unix milliseconds"`
	Finished   int64  `json:"finished,omitempty" doc:"Unix milliseconds"`
	Error      string `json:"error,omitempty"`
	Entity     string `json:"entity,omitempty" doc:"UUID of the entity at which the migration failed"`
}

// stateOf returns the state of a migration of the given deployment.
func stateOf(p *history.Progress, deployment uint64) string {
	switch {
	case p.Finished != 0:
		return stateFinished
	case p.Canceled:
		return stateCanceled
	case p.CursorLost, p.Failure.Deployment != 0 && p.Failure.Deployment == deployment:
		return stateFailed
	case p.Started != 0:
		return stateRunning
	}
	return statePending
}

func isStopped(state string) bool { return state == stateFailed || state == stateCanceled }

func isMigration(f *entity.Function) bool { return f != nil && f.Kind == entity.FunctionMigration }

// readProgress returns the record of a migration, which need not exist yet.
func readProgress(v *storage.View, app entity.AppID, f *entity.Function) (history.Record, error) {
	r, err := history.Records.Read(v, app, f.Name)
	if p := &r.Value; p.Collection != f.Collection && p.Finished == 0 {
		*p = history.Progress{Collection: f.Collection}
	}
	return r, err
}

// unfinishedMigrations returns the records of a manifest's unfinished migrations in the order in
// which they run. That is the order of their declarations, except that a new migration does not
// overtake one that has already changed entities.
func unfinishedMigrations(v *storage.View, app entity.AppID, m *entity.Manifest) ([]history.Record, error) {
	var started, waiting []history.Record
	for i := range m.Functions {
		if !isMigration(&m.Functions[i]) {
			continue
		}
		switch r, err := readProgress(v, app, &m.Functions[i]); {
		case err != nil:
			return nil, err
		case !r.Value.HasEffect():
			waiting = append(waiting, r)
		case r.Value.Finished == 0:
			started = append(started, r)
		}
	}
	return append(started, waiting...), nil
}

// describeMigrations converts records to their JSON form.
func describeMigrations(v *storage.View, d *deployed, list []history.Record) ([]Migration, error) {
	described := make([]Migration, len(list))
	for i := range list {
		p, m := &list[i].Value, &described[i]
		*m = Migration{
			Name: list[i].Key, Collection: p.Collection, State: stateOf(p, d.number),
			Processed: p.Processed, Changed: p.Changed, Total: p.Processed, Started: p.Started, Finished: p.Finished,
		}
		switch {
		case m.State == stateFinished:
			continue
		case !isMigration(d.manifest.Function(m.Name)):
			m.State = stateRemoved
		case p.CursorLost:
			m.Error = cursorLost
		case m.State == stateFailed:
			m.Error, m.Entity = p.Failure.Error, p.Failure.Entity
		}
		c, _, err := storage.ReadCollection(v, d.app, p.Collection)
		if err != nil {
			return nil, err
		}
		m.Total = max(m.Total, c.Count)
	}
	return described, nil
}

func (s *Service) listMigrations(c *route.Call) (*wire.Response, error) {
	var list []Migration
	err := c.Read(c.App.Number, func(v *storage.View) error {
		d, err := s.programs.get(v, &c.App.Application)
		if err != nil {
			return err
		}
		unfinished, err := unfinishedMigrations(v, d.app, &d.manifest)
		if err != nil {
			return err
		}
		past, err := history.All(v, d.app)
		if err != nil {
			return err
		}
		past = slices.DeleteFunc(past, func(r history.Record) bool { return r.Value.Finished == 0 && isMigration(d.manifest.Function(r.Key)) })
		position := func(name string) int {
			return slices.IndexFunc(d.manifest.Functions, func(f entity.Function) bool { return f.Name == name })
		}
		slices.SortStableFunc(past, func(a, b history.Record) int {
			return cmp.Or(cmp.Compare(a.Value.Finished, b.Value.Finished), cmp.Compare(a.Value.Started, b.Value.Started), position(a.Key)-position(b.Key))
		})
		list, err = describeMigrations(v, d, append(past, unfinished...))
		return err
	})
	if err != nil {
		return nil, err
	}
	return escapedResponse(c.Req, "get migrations", list, len(list)*entity.MaxCallError)
}

func retryMigration(p *history.Progress) error {
	if p.CursorLost {
		return fault.New(fault.Conflict, cursorLost)
	}
	p.Canceled, p.Failure = false, history.Failure{}
	return nil
}

func cancelMigration(p *history.Progress) error {
	if p.Finished != 0 {
		return fault.New(fault.Conflict, "cannot cancel a migration that has finished")
	}
	p.Canceled = true
	return nil
}

func rerunMigration(p *history.Progress) error {
	*p = history.Progress{Collection: p.Collection}
	return nil
}

// changeMigration returns a handler that edits the progress of a deployed migration. It commits an
// empty step, which invalidates the step in flight and queues the next one.
func (s *Service) changeMigration(action string, edit func(*history.Progress) error) func(*route.Call) (*wire.Response, error) {
	return func(c *route.Call) (*wire.Response, error) {
		var commit command.Commit
		plan := func(v *storage.View) error {
			d, err := s.programs.get(v, &c.App.Application)
			if err != nil {
				return err
			}
			f := d.manifest.Function(c.Segment("migration"))
			if !isMigration(f) {
				return fault.New(fault.EntityNotFound, "the deployment has no migration named %.128q", c.Segment("migration"))
			}
			record, err := readProgress(v, d.app, f)
			if err := cmp.Or(err, edit(&record.Value)); err != nil {
				return err
			}
			change, err := record.Put()
			commit = command.Commit{Deployment: d.number, Progress: &change}
			return err
		}
		for range maxConflicts {
			if err := records.Latest(c.Req.Context(), s.parts.Cluster).Read(c.App.Number, plan); err != nil {
				return nil, err
			}
			if out, err := c.ProposeIn(c.App.Number, 0, commit); out.Conflict == nil {
				return wire.Management(action + " migration"), err
			}
		}
		return nil, fault.New(fault.TooManyRequests, "the migration kept changing; retry")
	}
}

// checkMigrations rejects a new manifest that would probably apply a migration twice.
func (s *Service) checkMigrations(ctx context.Context, app entity.AppID, next *entity.Manifest) error {
	if !next.HasMigrations() {
		return nil
	}
	return cluster.Read(ctx, s.parts.Cluster, app, func(v *storage.View) error {
		current, _, err := tables.Manifest.In(app).Get(v)
		if err != nil {
			return err
		}
		all, err := history.All(v, app)
		if err != nil {
			return err
		}
		known, removed := map[string]bool{}, map[string]string{} // removed is keyed by collection
		for i := range all {
			name, p := all[i].Key, &all[i].Value
			known[name] = true
			switch f := next.Function(name); {
			case !p.HasEffect():
			case isMigration(f) && f.Collection != p.Collection:
				return invalid("migration %s has already run on collection %s; a migration of %s needs another name", name, p.Collection, f.Collection)
			case !isMigration(f) && isMigration(current.Function(name)):
				removed[p.Collection] = name
			}
		}
		for i := range next.Functions {
			f := &next.Functions[i]
			if !isMigration(f) || known[f.Name] {
				continue
			}
			if old := removed[f.Collection]; old != "" && !isMigration(current.Function(f.Name)) {
				return invalid("migration %s replaces %s, and a renamed migration would run again; keep the old name, or deploy the removal and the addition separately", f.Name, old)
			}
			if known[f.Name] = true; len(known) > history.MaxRecords {
				return invalid("an application can have at most %d migrations, including removed ones", history.MaxRecords)
			}
		}
		return nil
	})
}
