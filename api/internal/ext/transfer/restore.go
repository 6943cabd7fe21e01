package transfer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// This file contains the parts of an import that apply only to a restore
// (docs/design/backups.md#restoring-an-export).
//
// Rules, permissions and memberships cannot change in one command, and a mixture of their old and
// restored values could expose data. A restore therefore first gives each collection its exported
// settings with rules that deny everything, and stores the exported rules last.

// lockedBy returns the UpdatedBy of the collections that the restore of an export has locked. It
// identifies the export, because the rules of another export may not protect the restored data.
func lockedBy(export *transfer.Header) string {
	return lockAuthorPrefix + time.UnixMilli(export.Exported).UTC().Format(time.RFC3339Nano)
}

const lockAuthorPrefix = entity.RestoreLockPrefix + " of the export from "

func lockedRules() *entity.RowRules {
	never := rule.Never()
	return &entity.RowRules{never, never, never, never}
}

// endsRules reports whether the pass [transfer.Rules] can stop at a line. The collection lines of
// an export precede its data, and foreign data unlocks nothing.
func (p *planner) endsRules(line *transfer.Line) bool {
	switch line.Kind {
	case transfer.KindHeader, transfer.KindApplication, transfer.KindBlank:
		return false
	}
	return line.Kind != transfer.KindCollection || p.options.export == nil
}

// implyApplication imports [transfer.ImpliedApplication] if body is a whole export that lacks its
// application line. Only the sender of a part can know whether another part has that line.
func (im *lineImport) implyApplication(start preamble, body []byte) error {
	if start.hasApplication || len(start.collections) == 0 {
		return nil
	}
	if start.header == nil || start.header.Only != "" {
		return nil
	}
	if _, _, err := transfer.Verify(bytes.NewReader(body)); err != nil {
		return im.checkPartWithoutApplication(start)
	}
	header, _, _ := bytes.Cut(body, []byte("\n"))
	return im.runPass(fmt.Appendf(nil, "%s\n%s\n", header, transfer.ImpliedApplication))
}

// checkPartWithoutApplication rejects a part that may be from an export before release 0.1.0 if
// the target has the access mode "owner", whose users could otherwise change all imported data.
func (im *lineImport) checkPartWithoutApplication(start preamble) error {
	if start.hasRules || start.header.Migrations != nil {
		return nil
	}
	_, owned, err := im.options.keepsSettings()
	if err != nil {
		return err
	}
	if !owned {
		return nil
	}
	return fault.New(fault.PreconditionFailed, "the collections have no rules, and the request has no application line; "+
		`use "trellis import", or add the line %s after the header`, transfer.ImpliedApplication)
}

// startRestore treats the lines that follow a header as stored state.
func (p *planner) startRestore(header *transfer.Header) {
	// Copy only the fields that a restore uses, and bound their size.
	p.options.export = &transfer.Header{
		UUID: fault.Truncate(header.UUID, 36), Only: fault.Truncate(header.Only, 256), Exported: header.Exported,
		Credentials: header.Credentials, NoData: header.NoData, Connections: header.Connections,
		Migrations: header.Migrations, // [history.Compare] bounds the list.
	}
}

func isLocked(s *entity.Settings) bool {
	return strings.HasPrefix(s.UpdatedBy, entity.RestoreLockPrefix)
}

