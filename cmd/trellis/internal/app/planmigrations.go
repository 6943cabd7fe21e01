package app

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// collectionsOf decodes a valid configuration. It also returns the settings of its collections by
// their canonical names; changing them changes config.
func collectionsOf(text []byte) (config map[string]any, collections map[string]map[string]any) {
	config, collections = decodeObject(text), map[string]map[string]any{}
	listed, _ := config["collections"].(map[string]any)
	for name, settings := range listed {
		if settings == nil {
			listed[name] = map[string]any{}
		}
		if typ, err := schema.Of(name); err == nil {
			collections[typ.Collection], _ = listed[name].(map[string]any)
		}
	}
	return config, collections
}

// decodeObject decodes a JSON object without rounding its numbers. It returns nil for other values.
func decodeObject(text []byte) (object map[string]any) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&object)
	return object
}

// propertiesIn returns the properties that some settings of a collection list, or have as keys.
func propertiesIn(collection map[string]any, settings ...string) (names []string) {
	for _, setting := range settings {
		list, _ := collection[setting].([]any)
		for _, name := range list {
			names = append(names, fmt.Sprint(name))
		}
		object, _ := collection[setting].(map[string]any)
		names = append(names, slices.Sorted(maps.Keys(object))...)
	}
	return names
}

// propertiesOnlyIn returns the properties that the given settings name in a, but not in b.
func propertiesOnlyIn(a, b map[string]any, settings ...string) []string {
	others := propertiesIn(b, settings...)
	return slices.DeleteFunc(propertiesIn(a, settings...), func(name string) bool {
		return slices.ContainsFunc(others, func(other string) bool { return strings.EqualFold(name, other) })
	})
}

// schemaAllowing returns a collection's schema. If it is closed, it first adds the properties,
// except hidden ones, which need no declaration and would lose their protection.
func schemaAllowing(collection map[string]any, names []string) json.RawMessage {
	root, _ := collection["schema"].(map[string]any)
	if properties, ok := root["properties"].(map[string]any); ok && isClosed(root) {
		hidden := propertiesIn(collection, "hidden")
		for _, name := range names {
			if properties[name] == nil && !slices.ContainsFunc(hidden, func(h string) bool { return strings.EqualFold(h, name) }) {
				properties[name] = true
			}
		}
	}
	return encodeValue(collection["schema"])
}

// isClosed reports whether a schema rejects the properties that it does not declare.
func isClosed(s map[string]any) bool {
	return s["additionalProperties"] == false || s["unevaluatedProperties"] == false
}

// planMigrations makes a dry run of a project's unfinished migrations. For their collections, the
// results replace the stored entities in the count of invalid entities.
func (d *deployment) planMigrations(ctx context.Context) error {
	if !slices.ContainsFunc(d.bundle.Functions, func(f functionInfo) bool { return f.Kind == "migration" }) {
		return nil
	}
	_, collections := collectionsOf(d.settings.json)
	plan, err := d.dryRunMigrations(ctx, d.cmd.ErrOrStderr(), d.functions, collections)
	if err == nil {
		err = plan.err(d.AppFlags)
	}
	if err != nil {
		return err
	}
	// The migration of an interrupted deployment may have finished since the entities were counted.
	if slices.ContainsFunc(d.config.Invalidated, func(found invalidatedEntities) bool {
		return found.Count > 0 && !slices.ContainsFunc(plan.Collections, func(c migratedCollection) bool { return c.Collection == found.Collection })
	}) {
		recounted, err := d.dryRunSettings(ctx)
		if err != nil {
			return err
		}
		d.config.Invalidated = recounted.Invalidated
	}
	plan.print(d.cmd.OutOrStdout())
	for _, c := range plan.Collections {
		if err := d.checkSequences(c); err != nil {
			return err
		}
		found := d.config.invalidatedIn(c.Collection)
		found.Compared, found.Count, found.First = c.Processed, c.Invalid, c.Violations
		if c.Invalid > 0 && c.Changed > 0 {
			d.warn(fmt.Sprintf("even with --yes, the migration of %s stops at a changed entity that the schema rejects", c.Collection))
		}
	}
	pending := map[string]int{}
	for _, m := range plan.Migrations {
		if d.differs, d.migrations = true, append(d.migrations, m.Name); m.Total > 0 {
			pending[m.Collection]++
		}
	}
	if len(pending) == 0 {
		return nil
	}
	// An editor can save a half-written migration, which would change the data irreversibly.
	d.risky = d.risky || d.unattended
	d.checkMigrationOrder()
	return d.planTransition(ctx, pending, plan.Collections)
}

