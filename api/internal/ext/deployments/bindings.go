package deployments

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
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
	for _, role := range p.config.Roles {
		defined[strings.ToLower(role)] = true
	}
	for i := range manifest.Functions {
		f := &manifest.Functions[i]
		if op := p.config.Configure; op != nil && f.Kind != entity.FunctionMigration && slices.Contains(op.Drop, f.Collection) {
			return invalid("function %s uses the collection %s, which prune would drop", f.Name, f.Collection)
		}
		for _, role := range f.Roles {
			if !defined[strings.ToLower(role)] {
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

// checkRules rejects a migration that removes a property that a rule would still read, because the
// rule could then allow what it used to deny.
func (p *plan) checkRules(bundle *functions.Plan) (err error) {
	var paths []model.RulePath
	if p.config != nil {
		paths = p.config.RulePaths
	} else if len(bundle.Migrations) > 0 {
		paths, err = p.service.Config.RulePaths(p.req, p.app)
	}
	for _, read := range paths {
		property, _, _ := strings.Cut(read.Path, ".")
		if name := bundle.Remover(read.Collection, property); name != "" {
			return invalid("migration %s removes property %.100s of collection %s, but the %s rule of collection %s reads it; change the rule in the same deployment",
				name, property, read.Collection, entity.RuleNames[read.Rule], read.RuleCollection)
		}
	}
	return err
}

// checkMigrated calls [checkProtections] for each collection that has pending migrations, and warns
// about those that neither exist nor are declared.
func (p *plan) checkMigrated(c *route.Call, bundle *functions.Plan) error {
	return c.Read(p.app, func(v *storage.View) error {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(p.op.Migrated))) {
			_, exists, err := storage.ReadCollectionID(v, p.app, name)
			stored, _, settingsErr := storage.SettingsByName(v.Transient(), p.app, name)
			next := &stored
			if p.config != nil && p.config.Settings[name] != nil {
				next = p.config.Settings[name]
			} else if !exists {
				p.warnAboutFunction("collection %s does not exist, so its migrations finish without effect; check its name", name)
			}
			if err := cmp.Or(err, settingsErr); err != nil {
				return err
			}
			if err := checkProtections(bundle, name, &stored, next); err != nil {
				return err
			}
		}
		return nil
	})
}

// protectedPaths returns the paths that s protects or constrains, by the name of the setting.
func protectedPaths(s *entity.Settings) map[string][]string {
	m := &s.Model
	settings := map[string][]string{"hidden": m.Hidden, "readOnly": m.ReadOnly, "immutable": m.Immutable, "unique": slices.Concat(m.AllKeys()...)}
	for _, r := range m.References {
		settings["references"] = append(append(settings["references"], r.Property), r.Match...)
	}
	for _, q := range m.Sequences {
		settings["sequences"] = append(settings["sequences"], q.Property)
	}
	for member := range jsontext.Members([]byte(s.Stamp)) {
		settings["stamp"] = append(settings["stamp"], member.Name())
	}
	return settings
}

// checkProtections rejects a migration that renames a property if the resulting settings protect or
// constrain it only under its old name.
func checkProtections(bundle *functions.Plan, collection string, stored, next *entity.Settings) error {
	before := protectedPaths(stored)
	settings := protectedPaths(next)
	for _, setting := range slices.Sorted(maps.Keys(settings)) {
		for _, path := range settings[setting] {
			property, _, _ := strings.Cut(path, ".")
			// If the old name gets another value, as in a swap, a new entry refers to that value.
			meansOldValue := casefold.Contains(before[setting], path) || bundle.Remover(collection, property) != ""
			to := bundle.Renamed(collection, property)
			if meansOldValue && to != "" && !casefold.Contains(settings[setting], to+path[len(property):]) {
				return invalid("a migration renames property %.100s of collection %s to %.100s, but the setting %s has only the old name; change the setting in the same deployment",
					property, collection, to, setting)
			}
		}
	}
	return nil
}

// checkHandler is like [plan.checkRules] and [checkProtections] for the patch that a handler has
// produced for one entity. A patch that removes one path and sets another counts as a rename.
func (c *schemaCheck) checkHandler(stored, patch []byte) error {
	changes, sets := map[string][]byte{}, false
	for m := range jsontext.Members(patch) {
		changes[m.Folded()], sets = m.Value, sets || !jsontext.IsEmpty(m.Value)
	}
	isSet := func(path string) bool {
		property, rest, _ := strings.Cut(path, ".")
		return hasPath(changes[casefold.String(property)], rest)
	}
	isRenamed := func(path string) bool {
		property, _, _ := strings.Cut(path, ".")
		return sets && changes[casefold.String(property)] != nil && !isSet(path) && hasPath(stored, path)
	}
	const remedy = "in the same deployment, or remove the property in a separate migration if it is not renamed"
	for _, read := range c.rulePaths {
		if isRenamed(read.Path) {
			return invalid("the handler replaces property %.100s, but the %s rule of collection %s reads it; change the rule %s",
				read.Path, entity.RuleNames[read.Rule], read.RuleCollection, remedy)
		}
	}
	for _, setting := range slices.Sorted(maps.Keys(c.protected)) {
		paths := c.protected[setting]
		if at := slices.IndexFunc(paths, isRenamed); at >= 0 && !slices.ContainsFunc(paths, isSet) {
			return invalid("the handler replaces property %.100s, but the setting %s has only the old name; change the setting %s", paths[at], setting, remedy)
		}
	}
	return nil
}

// hasPath reports whether a JSON value, which may be nil, has a value at a path, which may be
// empty. An array counts as having every path.
func hasPath(value []byte, path string) bool {
	for path != "" && jsontext.First(value) == '{' {
		name, rest, _ := strings.Cut(path, ".")
		m, _ := jsontext.Find(value, name)
		value, path = m.Value, rest
	}
	return value != nil && !jsontext.IsEmpty(value) && (path == "" || jsontext.First(value) == '[')
}