// addSettings adds a command that replaces all settings of a collection to b, unless the collection
// keeps its settings. They must precede the collection's entities.
func (p *planner) addSettings(b *batch, line *transfer.Line) error {
	if err := p.declareRenames(b, line.Collection.Name, line.Collection.Settings); err != nil {
		return err
	}
	typ, err := supportedType(line.Collection.Name, p.options.renames)
	if err != nil {
		return err
	}
	isExport := p.options.export != nil
	isFirstPass := p.options.part == transfer.Entities
	if !isExport && line.Collection.Settings == nil { // The line only creates the collection.
		ops, err := extendBatch[settings](b, line.Number, p.lineBytes(), limit{items: batchSettings, size: settingsBytes})
		if err == nil {
			*ops = append(*ops, command.CreateEntities{Rules: typ.Rules()})
		}
		return err
	}
	// Apply any other batch first, because its roles or access mode affect the checks below.
	if op, ok := b.op.(*command.Configure); b.op != nil && (!ok || len(op.Collections) == 0) {
		return errFull
	}
	state, err := p.options.target.awaitState(typ.Collection, isExport && isFirstPass)
	if err != nil {
		return err
	}
	if !isFirstPass && state.settings.UpdatedBy != lockedBy(p.options.export) {
		return nil
	}
	skip, err := p.skipSettings(b, typ, state, line.Collection.Settings)
	if err != nil {
		return err
	}
	if skip {
		return nil
	}
	change, err := p.exportedSettings(typ, line.Collection.Settings)
	if err != nil {
		return err
	}
	if isExport { // The collection may have changed since [lineImport.checkCollections].
		if err := p.closeMissingRules(b, typ, change.Settings.Rules); err != nil {
			return err
		}
		if err := p.checkRestorable(typ, &state, &change); err != nil {
			return err
		}
	}
	if isFirstPass {
		if err := p.prepareCollection(b, typ, &change.Settings, isLocked(&state.settings)); err != nil {
			return err
		}
	}
	op, err := extendBatch[command.Configure](b, line.Number, p.lineBytes(), limit{items: batchSettings, size: settingsBytes})
	if err == nil {
		op.Restore, op.Collections = isExport, append(op.Collections, change)
		op.IfRevision = cmp.Or(op.IfRevision, &state.revision) // Settings that are saved in the meantime must stay.
	}
	return err
}

// prepareCollection ensures that the roles do not undermine the rules in put. For an export, it
// then changes put to lock the collection.
func (p *planner) prepareCollection(b *batch, typ *schema.Type, put *command.PutSettings, locked bool) error {
	keeps, owned, err := p.options.keepsSettings()
	switch {
	case err != nil:
	case p.options.export == nil:
		if *put.Rules != (entity.RowRules{}) && owned {
			b.warnings = append(b.warnings, schema.CloseRules(put.Rules)...)
		}
		return p.protectGroups(put.Rules, keeps)
	case typ.Grantee == schema.Role && !keeps:
		err = p.options.target.resetRoles()
	case p.options.export.Only != "" || (keeps && !locked):
		err = p.protectGroups(put.Rules, keeps)
	}
	if err != nil {
		return err
	}
	put.By = lockedBy(p.options.export)
	if !typ.NoRowRules {
		put.Rules = lockedRules()
	}
	return nil
}

// exportedSettings returns the change that sets every setting of a collection, including those that
// an export omits because they have their default values. s may be nil.
func (p *planner) exportedSettings(typ *schema.Type, s *transfer.Settings) (change command.CollectionChange, err error) {
	exported := cmp.Or(s, &transfer.Settings{})
	put, err := p.parseSettings(typ, exported)
	if err != nil {
		return change, err
	}
	put.Rules = cmp.Or(put.Rules, &entity.RowRules{})
	put.Stamp = cmp.Or(put.Stamp, new(""))
	put.Schema = cmp.Or(put.Schema, new(""))
	if s == nil {
		put.By = ""
	}
	change = command.CollectionChange{Settings: put, Changed: command.AllModelFields}
	if p.options.export != nil {
		change.ExportedTimes = exported.Times
	}
	change.Model, _, err = typ.ParseModel(exported.Model)
	return change, err
}

// maxTimestamp exceeds every timestamp that an entity can have, and leaves room for updates.
const maxTimestamp = 1 << 54

