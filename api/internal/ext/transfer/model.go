package transfer

import (
	"reflect"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// addAppModel adds the application's data modeling settings to b, after the given commands that
// change its access mode. If neither the file nor the application uses data modeling, it adds only
// those commands.
func (p *planner) addAppModel(b *batch, line *transfer.Line, seed []command.Op) error {
	a := line.Application
	modeled, err := p.o.isModeled()
	if err != nil {
		return err
	}
	if !modeled && a.AutoCreate == nil && a.Teams == nil && p.o.export == nil {
		if len(seed) == 0 {
			return nil
		}
		ops, err := extendBatch[settings](b, line.Number, p.lineBytes(), limit{items: batchSettings, size: settingsBytes})
		if err == nil {
			*ops = append(*ops, seed...)
		}
		return err
	}
	var declared *schema.Teams
	if a.Teams != nil {
		if err := schema.DecodeStrictly(a.Teams, &declared); err != nil {
			return err
		}
	}
	teams, err := declared.Settings()
	if err != nil {
		return err
	}
	op, err := extendBatch[command.Configure](b, line.Number, 0, limit{items: 1})
	if err == nil {
		autoCreate := a.AutoCreate == nil || *a.AutoCreate
		op.Before, op.Teams, op.AutoCreate, op.NameKeys = seed, &teams, &autoCreate, a.Access == transfer.AccessOwner && !a.UniqueNames
		op.Restore = p.o.export != nil
	}
	return err
}

// addCollectionModel adds all settings of a collection to b, if the file or the application uses
// data modeling. It reports whether it did.
func (p *planner) addCollectionModel(b *batch, line *transfer.Line, typ *schema.Type, put command.PutSettings) (bool, error) {
	declared := line.Collection.Settings.Model
	if modeled, err := p.o.isModeled(); err != nil || !modeled && declared == nil {
		return false, err
	}
	// Apply a change of the access mode first, because the checks of a collection depend on it.
	if op, ok := b.op.(*command.Configure); ok && (len(op.Collections) == 0 || op.Restore) {
		return false, errFull
	}
	change := command.CollectionChange{Settings: put}
	var err error
	if change.Model, change.Changed, err = typ.ParseModel(declared); err != nil {
		return false, err
	}
	// A file that omits a setting must not remove the protection of existing data.
	keeps, _, err := p.o.keepsSettings()
	if err != nil {
		return false, err
	}
	// If the file's rules replace the defaults of a new collection, its names must also behave as in
	// the file, instead of being unique per owner.
	unused, err := p.o.isUnused(typ.Collection)
	if err != nil {
		return false, err
	}
	if unused && put.Rules != nil || !keeps && (declared != nil || !p.o.replace) {
		change.Changed = command.AllModelFields
	}
	op, err := extendBatch[command.Configure](b, line.Number, p.lineBytes(), limit{items: batchSettings, size: settingsBytes})
	if err == nil {
		op.Collections = append(op.Collections, change)
	}
	return err == nil, err
}

// unresolvedWarnings returns a warning for each rule of an application that cannot be evaluated.
func unresolvedWarnings(v *storage.View, app entity.AppID) (warnings []string, err error) {
	all, err := storage.Collections(v, app)
	for _, c := range all {
		s, err := storage.ReadSettings(v, app, c.ID)
		if err != nil {
			return nil, err
		}
		for i, row := range s.Rules {
			if r, err := rule.Decode(row.Tree); err == nil && !r.IsResolved() && len(warnings) < maxErrors {
				warnings = append(warnings, "the "+entity.RuleNames[i]+" rule of collection "+c.Name+
					" has a subquery or path that cannot be evaluated, so requests that need it return 409; save the collection's settings to see the cause")
			}
		}
	}
	return warnings, err
}

// isUnused reports whether a collection is missing, or is empty and has its initial settings.
// Declaring a reference creates its target in that state.
func isUnused(v *storage.View, app entity.AppID, name string) (bool, error) {
	c, _, err := storage.ReadCollection(v, app, name)
	if err != nil || c.Count > 0 {
		return false, err
	}
	s, _, err := storage.SettingsByName(v, app, name)
	if err != nil || s.Declared {
		return false, err
	}
	// Clearing the settings resets Declared, but keeps the stamp and the model.
	initial, err := storage.InitialSettings(v, app, name)
	return s.Stamp == initial.Stamp && reflect.DeepEqual(s.Model, initial.Model), err
}

// addModel adds a team, a team role, a sequence counter or a pending cascade to b.
func (p *planner) addModel(b *batch, line *transfer.Line) error {
	m := line.Model
	target, validTarget := entity.ParseID(m.UUID)
	user, validUser := entity.ParseID(m.User)
	if !validTarget && (m.UUID != "" || m.Kind != "sequence") || !validUser && m.User != "" {
		return fault.New(fault.IllegalArgument, "%s line has an invalid UUID", m.Kind)
	}
	item := command.ModelItem{Target: target, User: user, Role: m.Role, Line: line.Number}
	if m.Kind != "team" {
		if (m.Name == "") != (m.Kind == "cascade") {
			return fault.New(fault.IllegalArgument, "a sequence line must have a name, and a cascade line must not")
		}
		typ, err := supportedType(m.Collection)
		if err != nil {
			return err
		}
		item.Collection, item.Property, item.Value = typ.Collection, m.Name, m.Value
	}
	op, err := extendBatch[command.ImportModel](b, line.Number, len(m.Role)+len(m.Name), limit{batchEdges, batchBytes})
	if err == nil {
		op.Items = append(op.Items, item)
	}
	return err
}
