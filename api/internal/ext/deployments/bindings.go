package deployments

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxFunctionWarnings limits the warnings about a manifest, which can declare many functions.
const maxFunctionWarnings = 100

func (p *plan) warnAboutFunction(format string, args ...any) {
	if len(p.result.Warnings) < maxFunctionWarnings {
		p.result.Warnings = append(p.result.Warnings, fmt.Sprintf(format, args...))
	}
}

// checkBindings checks the collections and roles that the functions name against the deployment's
// configuration, if it has one.
func (p *plan) checkBindings(manifest *entity.Manifest) error {
	if p.config == nil {
		return nil
	}
	defined := map[string]bool{"admin": true, "default": true, "guest": true}
	for role := range p.config.Roles {
		defined[casefold.String(role)] = true
	}
	for i := range manifest.Functions {
		f := &manifest.Functions[i]
		if op := p.config.Configure; op != nil && f.Kind != entity.FunctionMigration && slices.Contains(op.Drop, f.Collection) {
			return invalid("function %s uses the collection %s, which prune would drop", f.Name, f.Collection)
		}
		for _, role := range f.Roles {
			if !defined[casefold.String(role)] {
				p.warnAboutFunction("function %s allows the role %.100q, which the settings do not define", f.Name, role)
			}
		}
	}
	return nil
}

// checkMigrationOrder warns if a pending migration is declared before a finished one of the same
// collection.
func (p *plan) checkMigrationOrder(manifest *entity.Manifest, pending []entity.Function) {
	lastPending := map[string]string{} // by collection
	for i := range manifest.Functions {
		f := &manifest.Functions[i]
		switch earlier := lastPending[f.Collection]; {
		case f.Kind != entity.FunctionMigration:
		case slices.ContainsFunc(pending, func(m entity.Function) bool { return m.Name == f.Name }):
			lastPending[f.Collection] = f.Name
		case earlier != "":
			p.warnAboutFunction("migration %s is declared before %s, which has already run, so other environments may run them in the opposite order", earlier, f.Name)
			delete(lastPending, f.Collection)
		}
	}
}

// checkMigrated warns about the collections with pending migrations that neither exist nor are
// declared.
func (p *plan) checkMigrated(c *route.Call) error {
	return c.Read(p.app, func(v *storage.View) error {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(p.op.Migrated))) {
			_, exists, err := storage.ReadCollectionID(v, p.app, name)
			if err != nil {
				return err
			}
			isDeclared := p.config != nil && p.config.Settings[name] != nil
			if !exists && !isDeclared {
				p.warnAboutFunction("collection %s does not exist, so its migrations finish without effect; check its name", name)
			}
		}
		return nil
	})
}