// restoredEntity returns an exported entity as it was stored. The file may have been edited, so the
// result still lacks what the server never stores and other code relies on: secrets, system
// properties, repeated names and values of the wrong built-in type.
func (p *planner) restoredEntity(typ *schema.Type, e *transfer.Entity) (item command.NewEntity, err error) {
	item = command.NewEntity{ID: e.ID, Created: e.Created, Modified: e.Modified}
	if min(e.Created, e.Modified) < 0 || max(e.Created, e.Modified) > maxTimestamp {
		return item, fault.New(fault.IllegalArgument, "timestamps of entity %s must be between 0 and %d", e.ID, int64(maxTimestamp))
	}
	var compact bytes.Buffer
	if err := wire.CheckJSON(e.JSON); err != nil {
		return item, err
	}
	if err := json.Compact(&compact, e.JSON); err != nil {
		return item, err
	}
	if compact.Len() > command.MaxEntity {
		return item, fault.New(fault.EntityTooLarge, "entity exceeds the maximum size of %d bytes", command.MaxEntity)
	}
	b := jsontext.BuildObject(make([]byte, 0, compact.Len()))
	seen := map[string]bool{}
	for m := range jsontext.Members(compact.Bytes()) {
		if seen[m.Folded()] {
			return item, document.DuplicateNameError(m.Name())
		}
		seen[m.Folded()] = true
		switch name := m.Name(); {
		case casefold.Equal(name, command.FileMetadata):
			m.Value = restoredMetadata(m.Value, p.options.now)
		case schema.Dropped(name), typ.Secret(name), casefold.Contains(typ.Sealed, name):
			continue
		case typ.Class(name) != schema.Integer || !isNumber(m.Value): // An increment can store a fraction.
			if m.Value, err = schema.Convert(name, typ.Class(name), m.Value); err != nil {
				return item, err
			}
		}
		b.Key(m.Key).Raw(m.Value)
	}
	item.JSON = b.Finish()
	for _, name := range typ.Required {
		if m, ok := jsontext.Find(item.JSON, name); !ok || jsontext.IsEmpty(m.Value) {
			return item, typ.MissingPropertyError(name)
		}
	}
	return item, nil
}

func isNumber(value []byte) bool { return value[0] == '-' || (value[0] >= '0' && value[0] <= '9') }

// restoredMetadata returns the value of an exported entity's file metadata. The description of a
// file is checked like that in a chunk, because it may be used for a file that the entity has kept.
func restoredMetadata(value []byte, now int64) []byte {
	if value[0] != '{' {
		return []byte("null")
	}
	if _, describesFile := jsontext.Find(value, "last-modified"); !describesFile {
		return value
	}
	length, _ := jsontext.Find(value, "content-length")
	size, _ := strconv.ParseUint(string(length.Value), 10, 63) // An invalid length becomes 0.
	return metadataOf(&transfer.Data{Metadata: value, Size: size}, now)
}

// prepareEntities completes op, which restores its entities only if the import replaces existing
// ones or has locked their collection. Otherwise, they must pass the collection's checks.
func (p *planner) prepareEntities(b *batch, op *command.ImportEntities) error {
	export := p.options.export
	if export == nil {
		return nil
	}
	if err := p.options.adoptMigrations(); err != nil {
		return err
	}
	state, err := p.options.target.stateOf(op.Rules.Collection)
	if err != nil {
		return err
	}
	if !op.Replace && !p.options.continuesRestore(&state.settings) {
		for i := range op.Items {
			op.Items[i].JSON = withoutFileMetadata(op.Items[i].JSON)
		}
		return nil
	}
	op.Restore = true
	op.WithFiles = !export.NoData
	op.WithCredentials = export.Credentials && p.options.credentials
	op.Exported = export.Exported
	if !op.Replace {
		return nil
	}
	// The memberships must stay if the entities will be rejected.
	err = p.options.target.read(func(v *storage.View) error { return p.options.checkMigrations(v, op.Rules.Collection) })
	if err != nil {
		return err
	}
	return p.prepareReplace(b, op)
}

// withoutFileMetadata removes the description of an entity's file, which the file's chunks provide.
func withoutFileMetadata(object []byte) []byte {
	b := jsontext.BuildObject(make([]byte, 0, len(object)))
	for m := range jsontext.Members(object) {
		if !m.Is(command.FileMetadata) {
			b.Key(m.Key).Raw(m.Value)
		}
	}
	return b.Finish()
}

