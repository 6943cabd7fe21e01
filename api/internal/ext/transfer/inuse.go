package transfer

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/export"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// This file decides which collections an import restores, and keeps the remaining data import from
// reopening access to an application that is in use.

// collectionState is the state of a collection before an import.
type collectionState struct {
	settings       entity.Settings
	hasEntities    bool
	hasOwnSettings bool
	revision       uint64 // the application's [entity.AppModel.Revision]
}

// isUnused reports whether the collection is missing, or is empty and has its initial settings.
// Declaring a reference creates its target in that state.
func (c *collectionState) isUnused() bool { return !c.hasEntities && !c.hasOwnSettings }

func readCollectionState(v *storage.View, app entity.AppID, name string) (state collectionState, err error) {
	c, _, err := storage.ReadCollection(v, app, name)
	if err != nil {
		return state, err
	}
	stored, _, err := storage.SettingsByName(v, app, name)
	if err != nil {
		return state, err
	}
	initial, err := storage.InitialSettings(v, app, name)
	if err != nil {
		return state, err
	}
	if stored.Model.HasWritable { // The access mode "owner" starts with an empty list.
		initial.Modeled = true
		initial.Model.HasWritable = true
	}
	// Clearing the settings resets Declared, but keeps the rules, the schema and the model.
	own := export.Settings(name, &stored)
	hasOwnSettings := own != nil && (stored.Declared || len(differingSettings(own, export.Settings(name, &initial))) > 0)
	a, _, err := tables.AppModel.In(app).Get(v)
	return collectionState{settings: stored, hasEntities: c.Count > 0, hasOwnSettings: hasOwnSettings, revision: a.Revision}, err
}

func (t *restoreTarget) stateOf(collection string) (state collectionState, err error) {
	err = t.read(func(v *storage.View) (err error) {
		state, err = readCollectionState(v, t.app.Number, collection)
		return err
	})
	return state, err
}

// keepsCollection reports whether a collection is in use and the import must not restore it. Only
// an export can replace settings, because other files may omit those that protect existing data.
func (o *options) keepsCollection(c *collectionState) bool {
	return !c.isUnused() && (o.export == nil || !o.replace) && !o.continuesRestore(&c.settings)
}

// skipSettings reports whether a collection keeps its settings, so that its entities are a data
// import. It then adds a warning to b that names the imported settings that differ.
//
// It returns an error if the file protects its entities, and the collection neither has that
// protection nor was ever configured. Skipping the settings would then expose the imported data.
func (p *planner) skipSettings(b *batch, typ *schema.Type, c collectionState, imported *transfer.Settings) (skip bool, err error) {
	keeps, owned, err := p.options.keepsSettings()
	if err != nil {
		return false, err
	}
	if typ.Grantee == schema.Role { // Even a new application has roles.
		c.hasEntities = keeps
	}
	current := export.Settings(typ.Collection, &c.settings)
	reason := "is in use and keeps its settings"
	switch {
	case p.options.keepsCollection(&c):
	case c.isUnused() && owned && c.settings.HasRules() && p.lacksRules(imported, keeps):
		reason = "lacks rules in the file, and keeps the default settings of the access mode owner"
	default:
		return false, nil
	}
	if missing := missingProtection(current, imported); len(missing) > 0 && !c.hasOwnSettings {
		return false, fault.New(fault.PreconditionFailed, "collection %s lacks the settings that protect the imported ones (%s); "+
			"save the settings that the collection should have and repeat the import, or restore an export with --replace (replace=true)", typ.Collection, strings.Join(missing, ", "))
	}
	names := differingSettings(current, imported)
	if len(names) > 0 {
		b.warnings = append(b.warnings, fmt.Sprintf("collection %s %s; skipped: %s", typ.Collection, reason, fault.Ellipsize(strings.Join(names, ", "), 500)))
	}
	return true, nil
}

