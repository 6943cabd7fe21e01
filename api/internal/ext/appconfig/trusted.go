package appconfig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// The server does not record who has written a value. A change therefore needs confirmation if it
// protects a property of users, or lets ${user.PROPERTY} trust it, while accounts have a value.

// maxUserBytes limits the total size of the accounts that are searched for such values.
const maxUserBytes = 4 << 20

// trustChange is a property of users that becomes protected or trusted.
type trustChange struct {
	path   string // path of the setting that has this effect
	effect string // "protected" or "trusted by a rule"
}

// MarkTrustedValues returns changes with a destructive change for each property of users that the
// updates protect or trust for the first time, unless no account has a value.
func (s *Service) MarkTrustedValues(req *wire.Request, app entity.AppID, updates []command.CollectionChange, changes []Change) ([]Change, error) {
	err := cluster.Read(req.Context(), s.Cluster, app, func(v *storage.View) error {
		found, err := findTrustChanges(v.Transient(), app, updates)
		if err != nil {
			return err
		}
		if len(found) == 0 {
			return nil
		}
		stored, complete, err := findUserValues(req, v, app, found)
		if err != nil {
			return err
		}
		for _, property := range slices.Sorted(maps.Keys(found)) {
			evidence := "accounts have values"
			if !stored[property] && complete {
				continue
			}
			if !stored[property] {
				evidence = "accounts, which are too many to check, may have values"
			}
			reason := fmt.Sprintf("property %.100s of users becomes %s, but %s that their users may have chosen; review those values, or use a new property",
				property, found[property].effect, evidence)
			changes = markDestructive(changes, found[property].path, reason)
		}
		return nil
	})
	return changes, err
}

// markDestructive marks the change that contains a path, which it adds if necessary. A change keeps
// a limited number of reasons.
func markDestructive(changes []Change, path, reason string) []Change {
	const maxReasonBytes = 2000
	at := slices.IndexFunc(changes, func(c Change) bool { return c.Path == path || strings.HasPrefix(path, c.Path+".") })
	if at < 0 {
		return append(changes, Change{Path: path, Destructive: true, Reason: reason})
	}
	c := &changes[at]
	c.Destructive = true
	if c.Reason == "" {
		c.Reason = reason
	} else if len(c.Reason) < maxReasonBytes {
		c.Reason += "; " + reason
	}
	return changes
}

// findTrustChanges returns the properties that updates protect or trust for the first time, by
// their case-folded names.
func findTrustChanges(v *storage.View, app entity.AppID, updates []command.CollectionChange) (map[string]trustChange, error) {
	users, _, err := storage.SettingsByName(v, app, usersCollection)
	if err != nil {
		return nil, err
	}
	found := map[string]trustChange{}
	for i := range updates {
		op := &updates[i].Settings
		if op.Rules == nil {
			continue
		}
		for _, p := range model.CallerPaths(op.Collection, &entity.Settings{Rules: *op.Rules}) {
			found[p.Path] = trustChange{"collections." + op.Collection + ".rules." + entity.RuleNames[p.Rule], "trusted by a rule"}
		}
	}
	if err := removeTrusted(v, app, &users, found); err != nil {
		return nil, err
	}
	at := slices.IndexFunc(updates, func(c command.CollectionChange) bool { return c.Settings.Collection == usersCollection })
	if at < 0 {
		return found, nil
	}
	next := schema.Changed(users, &updates[at]).Model
	if model.ValidateLimits(usersCollection, &next) != nil {
		return found, nil //nolint:nilerr // The state machine rejects the update.
	}
	for _, name := range slices.Concat(next.ReadOnly, next.Hidden) {
		name = casefold.String(name)
		if model.IsTrusted(&users.Model, name) || !model.IsTrusted(&next, name) {
			continue
		}
		setting := "readOnly"
		if casefold.Contains(next.Hidden, name) {
			setting = "hidden"
		}
		found[name] = trustChange{"collections." + usersCollection + "." + setting, "protected"}
	}
	return found, nil
}

// removeTrusted removes the properties that the stored rules already trust from found.
func removeTrusted(v *storage.View, app entity.AppID, users *entity.Settings, found map[string]trustChange) error {
	for _, d := range users.Dependents {
		if len(found) == 0 {
			break
		}
		s, err := rule.ViewSource(v, app).Settings(d.Collection)
		if err != nil {
			return err
		}
		if s == nil {
			continue
		}
		for _, p := range model.CallerPaths(d.Collection, s) {
			if model.IsTrusted(&users.Model, p.Path) {
				delete(found, p.Path)
			}
		}
	}
	return nil
}

// findUserValues returns the wanted properties that an account has. complete is false if it has not
// read all accounts.
func findUserValues(req *wire.Request, v *storage.View, app entity.AppID, wanted map[string]trustChange) (stored map[string]bool, complete bool, err error) {
	users, exists, err := storage.ReadCollectionID(v, app, usersCollection)
	if err != nil {
		return nil, false, err
	}
	if !exists {
		return nil, true, nil
	}
	it, err := storage.ScanEntities(v.Streaming(), app, users, 0, 0)
	if err != nil {
		return nil, false, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	stored = map[string]bool{}
	size := 0
	err = req.Compute(maxUserBytes, func() error {
		for more := it.First(); more; more = it.Next() {
			size += len(it.Value())
			if size > maxUserBytes || it.Err() != nil {
				break
			}
			user, err := entity.DecodeRecord(it.Value())
			if err != nil {
				return err
			}
			for m := range jsontext.Members(user.JSON) {
				if _, ok := wanted[m.Folded()]; ok && !jsontext.IsEmpty(m.Value) {
					stored[m.Folded()] = true
				}
			}
		}
		return it.Err()
	})
	return stored, size <= maxUserBytes, err
}