// prepareReplace removes the memberships of the entities that op replaces, if the second pass will
// restore them. It also adds a warning to b for each entity that op will rename or delete, and
// locks the collections that restored roles would expose.
func (p *planner) prepareReplace(b *batch, op *command.ImportEntities) error {
	ids := make([]entity.ID, len(op.Items))
	for i := range op.Items {
		ids[i] = op.Items[i].ID
	}
	t := p.options.target
	err := t.read(func(v *storage.View) error {
		s, _, err := storage.SettingsByName(v, t.app.Number, op.Rules.Collection)
		if err != nil {
			return err
		}
		for i := range ids {
			item := &op.Items[i]
			warnings, err := t.conflictWarnings(v, &s, op, item, ids)
			if err != nil {
				return err
			}
			b.itemWarnings[item.Line] = append(b.itemWarnings[item.Line], warnings...)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if op.Rules.Collection == schema.Role.Type().Collection && p.options.export.Only == "" {
		if err := p.lockUnprotected(b); err != nil {
			return err
		}
	}
	hasMembers := slices.Contains(memberCollections, op.Rules.Collection)
	if !hasMembers || (p.options.export.Only != "" && !p.options.export.Connections) {
		return nil
	}
	if op.Rules.Collection == schema.User.Type().Collection {
		err = t.read(func(v *storage.View) error { return t.warnOfLaterGroups(v, b, ids, op.Exported) })
		if err != nil {
			return err
		}
	}
	for len(ids) > 0 {
		out, err := t.handlers.do(t.ctx, t.app.Number, command.DropMemberships{IDs: ids})
		if err != nil {
			return err
		}
		ids = ids[out.Handled:]
	}
	return nil
}

// lockUnprotected locks the data collections that have no read rule, because later permissions may
// have been their only protection.
func (p *planner) lockUnprotected(b *batch) error {
	return p.options.target.lockOthers(b, "it has no read rule and the restored permissions could expose it", func(collection string, rules *entity.RowRules) (bool, error) {
		return !p.options.renames.IsBuiltIn(collection) && rules[entity.RuleRead].Tree == "", nil
	})
}

// restoreTarget reads and changes the application that a restore writes to. It is valid for one
// request.
type restoreTarget struct {
	ctx      context.Context
	handlers *Handlers
	app      App
}

func (t *restoreTarget) read(f func(*storage.View) error) error {
	return t.handlers.read(t.ctx, t.app.Number, f)
}

// applyPlan applies the operations that plan derives from a view, one at a time.
func (t *restoreTarget) applyPlan(plan func(*storage.View) ([]command.Op, error)) error {
	var ops []command.Op
	err := t.read(func(v *storage.View) (err error) {
		ops, err = plan(v)
		return err
	})
	if err != nil {
		return err
	}
	for _, op := range ops {
		if _, err := t.handlers.do(cluster.KeepRevision(t.ctx), t.app.Number, op); err != nil {
			return err
		}
	}
	return nil
}

// recheck makes the server check the constraints of a collection that has restored entities.
func (t *restoreTarget) recheck(collection string) error {
	return t.applyPlan(func(v *storage.View) ([]command.Op, error) {
		return collections.RecheckOps(v, t.app.Number, collection)
	})
}

// awaitState returns the state of a collection once its settings can be changed. If deletions is
// true, it also waits for the tasks that could delete restored entities.
func (t *restoreTarget) awaitState(collection string, deletions bool) (s collectionState, err error) {
	for attempt := 0; ; attempt++ {
		var deleting bool
		err = t.read(func(v *storage.View) (err error) {
			s, err = readCollectionState(v, t.app.Number, collection)
			if err != nil {
				return err
			}
			if deletions {
				deleting, err = isDeleting(v, t.app.Number, collection)
			}
			return err
		})
		if err != nil {
			return s, err
		}
		if !s.settings.Dropping && len(s.settings.Older) < entity.MaxPlans && !deleting {
			return s, nil
		}
		if !backoff.Sleep(t.ctx, backoff.Delay(10*time.Millisecond, time.Second, attempt)) {
			return s, fault.New(fault.Overloaded, "cannot restore collection %s until a drop, clear, reindex or cascade has finished; retry later", collection)
		}
	}
}

// isDeleting reports whether a task is clearing a collection or cascading any deletion.
func isDeleting(v *storage.View, app entity.AppID, collection string) (bool, error) {
	cascade, found, err := tables.Tasks.Get(v, entity.CascadeTask(app))
	if err != nil {
		return true, err
	}
	if found && cascade.State == entity.TaskReady {
		return true, nil
	}
	clears, err := storage.TasksOfKind(v, app, entity.TaskClear)
	return slices.ContainsFunc(clears, func(task entity.Task) bool {
		walk, err := entity.DecodeWalk(task.Body) // A task with a malformed body deletes nothing.
		return err == nil && task.State == entity.TaskReady && walk.Collection == collection
	}), err
}

// resetRoles ensures that a role that the export lacks grants nothing to all callers. It deletes
// the initial roles of an application without data, and otherwise revokes the public roles'
// permissions.
func (t *restoreTarget) resetRoles() error {
	used, _, err := t.handlers.keepsSettings(t.ctx, t.app.Number, false)()
	if err != nil {
		return err
	}
	names := directory.PublicRoles()
	if !used {
		for _, role := range auth.DefaultRoles(auth.Application{}) {
			if !slices.Contains(names, role.Name) {
				names = append(names, role.Name)
			}
		}
	}
	return t.applyPlan(func(v *storage.View) (ops []command.Op, err error) {
		roles, _, err := storage.ReadCollectionID(v, t.app.Number, "roles")
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			role, found, err := storage.ReadEntityByAlias(v, t.app.Number, roles, "name", name)
			var held []string
			if found && used {
				held, err = tables.Keys(v, tables.Grants.In(t.app.Number).Of(role.ID))
			}
			switch {
			case err != nil:
				return nil, err
			case found && !used:
				ops = append(ops, command.DeleteEntity{Collection: "roles", Target: command.Target{ID: role.ID}})
			case len(held) > 0:
				ops = append(ops, command.SetPermissions{Collection: "roles", Owner: role.ID, Remove: held})
			}
		}
		return ops, nil
	})
}

// maxQuotedRuleBytes limits the total size of the former rules in the warnings of lockOthers.
const maxQuotedRuleBytes = 256 << 10

// lockOthers locks the collections that the restored roles would expose, and adds warnings to b.
// The exported collections are already locked, so exposes can match only collections outside the
// export.
func (t *restoreTarget) lockOthers(b *batch, reason string, exposes func(collection string, rules *entity.RowRules) (bool, error)) error {
	return t.applyPlan(func(v *storage.View) (ops []command.Op, err error) {
		quoted := 0
		all, err := storage.Collections(v, t.app.Number)
		for _, c := range all {
			s, err := storage.ReadSettings(v, t.app.Number, c.ID)
			if err != nil {
				return nil, err
			}
			if exposed, err := exposes(c.Name, &s.Rules); err != nil {
				return nil, err
			} else if exposed {
				ops = append(ops, command.PutSettings{Collection: c.Name, Task: entity.NewID(), By: "import", Rules: lockedRules()})
				if len(b.warnings) >= maxErrors {
					continue
				}
				rules := cmp.Or(string(transfer.SettingsOf(&s).Rules), "null")
				quoted += len(rules)
				if quoted > maxQuotedRuleBytes {
					rules = "omitted from this long report"
				}
				b.warnings = append(b.warnings, fmt.Sprintf("collection %s is not in the export and was locked, because %s; its rules were %s", c.Name, reason, rules))
			}
		}
		return ops, err
	})
}

// warnOfLaterGroups adds a warning to b for each group that was created after the export and has
// one of the users as a member, and for each admin of a team among them. The restore removes these
// memberships like all others, because a group can grant permissions.
func (t *restoreTarget) warnOfLaterGroups(v *storage.View, b *batch, users []entity.ID, exported int64) error {
	app := t.app.Number
	teams := map[entity.End]entity.ID{} // the groups seen so far; zero unless the group is a later team
	for _, user := range users {
		groups, err := groupsOf(v, app, user)
		if err != nil {
			return err
		}
		for _, group := range groups {
			team, seen := teams[group]
			if !seen {
				team, err = warnOfLaterGroup(v, b, app, group, exported)
				if err != nil {
					return err
				}
				teams[group] = team
			}
			var role string
			if !team.IsZero() {
				if role, err = storage.RoleIn(v, app, user, team); err != nil {
					return err
				}
			}
			if len(b.warnings) >= maxErrors {
				return nil
			}
			if role == entity.TeamAdmin {
				b.warnings = append(b.warnings, fmt.Sprintf("team %s lost its admin %s", team, user))
			}
		}
	}
	return nil
}

// groupsOf returns the groups of a user, who need not exist.
func groupsOf(v *storage.View, app entity.AppID, user entity.ID) ([]entity.End, error) {
	end, found, err := storage.LocateID(v, app, user)
	if err != nil || !found {
		return nil, err
	}
	verb, known, err := storage.VerbID(v, app, entity.VerbGroups)
	if err != nil || !known {
		return nil, err
	}
	return storage.Edges(v, app, end, keys.Outbound, verb)
}

// warnOfLaterGroup adds a warning to b if a group was created at or after a time in Unix
// milliseconds. It returns the ID of such a group if it is a team, and otherwise zero.
func warnOfLaterGroup(v *storage.View, b *batch, app entity.AppID, group entity.End, since int64) (team entity.ID, err error) {
	e, found, err := storage.ReadEntity(v, app, group.Collection, group.Seq)
	if err != nil {
		return team, err
	}
	if !found || e.Created < since {
		return team, nil
	}
	_, isTeam, err := tables.Teams.In(app).Get(v, e.ID)
	path, _ := jsontext.FindText(e.JSON, "path")
	name := fmt.Sprintf("group %.200s (%s)", path, e.ID)
	if isTeam {
		team, name = e.ID, "team "+e.ID.String()
	}
	b.warnings = append(b.warnings, name+" was created after the export and lost its restored members; add them again or delete it")
	return team, err
}

// conflictWarnings returns a warning for each entity that has the ID or a unique value of an item,
// unless that entity is among those that the same command restores.
func (t *restoreTarget) conflictWarnings(v *storage.View, s *entity.Settings, op *command.ImportEntities, item *command.ImportItem, restored []entity.ID) (warnings []string, err error) {
	collection, _, found, err := storage.Locate(v, t.app.Number, item.ID)
	if err != nil {
		return nil, err
	}
	if found && collection != op.Rules.Collection {
		warnings = append(warnings, fmt.Sprintf("entity %s was moved from %s back to %s", item.ID, collection, op.Rules.Collection))
	}
	others, err := namesakes(v, t.app.Number, s, &op.Rules, item.JSON)
	for _, other := range others {
		switch {
		case slices.Contains(restored, other.ID):
		case s.Plan.OrdinaryName && other.Modified <= op.Exported:
			warnings = append(warnings, fmt.Sprintf("%s %s has the same owner and name as the restored entity %s; rename or delete one of them", op.Rules.Type, other.ID, item.ID))
		default:
			warnings = append(warnings, fmt.Sprintf("%s %s lost its name or another unique value to the restored entity %s", op.Rules.Type, other.ID, item.ID))
		}
	}
	return warnings, err
}

// namesakes returns stored entities that have a unique value of an object or, if names are unique
// per owner, its owner and name. It omits their JSON. s holds the settings of the collection.
func namesakes(v *storage.View, app entity.AppID, s *entity.Settings, rules *command.Rules, object []byte) (list []entity.Entity, err error) {
	c, exists, err := storage.ReadCollectionID(v, app, rules.Collection)
	if err != nil || !exists {
		return nil, err
	}
	add := func(e entity.Entity, found bool, failed error) {
		if err = cmp.Or(err, failed); found {
			e.JSON = nil
			list = append(list, e)
		}
	}
	if key := s.Plan.NameKey(); key != nil {
		if hash, state, _ := index.KeyOf(nil, key, object); state == index.KeyPresent { // Without a meter, KeyOf cannot fail.
			var seqs []entity.Seq
			seqs, err = storage.Constrained(v, app, c, key.Number, hash[:], 0, 2)
			for _, seq := range seqs {
				add(storage.ReadEntity(v, app, c, seq))
			}
		}
	}
	for _, property := range rules.Unique {
		if value, ok := jsontext.FindText(object, property); ok && !s.Plan.OrdinaryName {
			for _, held := range rules.Unique {
				add(storage.ReadEntityByAlias(v, app, c, held, value))
			}
		}
	}
	return list, err
}