// lacksRules reports whether imported settings, which may be nil, omit rules and come without the
// permissions that protected their entities. keeps is the result of p.options.keepsSettings.
func (p *planner) lacksRules(imported *transfer.Settings, keeps bool) bool {
	if p.options.export != nil && (!keeps || p.options.isOwnExport()) {
		return false
	}
	if imported == nil || jsontext.First(imported.Rules) != '{' {
		return true
	}
	declared := 0
	for _, name := range entity.RuleNames {
		if _, found := jsontext.FindText(imported.Rules, name); found { // A null rule is omitted.
			declared++
		}
	}
	// A restore stores exactly the exported rules, whereas [planner.prepareCollection] completes
	// others.
	return declared == 0 || (p.options.export != nil && declared < len(entity.RuleNames))
}

// closeMissingRules denies the operations for which the export of one collection has no rule, if
// the application's access mode is "owner". That export lacks the roles that protected its
// entities.
func (p *planner) closeMissingRules(b *batch, typ *schema.Type, rules *entity.RowRules) error {
	if p.options.export.Only == "" || p.options.allowWidening {
		return nil
	}
	if typ.Default || schema.HasAllRules(rules) {
		return nil
	}
	_, owned, err := p.options.keepsSettings()
	if err != nil {
		return err
	}
	if !owned {
		return nil
	}
	schema.CloseRules(rules)
	if p.options.part == transfer.Entities {
		b.warnings = append(b.warnings, fmt.Sprintf("collection %s lacks rules in the file, so its missing rules deny all users; "+
			"write its rules, or repeat the import with --replace and --yes (allowWidening=true) to leave it open to all users", typ.Collection))
	}
	return nil
}

// continuesRestore reports whether a collection is locked by an unfinished restore that this import
// may finish. An older export must not finish it, because its rules may be outdated.
func (o *options) continuesRestore(s *entity.Settings) bool {
	text, locked := strings.CutPrefix(s.UpdatedBy, lockAuthorPrefix)
	exported, err := time.Parse(time.RFC3339Nano, text)
	return locked && err == nil && o.export != nil && o.export.Exported >= exported.UnixMilli()
}

// settingValues returns the compact JSON values of s by setting name. Each rule is a separate
// setting, such as "rules.read". s may be nil.
func settingValues(s *transfer.Settings) map[string]string {
	values := map[string]string{}
	if s == nil {
		return values
	}
	add := func(prefix string, object []byte) {
		if jsontext.First(object) != '{' {
			return
		}
		for m := range jsontext.Members(object) {
			if value := string(m.Value); value != "null" {
				values[prefix+m.Name()] = value
			}
		}
	}
	add("", transfer.MustMarshal(s))
	add("rules.", []byte(values["rules"]))
	add("", []byte(values["model"]))
	delete(values, "rules")
	delete(values, "model")
	if values["fields"] == `"all"` { // This is the default.
		delete(values, "fields")
	}
	return values
}

