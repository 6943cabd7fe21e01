package appconfig

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// ${now} never matches a time with an offset. A collection rejects such times once its rules
// compare them, and this file rejects a new rule for the times that are already stored.

// maxTimeScanBytes limits the total size of the entities that one change searches for offsets.
const maxTimeScanBytes = 16 << 20

// CheckRuleTimes returns an IllegalArgument error if updates make a rule compare ${now} with a path
// at which a stored entity may have a time with an offset.
func (s *Service) CheckRuleTimes(req *wire.Request, app entity.AppID, updates []command.CollectionChange) error {
	return cluster.Read(req.Context(), s.Cluster, app, func(v *storage.View) error {
		c := &ruleTimeCheck{view: v.Streaming(), app: app, changed: map[string]*entity.Settings{}, schemas: model.SchemaCache{}}
		return req.Compute(0, func() error { return c.run(req, updates) })
	})
}

// ruleTimeCheck implements [Service.CheckRuleTimes] for one view.
type ruleTimeCheck struct {
	view    *storage.View
	app     entity.AppID
	changed map[string]*entity.Settings // settings after the updates, by collection
	schemas model.SchemaCache
	scanned int // bytes read so far
}

func (c *ruleTimeCheck) run(req *wire.Request, updates []command.CollectionChange) error {
	compared := map[string][]model.TimedPath{} // paths that the stored rules of each collection compare
	for i := range updates {
		name := updates[i].Settings.Collection
		stored, _, err := storage.SettingsByName(c.view, c.app, name)
		if err != nil {
			return err
		}
		next := schema.Changed(stored, &updates[i])
		next.Times = nextTimes(&stored, &updates[i])
		c.changed[name] = &next
		compared[name] = model.TimedPaths(name, &stored, nil)
	}
	for i := range updates {
		name := updates[i].Settings.Collection
		for _, p := range model.TimedPaths(name, c.changed[name], c.settings) {
			if slices.Contains(compared[name], p) {
				continue
			}
			if err := c.check(name, p); err != nil {
				return err
			}
		}
		if err := req.Yield(); err != nil {
			return err
		}
	}
	return nil
}

// settings implements [model.SettingsLookup] for the state after the updates.
func (c *ruleTimeCheck) settings(collection string) (*entity.Settings, error) {
	if s := c.changed[collection]; s != nil {
		return s, nil
	}
	return rule.ViewSource(c.view, c.app).Settings(collection)
}

// check checks a path that a rule of the named collection starts to compare.
func (c *ruleTimeCheck) check(collection string, p model.TimedPath) error {
	col, _, err := storage.ReadCollection(c.view, c.app, p.Collection)
	if err != nil {
		return err
	}
	if col.Count == 0 {
		return nil
	}
	s, err := c.settings(p.Collection)
	if err != nil {
		return err
	}
	if model.HasTime(s.Times, p.Path) || !c.schemas.MayHoldTimes(s, p.Path) {
		return nil
	}
	problem := "does not convert its times yet"
	if p.Collection == collection {
		problem, err = c.findOffset(col.ID, p.Path)
		if err != nil {
			return err
		}
	}
	if problem == "" {
		return nil
	}
	return invalid(`a rule of collection %s compares %.100s with ${now}, which never matches a time with an offset, and collection %s %s; `+
		`declare the property with "format": "date-time", or with "type": "integer" for milliseconds, and deploy`, collection, p.Path, p.Collection, problem)
}

// findOffset searches a collection for a time with an offset. It returns "" if there is none, and
// otherwise a predicate for the error message.
func (c *ruleTimeCheck) findOffset(collection entity.CollectionID, path string) (problem string, err error) {
	it, err := storage.ScanEntities(c.view, c.app, collection, 0, 0)
	if err != nil {
		return "", err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	for more := it.First(); more; more = it.Next() {
		value := it.Value()
		if err := it.Err(); err != nil {
			return "", err
		}
		c.scanned += len(value)
		if c.scanned > maxTimeScanBytes {
			return "is too large to search for such times", nil
		}
		e, err := entity.DecodeRecord(value)
		if err != nil {
			return "", err
		}
		found, err := model.HasOffset(nil, e.JSON, path)
		if err != nil {
			return "", err
		}
		if found {
			return "has one in entity " + e.ID.String(), nil
		}
	}
	return "", it.Err()
}
