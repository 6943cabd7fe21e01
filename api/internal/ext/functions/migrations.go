package functions

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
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
)

const halfDone = "was left half done by Trellis 0.3 or by an import; remove it, and then deploy a migration under a new name that accepts both forms"

// Migration is the JSON form of a migration's progress.
type Migration struct {
	Name       string `json:"name"`
	Collection string `json:"collection"`
	State      string `json:"state" enum:"pending,running,finished,failed" doc:"pending means that the next deployment of the functions runs it; failed means that an earlier release left it half done"`
	Processed  uint64 `json:"processed,omitempty" doc:"number of entities in the collection when the migration finished"`
	Changed    uint64 `json:"changed,omitempty" doc:"number of entities that the migrations of the deployment changed"`
	Started    int64  `json:"started,omitempty" doc:"Unix milliseconds"`
	Finished   int64  `json:"finished,omitempty" doc:"Unix milliseconds"`
	Error      string `json:"error,omitempty"`
}

func isMigration(f *entity.Function) bool { return f != nil && f.Kind == entity.FunctionMigration }

// pendingMigrations returns the migrations of a new manifest that have not run yet. It rejects a
// manifest that would probably apply a migration twice.
func pendingMigrations(v *storage.View, app entity.AppID, current, next *entity.Manifest) (pending []entity.Function, err error) {
	if !next.HasMigrations() {
		return nil, nil
	}
	all, err := history.All(v, app)
	if err != nil {
		return nil, err
	}
	done, removed := map[string]bool{}, map[string]string{} // removed is keyed by collection
	for i := range all {
		name, p := all[i].Key, &all[i].Value
		done[name] = p.HasEffect()
		if !p.HasEffect() {
			continue
		}
		f := next.Function(name)
		if !isMigration(f) {
			if isMigration(current.Function(name)) {
				removed[p.Collection] = name
			}
			continue
		}
		if f.Collection != p.Collection {
			return nil, invalid("migration %s has already run on collection %s; a migration of %s needs another name", name, p.Collection, f.Collection)
		}
		if p.Finished == 0 {
			return nil, invalid("migration %s %s", name, halfDone)
		}
	}
	for _, f := range next.Functions {
		if !isMigration(&f) || done[f.Name] {
			continue
		}
		if old := removed[f.Collection]; old != "" && !isMigration(current.Function(f.Name)) {
			return nil, invalid("migration %s replaces %s, and a renamed migration would run again; keep the old name, or deploy the removal and the addition separately", f.Name, old)
		}
		done[f.Name], pending = true, append(pending, f)
	}
	if len(done) > history.MaxRecords {
		return nil, invalid("an application can have at most %d migrations, including removed ones", history.MaxRecords)
	}
	return pending, nil
}

// submitted returns the bundle of a deployment and the migrations that it runs. The bundle is nil
// if the deployment keeps the functions.
func submitted(op *command.SubmitDeployment) (bundle *command.Deploy, migrations []entity.Function) {
	for _, part := range op.Ops {
		switch part := part.(type) {
		case command.Deploy:
			bundle = &part
		case command.ChangeRecords: // It follows the bundle.
			for _, change := range part.Changes {
				if !change.CheckOnly { // The other changes are [CallGuards].
					migrations = append(migrations, *bundle.Manifest.Function(history.NameOf(&change)))
				}
			}
		}
	}
	return bundle, migrations
}

// buildingMigrations returns the migrations of the pending deployment.
func buildingMigrations(v *storage.View, app entity.AppID) (list []Migration, err error) {
	build, pending, err := tables.Build.In(app).Get(v)
	if !pending || build.Activated || build.DryRun {
		return nil, err
	}
	op, err := ReadSubmission(v, app)
	if err != nil {
		return nil, err
	}
	_, migrations := submitted(&op)
	for i := range migrations {
		list = append(list, Migration{Name: migrations[i].Name, Collection: migrations[i].Collection, State: stateRunning, Started: build.Created})
	}
	return list, nil
}

// ReadSubmission returns the command of an application's pending deployment, which must exist.
func ReadSubmission(v *storage.View, app entity.AppID) (command.SubmitDeployment, error) {
	stored, _, err := tables.BuildCommand.In(app).Get(v.Transient())
	if err != nil {
		return command.SubmitDeployment{}, err
	}
	return command.DecodeSubmission(stored)
}

// listMigrations lists the migrations that have had an effect, and then those that will run.
func (s *Service) listMigrations(c *route.Call) (*wire.Response, error) {
	list := []Migration{}
	err := c.Read(c.App.Number, func(v *storage.View) error {
		manifest, err := s.programs.manifest(v, &c.App.Application)
		if err != nil {
			return err
		}
		past, err := history.All(v, c.App.Number)
		if err != nil {
			return err
		}
		for i := range past {
			p := &past[i].Value
			m := Migration{Name: past[i].Key, Collection: p.Collection, State: stateFinished, Processed: p.Processed, Changed: p.Changed, Started: p.Started, Finished: p.Finished}
			if p.Finished == 0 {
				m.State = stateFailed
				m.Error = "the migration " + halfDone
			}
			if p.HasEffect() {
				list = append(list, m)
			}
		}
		position := func(name string) int {
			return slices.IndexFunc(manifest.Functions, func(f entity.Function) bool { return f.Name == name })
		}
		slices.SortStableFunc(list, func(a, b Migration) int {
			return cmp.Or(cmp.Compare(a.Finished, b.Finished), position(a.Name)-position(b.Name))
		})
		building, err := buildingMigrations(v, c.App.Number)
		list = append(list, building...)
		for i := range manifest.Functions {
			f := &manifest.Functions[i]
			if isMigration(f) && !slices.ContainsFunc(list, func(m Migration) bool { return m.Name == f.Name }) {
				list = append(list, Migration{Name: f.Name, Collection: f.Collection, State: statePending})
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return EscapedResponse(c.Req, "get migrations", list, len(list)*entity.MaxCallError)
}
