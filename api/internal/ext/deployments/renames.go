package deployments

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkRenames rejects a declarative rename that moves a property away from its guard. It examines
// only the paths of the active guards, because a new application also runs renames whose old names
// have since been reused. It also sets p.declared.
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
		err = p.req.Compute(p.manifestBytes, func() error {
			reason = gs.checkChain(chain)
			return nil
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

// checkChain returns the reason why a rename of the chain weakens a guard, or "".
func (gs *guards) checkChain(chain *functions.DeclaredChain) string {
	finalNames := map[string]string{}
	for _, g := range gs.list {
		for _, path := range g.active {
			name := topLevelName(path)
			if _, known := finalNames[name]; !known {
				finalNames[name] = chain.FinalName(name)
			}
			if finalNames[name] == "" || finalNames[name] == name {
				continue
			}
			if reason := g.checkMove(path, finalNames[name]+path[len(name):]); reason != "" {
				return reason
			}
		}
	}
	return ""
}

// checkMove returns the reason why moving a value from an active path of g weakens g, or "".
func (g *guard) checkMove(from, to string) string {
	isDropped := !slices.Contains(g.next, from)
	// The paths of a rule are not interchangeable, unless its text changes.
	isGuarded := g.next.contains(to) && (!g.isRule || g.isEdited)
	switch {
	case isGuarded:
		return ""
	case g.hides: // Removing the old name must not expose a hidden value.
		return fmt.Sprintf("the migrations expose property %.50s as %.50s; add the new name to %s, or stop hiding the old one in an earlier deployment", from, to, g.name)
	case !isDropped:
		return fmt.Sprintf("the migrations move property %.50s to %.50s, but %s has the old name; change it in the same deployment, or copy the value in an earlier one", from, to, g.name)
	case g.isRule && len(g.added()) > 0 && !g.added().contains(to):
		return fmt.Sprintf("the migrations move property %.50s to %.50s, but %s reads %.50s instead; correct that name, or change the rule in an earlier deployment", from, to, g.name, g.added()[0])
	}
	return ""
}
