package collections

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file finds the entities that have an array in a unique key or an invalid reference. Only
// restores and release 0.3 have stored such entities, and no index lists them.
//
// Writes and deployments keep valid entities valid, so a record stores how far the entities of a
// collection are known to be valid. A request for the settings scans one window from there. If that
// is valid but not the last, the request starts a task, which advances the record up to the first
// invalid entity. A small collection therefore needs neither a record nor a task.

// Limits of one window.
const (
	windowEntities = 2000
	windowBytes    = 8 << 20
)

const taskCheckConstraints = "check-constraints"

// checked describes the entities of a collection that are known to be valid.
type checked struct {
	Through entity.Seq `json:"through,omitempty"` // last sequence number of the valid entities
	All     bool       `json:"all,omitempty"`
}

// checkedRecords is keyed by the decimal ID of the collection.
var checkedRecords = records.Declare[checked]("checked/", records.Unlimited)

func checkedKey(c entity.CollectionID) string { return strconv.FormatUint(uint64(c), 10) }

// RecheckOps returns the operations that make the server check a collection and those that refer to
// it again. They must be applied after entities were stored unchecked.
func RecheckOps(v *storage.View, app entity.AppID, collection string) (ops []command.Op, err error) {
	s, _, err := storage.SettingsByName(v, app, collection)
	if err != nil {
		return nil, err
	}
	names := []string{collection}
	for _, r := range s.Referrers {
		names = append(names, r.Collection)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		c, _, err := storage.ReadCollectionID(v, app, name)
		if err != nil {
			return nil, err
		}
		r, err := checkedRecords.Read(v, app, checkedKey(c))
		if err != nil {
			return nil, err
		}
		if r.Exists() {
			ops = append(ops, records.Change(r.Remove()))
		}
	}
	return ops, nil
}

// A referenceChecker checks references in a view. It ignores memberOf, which must hold only when a
// client writes the reference.
type referenceChecker struct {
	View *storage.View
	App  entity.AppID

	bytes int // total size of the targets that were read
}

// firstInvalid returns the first reference of a stored entity whose target is missing or does not
// match, or nil if there is none.
func (c *referenceChecker) firstInvalid(references []entity.Reference, object []byte) (*entity.Reference, error) {
	for i := range references {
		r := &references[i]
		names := []string{casefold.String(r.Property)}
		for _, name := range r.Match {
			names = append(names, casefold.String(name))
		}
		values, _ := index.Values(nil, object, names...) // Without a meter, Values cannot fail.
		targets, wellFormed, _ := index.Targets(nil, values[0], r.List)
		if !wellFormed {
			return r, nil
		}
		checked := map[entity.ID]bool{}
		for _, target := range targets {
			if checked[target] {
				continue
			}
			checked[target] = true
			valid, err := c.isValidTarget(r.Collection, target, names[1:], values[1:])
			if err != nil {
				return r, err
			}
			if !valid {
				return r, nil
			}
		}
	}
	return nil, nil
}

// isValidTarget reports whether a collection has an entity with the given ID and property values.
func (c *referenceChecker) isValidTarget(collection string, id entity.ID, names []string, values [][]byte) (bool, error) {
	col, exists, err := storage.ReadCollectionID(c.View, c.App, collection)
	if err != nil || !exists {
		return false, err
	}
	end, found, err := storage.LocateID(c.View, c.App, id)
	switch {
	case err != nil:
		return false, err
	case !found || end.Collection != col:
		// A deleted target is valid until its cascade has finished.
		return tables.Cascades.In(c.App).Of(col).Has(c.View, id)
	case len(names) == 0:
		return true, nil
	}
	target, found, err := storage.ReadEntity(c.View, c.App, col, end.Seq)
	if err != nil || !found {
		return false, err
	}
	c.bytes += len(target.JSON)
	matched, _ := index.Values(nil, target.JSON, names...) // Without a meter, Values cannot fail.
	for i, value := range values {
		same, err := model.Equal(nil, value, matched[i])
		if err != nil {
			return false, err
		}
		if !same || value == nil {
			return false, nil
		}
	}
	return true, nil
}

