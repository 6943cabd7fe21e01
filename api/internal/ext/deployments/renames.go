package deployments

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkRenames rejects a declarative rename that moves a property away from its guard. Unlike the
// build, it does not depend on an entity that has the property. It examines only the paths of the
// active guards, because a new application also runs renames whose old names have since been
// reused. It also sets p.declared.
func (p *plan) checkRenames(c *route.Call, migrations []entity.Function) error {
	p.declared = map[string]appconfig.DeclaredMigrations{}
	for _, collection := range slices.Compact(slices.Sorted(slices.Values(p.op.Migrated))) {
		chain, err := functions.NewDeclaredChain(migrations, collection)
		if err != nil {
			return err
		}
		if chain.IsComplete() {
			p.declared[collection] = chain
		}
		var gs *guards
		err = c.Read(p.app, func(v *storage.View) (err error) {
			gs, err = p.readPlannedGuards(v.Transient(), collection)
			return err
		})
		if err != nil {
			return err
		}
		var reason string
		err = p.req.Compute(p.manifestBytes, func() (err error) {
			reason, err = gs.checkChain(chain)
			return err
		})
		if err != nil {
			return err
		}
		if reason != "" {
			return fault.New(fault.Conflict, "cannot migrate collection %s: %s", collection, reason)
		}
	}
	return nil
}

// readPlannedGuards is like [readGuards], but derives the new settings from the plan, because the
// state machine has not resolved them yet.
func (p *plan) readPlannedGuards(v *storage.View, collection string) (*guards, error) {
	active, _, err := storage.SettingsByName(v, p.app, collection)
	if err != nil {
		return nil, err
	}
	pending := pendingRulesOf(&p.op)
	if p.config == nil || p.config.Settings[collection] == nil {
		return readGuards(v, p.app, collection, &active, &active, pending)
	}
	lookup := func(name string) (*entity.Settings, error) { return p.config.Settings[name], nil }
	next := *p.config.Settings[collection]
	for _, d := range active.Dependents { // A new dependent has no active guard.
		if outer := p.config.Settings[d.Collection]; outer != nil {
			paths := model.PathsInto(collection, model.RulePaths(d.Collection, outer, lookup))
			next.Dependents = append(next.Dependents, entity.Dependent{Collection: d.Collection, Paths: paths, Listed: true})
		}
	}
	return readGuards(v, p.app, collection, &active, &next, pending)
}

// checkChain is like [comparison.checkDepartures] for each entity that has a value at only one
// guarded path that the chain renames.
func (gs *guards) checkChain(chain *functions.DeclaredChain) (reason string, err error) {
	finalNames := map[string]string{}
	for _, g := range gs.list {
		for _, path := range g.active {
			name := topLevelName(path)
			if _, known := finalNames[name]; !known {
				finalNames[name] = chain.FinalName(name)
			}
			if finalNames[name] == "" || finalNames[name] == name || !slices.Contains(g.formerPaths(), path) {
				continue
			}
			reason, err = g.checkMove(path, finalNames[name]+path[len(name):])
			if err != nil {
				return "", err
			}
			if reason != "" {
				return reason, nil
			}
		}
	}
	return "", nil
}

// checkMove returns the reason why moving a value from one path to another weakens g, or "".
func (g *guard) checkMove(from, to string) (reason string, err error) {
	c := &comparison{before: nestedObject(from, []byte("1")), after: nestedObject(to, []byte("1"))}
	c.beforeLeaves = leafHashes(c.before)
	c.afterLeaves = leafHashes(c.after)
	c.remigrate = func(properties []byte) ([]byte, error) {
		var value []byte
		hasLeaf(properties, func(l *leaf) bool {
			value = l.text
			return true
		})
		if value == nil {
			return []byte("{}"), nil
		}
		return nestedObject(to, value), nil
	}
	return c.checkDeparture(g, from)
}

// nestedObject returns the JSON object that has only the given value at a path.
func nestedObject(path string, value []byte) []byte {
	name := topLevelName(path)
	if name != path {
		value = nestedObject(path[len(name)+1:], value)
	}
	var object jsontext.Builder
	object.Name(name).Raw(value)
	return object.Finish()
}
