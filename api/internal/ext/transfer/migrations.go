package transfer

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// This file ensures that all entities of a collection have passed through the same migrations.

// lastMigration returns the result of [history.Latest] for the start of an import or export.
func (h *Handlers) lastMigration(ctx context.Context, app entity.AppID) (latest int64, err error) {
	err = h.read(ctx, app, func(v *storage.View) (err error) {
		latest, err = history.Latest(v, app)
		return err
	})
	return latest, err
}

// checkNotMigrated is like [history.CheckNoneSince], but latest is nil for a job of release 0.3.
func checkNotMigrated(v *storage.View, app entity.AppID, collection string, latest *int64) error {
	if latest == nil {
		return nil
	}
	return history.CheckNoneSince(v, app, collection, *latest)
}

// checkNotMigrating returns a PreconditionFailed error if a deployment is migrating a collection.
// An import must stop before the activation, because a write that waits for it would be applied
// after it.
func checkNotMigrating(v *storage.View, app entity.AppID, collection string) error {
	build, _, err := tables.Build.In(app).Get(v)
	migrates := func(c entity.Copy) bool { return c.Migrates && c.Collection == collection }
	if !build.DryRun && slices.ContainsFunc(build.Copies, migrates) {
		return fault.New(fault.PreconditionFailed, "cannot import into collection %s while deployment %d is migrating it", collection, build.ID)
	}
	return err
}

// preamble describes the lines that precede the data of an export.
type preamble struct {
	header         *transfer.Header     // nil for foreign data
	migrations     []transfer.Migration // nil if the export does not list them
	hasApplication bool
	hasRules       bool // whether one of the collections has rules
	collections    []string
	undeclared     entity.Renames // renames that would change the meaning of one of the collections
}

// readPreamble reads the start of a request body. It stops at an invalid line, which the planner
// reports.
func readPreamble(body []byte) (p preamble) {
	for r := transfer.NewExcerptReader(bytes.NewReader(body)); ; {
		line, err := r.Next()
		switch {
		case err != nil:
			return p
		case line.Kind == transfer.KindBlank:
		case line.Kind == transfer.KindHeader && p.header == nil:
			p.header = line.Header
			p.migrations = line.Header.Migrations
		case line.Kind == transfer.KindApplication:
			p.hasApplication = true
			if p.migrations == nil { // Release 0.3 lists them here, and only if there are any.
				p.migrations = line.Application.Migrations
			}
		case line.Kind == transfer.KindCollection:
			if s := line.Collection.Settings; s != nil && s.Rules != nil {
				p.hasRules = true
			}
			if typ, err := supportedType(line.Collection.Name, 0); err == nil {
				p.collections = append(p.collections, typ.Collection)
				model := cmp.Or(line.Collection.Settings, &transfer.Settings{}).Model
				p.undeclared |= entity.RenameOf(typ.Collection) &^ schema.DeclaredRename(typ.Collection, model)
			}
		default:
			return p
		}
	}
}

// compareMigrations prepares im.options.adoptMigrations for the empty collections that a request
// restores. It rejects the request if the migrations of another of its collections differ from the
// exported ones.
func (im *lineImport) compareMigrations(start preamble) error {
	if start.migrations == nil {
		return im.warnOfUnlistedMigrations(&start)
	}
	o := im.options
	o.export = start.header
	if start.header == nil || start.header.Migrations == nil {
		// The next request will not repeat the list, so it cannot check its collections.
		for _, m := range start.migrations {
			start.collections = append(start.collections, m.Collection)
		}
	}
	var comparison *history.Comparison
	err := im.options.target.read(func(v *storage.View) (err error) {
		comparison, err = history.Compare(v, im.app.Number, start.migrations)
		return err
	})
	if err != nil {
		return err
	}
	var changes []command.RecordChange
	var adopting, warnings []string
	for _, collection := range slices.Compact(slices.Sorted(slices.Values(start.collections))) {
		difference := comparison.Check(collection)
		if difference == nil {
			continue
		}
		state, err := o.target.stateOf(collection)
		if err != nil {
			return err
		}
		if state.hasEntities || o.keepsCollection(&state) {
			return difference
		}
		more, notes, err := comparison.Adopt(collection)
		if err != nil {
			return err
		}
		adopting = append(adopting, collection)
		changes, warnings = append(changes, more...), append(warnings, notes...)
	}
	im.options.adoptMigrations = sync.OnceValue(func() error {
		// A client may have stored an entity before the import locked the collection.
		for _, collection := range adopting {
			state, err := o.target.stateOf(collection)
			if err != nil {
				return err
			}
			if state.hasEntities {
				return comparison.Check(collection)
			}
		}
		for chunk := range slices.Chunk(changes, command.MaxRecordChanges) {
			if _, err := im.handlers.do(im.req.Context(), im.app.Number, records.Change(chunk...)); err != nil {
				return err
			}
		}
		im.sum.Add(&transfer.Result{Warnings: warnings}, maxErrors)
		return nil
	})
	return nil
}

// warnOfUnlistedMigrations adds a warning for each migrated collection of an export that does not
// list its migrations.
func (im *lineImport) warnOfUnlistedMigrations(start *preamble) error {
	if start.header == nil || len(start.collections) == 0 {
		return nil
	}
	return im.options.target.read(func(v *storage.View) error {
		all, err := history.Export(v, im.app.Number, "")
		for _, m := range all {
			if slices.Contains(start.collections, m.Collection) {
				warning := fmt.Sprintf("the export does not list its migrations; check that its entities of collection %s have passed through migration %s", m.Collection, m.Name)
				im.sum.Add(&transfer.Result{Warnings: []string{warning}}, maxErrors)
			}
		}
		return err
	})
}

// checkMigrations returns a PreconditionFailed error if the imported entities of a collection may
// have another form than the stored ones.
func (o *options) checkMigrations(v *storage.View, collection string) error {
	app := o.target.app.Number
	if err := checkNotMigrated(v, app, collection, o.lastMigration); err != nil {
		return err
	}
	if err := checkNotMigrating(v, app, collection); err != nil {
		return err
	}
	if o.export == nil || o.export.Migrations == nil {
		return nil
	}
	comparison, err := history.Compare(v, app, o.export.Migrations)
	if err != nil {
		return err
	}
	return comparison.Check(collection)
}