// checkSequences returns an error if a sequence would start while a migration changes its
// collection. Its counter would ignore the numbers that the migration has not moved yet.
func (d *deployment) checkSequences(c migratedCollection) error {
	for _, change := range d.config.Changes {
		if c.Changed > 0 && strings.HasPrefix(change.Path, "collections."+c.Collection+".sequences") && string(change.To) != "null" {
			return fmt.Errorf("%s cannot change together with a migration of that collection, because new entities could receive numbers that are in use; deploy the migration first", change.Path)
		}
	}
	return nil
}

// checkMigrationOrder warns if a new migration is declared before a finished one of its collection.
func (d *deployment) checkMigrationOrder() {
	unfinished := map[string]string{} // by collection
	for _, f := range d.bundle.Functions {
		if slices.Contains(d.migrations, f.Name) {
			unfinished[f.Collection] = f.Name
		} else if earlier := unfinished[f.Collection]; earlier != "" && f.Kind == "migration" {
			d.warn(fmt.Sprintf("migration %s is declared before %s, which has already run, so other environments may run them in the opposite order", earlier, f.Name))
			delete(unfinished, f.Collection)
		}
	}
}

// accepts reports whether the server considers a configuration valid.
func (d *deployment) accepts(ctx context.Context, config map[string]any) (bool, error) {
	err := d.Exchange(ctx, client.RequestTimeout, http.MethodPut, d.AppPath("/config?dryRun=true"), config, nil)
	if hasStatus(err, http.StatusBadRequest) {
		return false, nil
	}
	return err == nil, err
}

// planTransition sets d.transition, given the number of unfinished migrations of each collection
// and the results of their dry run.
func (d *deployment) planTransition(ctx context.Context, pending map[string]int, results []migratedCollection) error {
	config, collections := collectionsOf(d.settings.json)
	_, stored := collectionsOf(d.config.stored)
	for _, c := range results {
		if c.RemovesProperties {
			d.deferDefaults(c.Collection, stored[c.Collection], collections[c.Collection])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		// Old entities keep the properties that the server no longer assigns.
		from := schemaAllowing(stored[name], propertiesOnlyIn(stored[name], collections[name], "stamp", "defaults", "sequences"))
		to := encodeValue(collections[name]["schema"])
		if len(decodeObject(to)) == 0 || bytes.Equal(from, to) {
			continue
		}
		d.deferred = append(d.deferred, "collections."+name+".schema")
		if delete(collections[name], "schema"); len(decodeObject(from)) == 0 {
			continue
		}
		reason := "the form of an entity between two migrations is unknown"
		if pending[name] == 1 {
			reason = "the old and the new schema cannot be combined"
			if combined := combineSchemas(decodeObject(from), decodeObject(to)); combined != nil {
				collections[name]["schema"] = combined
				if ok, err := d.accepts(ctx, config); err != nil {
					return err
				} else if ok {
					continue
				}
				delete(collections[name], "schema")
			}
		}
		d.risky = true
		d.report("! collections.%s: writes are not validated until the migrations finish, because %s", name, reason)
	}
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		if err := d.protectOldForm(ctx, config, name, stored[name], collections[name]); err != nil {
			return err
		}
	}
	d.transition = encodeValue(config)
	return nil
}

// deferDefaults removes a collection's new defaults from next. An entity that an old client creates
// would otherwise have both forms of a renamed property, and the migration could keep the default.
func (d *deployment) deferDefaults(name string, stored, next map[string]any) {
	defaults, _ := next["defaults"].(map[string]any)
	for _, property := range propertiesOnlyIn(next, stored, "defaults") {
		delete(defaults, property)
		d.deferred, d.risky = append(d.deferred, "collections."+name+".defaults"), true
		d.report("! collections.%s: the default of %s applies only after the migrations; until then, clients or a hook must supply the value", name, property)
	}
}

// protectOldForm adds a collection's stored protections of properties to next, which is a part of
// config or nil. Users could otherwise read or forge a value before the migration has moved it.
func (d *deployment) protectOldForm(ctx context.Context, config map[string]any, name string, stored, next map[string]any) error {
	if next == nil {
		return nil
	}
	prefix := "collections." + name + "."
	if slices.ContainsFunc(d.config.Changes, func(c configChange) bool { return strings.HasPrefix(c.Path, prefix+"rules.") }) {
		d.risky = true
		d.report("! collections.%s: the new rules also apply to entities that have not been migrated yet", name)
	}
	// A former stamp or sequence becomes read-only, so that new entities do not receive it.
	for _, settings := range [][]string{{"hidden"}, {"readOnly", "stamp", "sequences"}, {"immutable"}} {
		setting := settings[0]
		for _, property := range slices.Compact(slices.Sorted(slices.Values(propertiesOnlyIn(stored, next, settings...)))) {
			list, _ := next[setting].([]any)
			next[setting] = append(list, property)
			if ok, err := d.accepts(ctx, config); err != nil {
				return err
			} else if ok {
				d.deferred = append(d.deferred, prefix+setting)
				continue
			}
			next[setting], d.risky = list, true
			d.report("! collections.%s: the protection of %s changes before the migrations run", name, property)
		}
	}
	return nil
}