// differingSettings returns the sorted names of the settings whose values differ.
func differingSettings(a, b *transfer.Settings) (names []string) {
	left := settingValues(a)
	right := settingValues(b)
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(left)), maps.Keys(right)) {
		if left[name] != right[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// missingProtection returns the sorted names of the imported settings that restrict who can read
// data, and that the collection lacks.
func missingProtection(current, imported *transfer.Settings) (names []string) {
	currentValues := settingValues(current)
	importedValues := settingValues(imported)
	for _, name := range []string{"hidden", "public", "rules.read"} {
		if currentValues[name] == "" && importedValues[name] != "" && importedValues[name] != `"true"` {
			names = append(names, name)
		}
	}
	return names
}

// skipRole reports whether an imported role must be skipped because it would grant additional
// permissions to all callers of an application that is in use, or Usergrid's unrestricted access to
// those of an owner application. It then adds a warning to b.
//
// It returns an error if the existing role also has permissions that the imported role lacks,
// because either role could then expose data that the other protects.
func (p *planner) skipRole(b *batch, item *command.ImportItem) (skip bool, err error) {
	name, _ := jsontext.FindText(item.JSON, "name")
	// A job imports its file in several steps, so it cannot distinguish an application that is
	// in use from one that it has filled itself.
	isJob := p.options.batchSize != nil
	if isJob || !casefold.Contains(directory.PublicRoles(), name) {
		return false, nil
	}
	keeps, owned, err := p.options.keepsSettings()
	if err != nil {
		return false, err
	}
	// Usergrid gives these permissions to every application, so they are not evidence of a choice.
	if owned && p.options.export == nil && isUnrestricted(item.Permissions) {
		b.warnings = append(b.warnings, fmt.Sprintf("role %s was skipped, because its permission /** would let any caller change all users and roles; "+
			`to keep that permission, import into an application whose access is "open"`, name))
		return true, nil
	}
	if !keeps {
		return false, nil
	}
	var held []string
	var replaces bool
	app := p.options.target.app.Number
	err = p.options.target.read(func(v *storage.View) error {
		s, _, err := storage.SettingsByName(v, app, "roles")
		if err != nil {
			return err
		}
		if p.options.continuesRestore(&s) {
			return nil
		}
		_, exists, err := storage.LocateID(v, app, item.ID)
		if err != nil {
			return err
		}
		if exists {
			return nil
		}
		replaces = true
		roles, _, err := storage.ReadCollectionID(v, app, "roles")
		if err != nil {
			return err
		}
		role, found, err := storage.ReadEntityByAlias(v, app, roles, "name", name)
		if found {
			held, err = tables.Keys(v, tables.Grants.In(app).Of(role.ID))
		}
		return err
	})
	if err != nil {
		return false, err
	}
	added := permissionsBeyond(item.Permissions, held)
	if !replaces || len(added) == 0 {
		return false, nil
	}
	list := fault.Ellipsize(strings.Join(added, " "), 500)
	if len(permissionsBeyond(held, item.Permissions)) > 0 {
		return false, fault.New(fault.PreconditionFailed, "role %s would replace the existing role and grant %s; "+
			"change the permissions of the existing role and repeat the import, or import with --replace (replace=true)", name, list)
	}
	b.warnings = append(b.warnings, fmt.Sprintf("role %s was skipped without replace, because it would grant %s", name, list))
	return true, nil
}

// checkRoleName returns a Duplicate error if an imported role would take the name of a role that an
// administrator has created, whose permissions would be lost.
func (p *planner) checkRoleName(item *command.ImportItem) error {
	name, _ := jsontext.FindText(item.JSON, "name")
	isInitial := slices.ContainsFunc(auth.DefaultRoles(auth.Application{}), func(r auth.Role) bool { return casefold.Equal(r.Name, name) })
	isJob := p.options.batchSize != nil // A job never replaces roles.
	if p.options.replace || isJob || isInitial || casefold.Contains(directory.PublicRoles(), name) {
		return nil
	}
	app := p.options.target.app.Number
	return p.options.target.read(func(v *storage.View) error {
		_, exists, err := storage.LocateID(v, app, item.ID)
		if err != nil || exists {
			return err
		}
		ref := command.Ref{Collection: "roles", Target: command.Target{Aliases: []command.Alias{{Property: "name", Value: name}}}}
		_, isTaken, err := readRef(v, app, &ref)
		if err != nil || !isTaken {
			return err
		}
		return fault.New(fault.Duplicate, "another role is already named %.100q; delete it and repeat the import, or import with --replace (replace=true)", name)
	})
}

// isUnrestricted reports whether a role has the unrestricted permission of the access mode "open".
func isUnrestricted(permissions []string) bool {
	return slices.Contains(permissions, auth.UserEverything) || slices.Contains(permissions, auth.OpenEverything)
}

// permissionsBeyond returns the permissions that held does not contain. It compares them as
// strings, except that the permission for everything includes all others.
func permissionsBeyond(permissions, held []string) []string {
	if isUnrestricted(held) {
		return nil
	}
	isHeld := make(map[string]bool, len(held))
	for _, permission := range held {
		isHeld[permission] = true
	}
	return slices.DeleteFunc(slices.Clone(permissions), func(permission string) bool { return isHeld[permission] })
}

// isOwnExport reports whether the input is an export of the application that imports it.
func (o *options) isOwnExport() bool {
	return o.export != nil && o.export.UUID == o.target.app.ID.String()
}
