package collections

import (
	"context"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// groupFinder returns a function that resolves the group names used in a collection's new rules.
// The UUID of a deleted group still resolves if the current rules refer to that group, so that a
// client can read the rules and submit them unchanged.
func groupFinder(c *entities.Call, v *storage.View) (schema.GroupFinder, error) {
	app := c.Req.App.Number
	groups, hasGroups, err := storage.ReadCollectionID(v, app, schema.Group.Type().Collection)
	if err != nil {
		return nil, err
	}
	referenced, err := referencedGroups(c, v)
	v = v.Transient()
	return func(name string) (entity.ID, error) {
		id, isID := entity.ParseID(name)
		if isID && slices.Contains(referenced, id) {
			return id, nil
		}
		if hasGroups {
			var e entity.Entity
			var found bool
			var err error
			if isID {
				e, found, err = storage.ReadEntityByID(v, app, groups, id)
			} else {
				e, found, err = storage.ReadEntityByAlias(v, app, groups, "path", document.CleanPath(name))
			}
			if err != nil {
				return e.ID, err
			}
			if found {
				return e.ID, nil
			}
		}
		return entity.ID{}, fault.New(fault.IllegalArgument, "group %.100q does not exist", name)
	}, err
}

// referencedGroups returns the IDs of the groups that the collection's current rules refer to.
func referencedGroups(c *entities.Call, v *storage.View) (ids []entity.ID, err error) {
	col, ok, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
	if err != nil || !ok {
		return nil, err
	}
	s, err := storage.ReadSettings(v, c.Req.App.Number, col)
	if err != nil {
		return nil, err
	}
	for i := range s.Rules {
		if s.Rules[i].Tree == "" {
			continue
		}
		r, err := rule.Decode(s.Rules[i].Tree)
		if err != nil {
			return nil, err
		}
		ids = append(ids, r.Groups()...)
	}
	return ids, nil
}

// formatRules returns the source text of the rules in s, keyed by rule name. Groups are identified
// by their current paths.
func formatRules(c *entities.Call, v *storage.View, s *entity.Settings) (map[string]string, error) {
	formatted := make(map[string]string)
	for i := range s.Rules {
		if s.Rules[i].Tree == "" {
			continue
		}
		text, err := rule.Display(s.Rules[i].Text, groupPaths(c, v))
		if err != nil {
			return nil, err
		}
		formatted[entity.RuleNames[i]] = text
	}
	return formatted, nil
}

// groupPaths returns a function that looks up a group's path by ID. The function returns false if
// the group has been deleted.
func groupPaths(c *entities.Call, v *storage.View) func(entity.ID) (string, bool, error) {
	return func(id entity.ID) (string, bool, error) {
		groups, hasGroups, err := storage.ReadCollectionID(v, c.Req.App.Number, schema.Group.Type().Collection)
		if err != nil {
			return "", false, err
		}
		if !hasGroups {
			return "", false, nil
		}
		e, found, err := storage.ReadEntityByID(v.Transient(), c.Req.App.Number, groups, id)
		path, named := jsontext.FindText(e.JSON, "path")
		return path, found && named, err
	}
}

// maxUnstampedScan is the maximum number of entities that countUnstamped scans.
const maxUnstampedScan = 100_000

// countUnstamped returns, for each property that the server assigns under the collection's "stamp"
// setting, the number of stored entities that lack it. Such entities were created by an
// administrator or before the setting existed, and any rule that tests the property hides them.
// Only the newest maxUnstampedScan entities are scanned.
func countUnstamped(c *entities.Call, v *storage.View, stamp string) (missing map[string]int, err error) {
	col, ok, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
	if err != nil || !ok {
		return nil, err
	}
	var names []string
	for m := range jsontext.Members([]byte(stamp)) {
		names = append(names, m.Name())
	}
	it, err := storage.ScanEntities(v.Streaming(), c.Req.App.Number, col, 0, 0)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	missing = make(map[string]int)
	for n, more := 0, it.First(); more && n < maxUnstampedScan; n, more = n+1, it.Next() {
		if n%1024 == 0 && c.Req.Context().Err() != nil {
			return nil, context.Cause(c.Req.Context())
		}
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if _, exists := jsontext.Find(e.JSON, name); !exists {
				missing[name]++
			}
		}
	}
	return missing, it.Err()
}