// transitionComment identifies a stored result of [combineSchemas].
const transitionComment = "accepts old and new entities until the deployment is complete"

// combineSchemas returns a schema that accepts the entities of both schemas, and old entities that
// also have new properties. It returns nil if their drafts differ. It modifies its arguments.
func combineSchemas(old, next map[string]any) map[string]any {
	draft := next["$schema"]
	if !bytes.Equal(encodeValue(old["$schema"]), encodeValue(draft)) {
		return nil
	}
	for _, keyword := range []string{"$schema", "$id"} {
		delete(old, keyword)
		delete(next, keyword)
	}
	branches, _ := old["anyOf"].([]any)
	if old["$comment"] != transitionComment || len(branches) == 0 {
		branches = []any{moveReferences(old, 0)}
	}
	// An interrupted deployment may have added the new schema already.
	if last := len(branches) - 1; !bytes.Equal(encodeValue(branches[last]), encodeValue(moveReferences(decodeObject(encodeValue(next)), last))) {
		moveReferences(next, last+1)
		added, _ := next["properties"].(map[string]any)
		for _, branch := range branches {
			branch, _ := branch.(map[string]any)
			if own, _ := branch["properties"].(map[string]any); added != nil && isClosed(branch) {
				all := maps.Clone(added)
				maps.Copy(all, own)
				branch["properties"] = all
			}
		}
		branches = append(branches, next)
	}
	combined := map[string]any{"$comment": transitionComment, "anyOf": branches}
	if draft != nil {
		combined["$schema"] = draft
	}
	return combined
}

// moveReferences adjusts the JSON pointers in a schema that becomes a branch of a top-level anyOf,
// and returns the schema.
func moveReferences(value any, branch int) any {
	list, _ := value.([]any)
	object, _ := value.(map[string]any)
	if _, isResource := object["$id"].(string); isResource { // Its pointers are relative to itself.
		return value
	}
	if ref, _ := object["$ref"].(string); ref == "#" || strings.HasPrefix(ref, "#/") {
		object["$ref"] = fmt.Sprintf("#/anyOf/%d%s", branch, ref[1:])
	}
	for _, child := range slices.AppendSeq(list, maps.Values(object)) {
		moveReferences(child, branch)
	}
	return value
}

// startTransition applies the transitional settings. It drops nothing and tolerates duplicate keys,
// because a migration may read an obsolete collection or remove duplicates.
func (d *deployment) startTransition(ctx context.Context) error {
	if _, err := d.putConfig(ctx, d.transition, d.config.etag, "allowDestructive=true"); err != nil {
		return err
	}
	return d.waitForBuilds(d.cmd, d.settings, true)
}

func (d *deployment) awaitMigrations(ctx context.Context) error {
	if len(d.migrations) == 0 {
		return nil
	}
	return d.waitForMigrations(ctx, d.cmd.OutOrStdout(), d.cmd.ErrOrStderr(), d.migrations...)
}

// finishTransition applies the final settings. It plans them again, because clients may have
// written entities in the old form after their migration.
func (d *deployment) finishTransition(ctx context.Context) error {
	if d.transition == nil {
		return nil
	}
	plan, err := d.dryRunSettings(ctx)
	if err != nil {
		return err
	}
	for _, change := range plan.Changes {
		planned := slices.ContainsFunc(d.config.Changes, func(c configChange) bool { return c.Path == change.Path })
		if !planned && !slices.ContainsFunc(d.deferred, func(path string) bool { return strings.HasPrefix(change.Path, path) }) {
			return fmt.Errorf("%s was changed concurrently", change.Path)
		}
	}
	for _, found := range plan.Invalidated {
		if found.Count > d.config.invalidatedIn(found.Collection).Count {
			d.reportInvalidated(found)
			err = errors.Join(err, d.explainLateWrites(found.Collection))
		}
	}
	if err != nil {
		return err
	}
	return d.applySettings(ctx, plan)
}

// explainLateWrites returns the error for entities that became invalid during the deployment.
func (d *deployment) explainLateWrites(collection string) error {
	var commands []string
	for _, f := range d.bundle.Functions {
		if f.Collection == collection && slices.Contains(d.migrations, f.Name) {
			commands = append(commands, fmt.Sprintf(`"trellis migrations rerun %s%s"`, f.Name, d.AppFlags))
		}
	}
	remedy := "correct the entities"
	if len(commands) > 0 {
		remedy = "run " + strings.Join(commands, " and ")
	}
	return fmt.Errorf("the final schema of %s was not applied, because it rejects more entities than planned; if clients still write the old form, update them, and then %s", collection, remedy)
}
