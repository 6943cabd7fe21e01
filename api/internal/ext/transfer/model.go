package transfer

import (
	"cmp"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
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
	modeled, err := p.options.isModeled()
	if err != nil {
		return err
	}
	fileHasModel := a.AutoCreate != nil || a.Teams != nil
	if !modeled && !fileHasModel && p.options.export == nil {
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
		op.Before = seed
		op.Teams = &teams
		op.AutoCreate = &autoCreate
		op.NameKeys = a.Access == transfer.AccessOwner && !a.UniqueNames
		op.Restore = p.options.export != nil
	}
	return err
}

// declareRenames applies the renames that a collection's imported settings declare or that its
// references need. They precede the settings, because they determine the collection's defaults.
func (p *planner) declareRenames(b *batch, name string, s *transfer.Settings) error {
	text := cmp.Or(s, &transfer.Settings{}).Model
	declared := schema.DeclaredRename(name, text)
	typ, err := supportedType(name, p.options.renames|declared)
	if err != nil {
		return err
	}
	if p.options.export != nil && typ.IsRenamed() && declared == 0 {
		return errUndeclaredRename()
	}
	m, _, err := typ.ParseModel(text)
	if err != nil {
		return err
	}
	var names []string
	if declared != 0 {
		names = append(names, typ.Collection)
	}
	for _, r := range m.References {
		if p.options.export != nil && entity.IsBuiltIn(r.Collection) {
			names = append(names, r.Collection)
		}
	}
	for _, name := range names {
		if entity.RenameOf(name)&^p.options.renames == 0 {
			continue
		}
		if b.op != nil {
			return errFull
		}
		change := command.CollectionChange{Settings: command.PutSettings{Collection: name, Task: entity.NewID()}, Model: entity.Model{Renamed: true}}
		t := p.options.target
		_, err := t.handlers.do(t.ctx, t.app.Number, command.Configure{Restore: true, Collections: []command.CollectionChange{change}})
		if fault.Is(err, fault.Conflict) { // The entities must not be imported into the built-in collection.
			return fault.New(fault.PreconditionFailed, "%s", fault.ClientError(err).Message)
		}
		if err != nil {
			return err
		}
		p.options.renames |= entity.RenameOf(name)
	}
	return nil
}

func errUndeclaredRename() error {
	return fault.New(fault.PreconditionFailed, "the setting builtIn of an exported collection differs from that in the application; import the file into a new application")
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
			r, err := rule.Decode(row.Tree)
			if err != nil { // An empty tree does not decode.
				continue
			}
			if len(warnings) >= maxErrors {
				continue
			}
			err = model.CheckTrusted(r.CallerProperties(), rule.ViewSource(v, app).Settings)
			switch untrusted := fault.ClientError(err); {
			case untrusted != nil:
				warnings = append(warnings, "the "+entity.RuleNames[i]+" rule of collection "+c.Name+" has a test that grants no access: "+untrusted.Message)
			case err != nil:
				return nil, err
			case !r.IsResolved():
				warnings = append(warnings, "the "+entity.RuleNames[i]+" rule of collection "+c.Name+
					" has a subquery or path that cannot be evaluated, so requests that need it return 409; save the collection's settings to see the cause")
			}
		}
	}
	return warnings, err
}

// addModel adds a team, a team role, a sequence counter or a pending cascade to b.
func (p *planner) addModel(b *batch, line *transfer.Line) error {
	m := line.Model
	target, validTarget := entity.ParseID(m.UUID)
	user, validUser := entity.ParseID(m.User)
	badTarget := !validTarget && (m.UUID != "" || m.Kind != "sequence")
	badUser := !validUser && m.User != ""
	if badTarget || badUser {
		return fault.New(fault.IllegalArgument, "%s line has an invalid UUID", m.Kind)
	}
	item := command.ModelItem{Target: target, User: user, Role: m.Role, Line: line.Number}
	if m.Kind != "team" {
		if (m.Name == "") != (m.Kind == "cascade") {
			return fault.New(fault.IllegalArgument, "a sequence line must have a name, and a cascade line must not")
		}
		typ, err := supportedType(m.Collection, p.options.renames)
		if err != nil {
			return err
		}
		item.Collection = typ.Collection
		item.Property = m.Name
		item.Value = m.Value
	}
	op, err := extendBatch[command.ImportModel](b, line.Number, len(m.Role)+len(m.Name), limit{batchEdges, batchBytes})
	if err == nil {
		op.Items = append(op.Items, item)
	}
	return err
}
