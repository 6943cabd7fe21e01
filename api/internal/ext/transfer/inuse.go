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

// This file contains the checks that keep an import without "replace" from reopening access to an
// application that is in use.

// skipSettings reports whether a collection keeps its settings because it has entities or settings
// of its own. It then adds a warning to b that names the imported settings that differ.
//
// It returns an error if the file protects its entities, and the collection neither has that
// protection nor was ever configured. Skipping the settings would then expose the imported data.
func (p *planner) skipSettings(b *batch, typ *schema.Type, imported *transfer.Settings) (skip bool, err error) {
	if p.o.replace || p.o.part != transfer.Entities {
		return false, nil
	}
	var (
		stored          entity.Settings
		hasEntities     bool
		hasOwnSettings  bool
		app, collection = p.o.target.app.Number, typ.Collection
	)
	err = p.o.target.read(func(v *storage.View) error {
		c, _, err := storage.ReadCollection(v, app, collection)
		if err != nil {
			return err
		}
		hasEntities = c.Count > 0
		stored, _, err = storage.SettingsByName(v, app, collection)
		if err != nil {
			return err
		}
		initial, err := storage.InitialSettings(v, app, collection)
		own := export.Settings(&stored)
		hasOwnSettings = own != nil && (stored.Declared || len(differingSettings(own, export.Settings(&initial))) > 0)
		return err
	})
	if err == nil && typ.Grantee == schema.Role { // Even a new application has roles.
		hasEntities, _, err = p.o.keepsSettings()
	}
	if err != nil || !hasEntities && !hasOwnSettings || p.continuesRestore(&stored) {
		return false, err
	}
	current := export.Settings(&stored)
	names := differingSettings(current, imported)
	if !hasOwnSettings {
		if missing := missingProtection(current, imported); len(missing) > 0 {
			return false, fault.New(fault.PreconditionFailed, "collection %s has entities but lacks the settings that protect the imported ones (%s); "+
				"save the settings that the collection should have and repeat the import, or import with --replace (replace=true)", collection, strings.Join(missing, ", "))
		}
	}
	if len(names) > 0 && (imported != nil || p.o.export != nil) { // Only an export implies absent settings.
		b.warnings = append(b.warnings, fmt.Sprintf("collection %s is in use and keeps its settings; skipped without replace: %s",
			collection, fault.Ellipsize(strings.Join(names, ", "), 500)))
	}
	return true, nil
}

// continuesRestore reports whether a collection is locked by an unfinished restore that this import
// may finish. An older export must not finish it, because its rules may be outdated.
func (p *planner) continuesRestore(s *entity.Settings) bool {
	text, locked := strings.CutPrefix(s.UpdatedBy, lockAuthorPrefix)
	exported, err := time.Parse(time.RFC3339Nano, text)
	return locked && err == nil && p.o.export != nil && p.o.export.Exported >= exported.UnixMilli()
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
	left, right := settingValues(a), settingValues(b)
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
	has, wants := settingValues(current), settingValues(imported)
	for _, name := range []string{"hidden", "public", "rules.read"} {
		if has[name] == "" && wants[name] != "" && wants[name] != `"true"` {
			names = append(names, name)
		}
	}
	return names
}

// skipRole reports whether an imported role must be skipped because it would grant additional
// permissions to all callers of an application that is in use. It then adds a warning to b.
//
// It returns an error if the existing role also has permissions that the imported role lacks,
// because either role could then expose data that the other protects.
func (p *planner) skipRole(b *batch, item *command.ImportItem) (skip bool, err error) {
	name, _ := jsontext.FindText(item.JSON, "name")
	// A job imports its file in several steps, so it cannot distinguish an application that is
	// in use from one that it has filled itself.
	isJob := p.o.batchSize != nil
	if isJob || !casefold.Contains(directory.PublicRoles(), name) {
		return false, nil
	}
	keeps, _, err := p.o.keepsSettings()
	if err != nil || !keeps {
		return false, err
	}
	var held []string
	var replaces bool
	app := p.o.target.app.Number
	err = p.o.target.read(func(v *storage.View) error {
		s, _, err := storage.SettingsByName(v, app, "roles")
		if err != nil || p.continuesRestore(&s) {
			return err
		}
		if _, exists, err := storage.LocateID(v, app, item.ID); err != nil || exists {
			return err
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
	added := permissionsBeyond(item.Permissions, held)
	if err != nil || !replaces || len(added) == 0 {
		return false, err
	}
	list := fault.Ellipsize(strings.Join(added, " "), 500)
	if len(permissionsBeyond(held, item.Permissions)) > 0 {
		return false, fault.New(fault.PreconditionFailed, "role %s would replace the existing role and grant %s; "+
			"change the permissions of the existing role and repeat the import, or import with --replace (replace=true)", name, list)
	}
	b.warnings = append(b.warnings, fmt.Sprintf("role %s was skipped without replace, because it would grant %s", name, list))
	return true, nil
}

// permissionsBeyond returns the permissions that held does not contain. It compares them as
// strings, except that the permission for everything includes all others.
func permissionsBeyond(permissions, held []string) []string {
	if slices.Contains(held, auth.UserEverything) || slices.Contains(held, auth.OpenEverything) {
		return nil
	}
	isHeld := make(map[string]bool, len(held))
	for _, permission := range held {
		isHeld[permission] = true
	}
	return slices.DeleteFunc(slices.Clone(permissions), func(permission string) bool { return isHeld[permission] })
}