// window is the result of checking the entities that follow the valid ones.
type window struct {
	record  records.Record[checked] // advanced up to the first invalid entity, but not stored
	invalid []entity.ID             // at most [entity.MaxViolations]
}

// scanWindow checks the next entities of a collection that are not known to be valid, oldest first.
func scanWindow(v *storage.View, app entity.AppID, col entity.CollectionID, s *entity.Settings) (w window, err error) {
	w.record, err = checkedRecords.Read(v, app, checkedKey(col))
	if err != nil {
		return w, err
	}
	if w.record.Value.All {
		return w, nil
	}
	// A reverse scan copies an entity before it is charged, so reserve the maximum size first.
	if err := v.Streaming().Keep(command.MaxEntity); err != nil {
		return w, err
	}
	it, err := storage.ScanEntities(v.Streaming(), app, col, w.record.Value.Through, 0)
	if err != nil {
		return w, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	references := referenceChecker{View: v.Transient(), App: app}
	bytes := 0
	for n, more := 0, it.Last(); more; n, more = n+1, it.Prev() {
		if n == windowEntities || bytes+references.bytes > windowBytes || len(w.invalid) == entity.MaxViolations {
			return w, nil
		}
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			return w, err
		}
		bytes += len(e.JSON) * len(s.Plan.Constraints) // Each constraint scans the entity.
		r, err := references.firstInvalid(s.Model.References, e.JSON)
		switch {
		case err != nil:
			return w, err
		case r != nil || hasInvalidKey(s, e.JSON):
			w.invalid = append(w.invalid, e.ID)
		case len(w.invalid) == 0:
			w.record.Value.Through = e.Seq
		}
	}
	w.record.Value.All = len(w.invalid) == 0
	return w, it.Err()
}

// hasInvalidKey reports whether an entity has an array or an object in a property of a unique key.
func hasInvalidKey(s *entity.Settings, object []byte) bool {
	for i := range s.Plan.Constraints {
		if k := &s.Plan.Constraints[i]; k.Kind == entity.KeyConstraint {
			if _, state, _ := index.KeyOf(nil, k, object); state == index.KeyInvalid { // Without a meter, KeyOf cannot fail.
				return true
			}
		}
	}
	return false
}

// isBeingRestored reports whether a restore has locked a collection, and may store further
// entities.
func isBeingRestored(s *entity.Settings) bool {
	return strings.HasPrefix(s.UpdatedBy, entity.RestoreLockPrefix)
}

// checkOp returns the operation that starts the task for a collection, or nil if the task exists.
func checkOp(v *storage.View, app entity.AppID, collection string) (command.Op, error) {
	id := entity.HashID([]byte(taskCheckConstraints), []byte(strconv.FormatUint(uint64(app), 10)), []byte(collection))
	_, exists, err := tables.Tasks.Get(v, id)
	if err != nil {
		return nil, err
	}
	if exists {
		return nil, nil
	}
	return command.PutTask{Task: command.NewTask{ID: id, Kind: taskCheckConstraints, Priority: entity.Normal, Body: []byte(collection)}}, nil
}

// CheckTask returns the kind of the task that checks the entities of a large collection.
func CheckTask() background.Kind { return background.Kind{Name: taskCheckConstraints, Run: checkStep} }

// checkStep checks one window of the collection that the task's body names.
func checkStep(_ context.Context, task *entity.Task, host background.Host) (background.Step, error) {
	view, err := host.View()
	if err != nil {
		return background.Step{}, err
	}
	step := background.Step{Finish: true, Body: task.Body}
	err = cluster.WithView(view, func(v *storage.View) error {
		name := string(task.Body)
		col, exists, err := storage.ReadCollectionID(v, task.App, name)
		if err != nil || !exists {
			return err
		}
		s, err := storage.ReadSettings(v, task.App, col)
		if err != nil {
			return err
		}
		if isBeingRestored(&s) {
			return nil
		}
		w, err := scanWindow(v, task.App, col, &s)
		if err != nil {
			return err
		}
		change, err := w.record.Put()
		step.Effect = records.Change(change)
		step.Finish = w.record.Value.All || len(w.invalid) > 0
		return err
	})
	return step, err
}
