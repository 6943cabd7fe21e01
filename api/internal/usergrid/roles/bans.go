package roles

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// A rule such as ${groups} != 'banned' denies access to the members of a group. This file prevents
// the callers that are subject to rules from lifting such a ban. It examines commands instead of
// requests, because many routes lead to each command.

var groups = schema.Group.Type().Collection

// ProtectBans returns a proposer that rejects a command with Unauthorized if its caller is subject
// to rules, and if it could end a membership that a rule negates.
func ProtectBans(next cluster.Proposer, views cluster.Viewer) cluster.Proposer {
	return &banGuard{next: next, views: views}
}

type banGuard struct {
	next  cluster.Proposer
	views cluster.Viewer
}

// Propose implements [cluster.Proposer].
func (g *banGuard) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if !cmd.By.SubjectToRules || !mayLiftBan(cmd.Op) {
		return g.next.Propose(ctx, app, cmd)
	}
	var rejected command.Outcome
	err := cluster.Read(ctx, g.views, app, func(v *storage.View) (err error) {
		c := banCheck{view: v.Transient(), app: app, caller: cmd.By.User}
		rejected, err = c.checkCommand(cmd.Op)
		return err
	})
	if err != nil {
		return command.Outcome{}, err
	}
	if rejected.Fault != nil {
		return rejected, nil
	}
	return g.next.Propose(ctx, app, cmd)
}

// mayLiftBan reports whether [banCheck.check] must examine a part of op.
func mayLiftBan(op command.Op) bool {
	for part := range command.All(op) {
		switch part := part.(type) {
		case command.SetTeamMember, command.DeleteTeam, command.DeleteEntity, command.DeleteEntities:
			return true
		case command.Disconnect:
			if part.Verb == entity.VerbGroups {
				return true
			}
		}
		if targets, _ := groupUpdate(part); targets != nil {
			return true
		}
	}
	return false
}

// groupUpdate returns the groups that op updates and their patch, or nil if it updates none.
func groupUpdate(op command.Op) (targets []command.Target, patch []byte) {
	switch op := op.(type) {
	case command.UpdateEntity:
		if op.Rules.Collection == groups && len(op.Patch) > 0 {
			return []command.Target{op.Target}, op.Patch
		}
	case command.UpdateEntities:
		if op.Rules.Collection == groups {
			return targetsOf(op.IDs...), op.Patch
		}
	case command.ReviseEntity:
		return groupUpdate(command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.ID}, Patch: op.Patch})
	case command.Connect:
		return groupUpdate(command.UpdateEntity{Rules: op.Rules, Target: op.Target.Target, Patch: op.Patch})
	case command.UpdateTeam:
		return targetsOf(op.Team), op.Patch
	case command.AttachBlob:
		return groupUpdate(op.Change)
	}
	return nil, nil
}

func targetsOf(ids ...entity.ID) (targets []command.Target) {
	for _, id := range ids {
		targets = append(targets, command.Target{ID: id})
	}
	return targets
}

// banCheck examines the operations of one command.
type banCheck struct {
	view   *storage.View
	app    entity.AppID
	caller entity.ID
	cached *rule.Negations
}

func errBan(action string) error {
	return fault.New(fault.Unauthorized, "only an administrator may %s, because a rule denies access based on the membership", action)
}

// checkCommand returns the outcome that rejects op, or the zero value if op may be proposed.
func (c *banCheck) checkCommand(op command.Op) (command.Outcome, error) {
	items := []command.Op{op}
	batch, isBatch := op.(command.Batch)
	if isBatch {
		items = batch.Ops
	}
	for i, item := range items {
		for part := range command.All(item) {
			err := c.check(part)
			if fault.Is(err, fault.Unauthorized) {
				out := command.Outcome{Fault: fault.Wrap(cluster.ErrNotProposed, fault.Unauthorized, "%s", fault.ClientError(err).Message)}
				if isBatch {
					out.Handled = i + 1
				}
				return out, nil
			}
			if err != nil {
				return command.Outcome{}, err
			}
		}
	}
	return command.Outcome{}, nil
}

// check returns an Unauthorized error if op itself, without its nested operations, could lift a
// ban.
func (c *banCheck) check(op command.Op) error {
	switch op := op.(type) {
	case command.Disconnect:
		return c.checkDisconnect(&op)
	case command.SetTeamMember:
		return c.checkMember(op.User, op.Team, op.Role, op.User != c.caller)
	case command.DeleteTeam:
		return c.checkDeletion(groups, targetsOf(op.Team))
	case command.DeleteEntity:
		return c.checkDeletion(op.Collection, []command.Target{op.Target})
	case command.DeleteEntities:
		return c.checkDeletion(op.Collection, targetsOf(op.IDs...))
	}
	targets, patch := groupUpdate(op)
	for _, target := range targets {
		if err := c.checkUpdate(target, patch); err != nil {
			return err
		}
	}
	return nil
}

func (c *banCheck) checkDisconnect(op *command.Disconnect) error {
	if op.Verb != entity.VerbGroups {
		return nil
	}
	user, err := c.idOf(schema.User.Type().Collection, op.Source.Target)
	if err != nil {
		return err
	}
	for _, target := range op.Targets {
		group, err := c.idOf(groups, target.Target)
		if err != nil {
			return err
		}
		if err := c.checkMember(user, group, "", false); err != nil {
			return err
		}
	}
	return nil
}

// checkMember checks that a member may get a team role, or may be removed if the role is empty.
// byTeamAdmin specifies that the state machine accepts the change only from another member who is
// a team admin. Such a caller assigns the roles, and so may also take them away.
func (c *banCheck) checkMember(user, group entity.ID, role string, byTeamAdmin bool) error {
	negated, err := c.negations()
	if err != nil {
		return err
	}
	if role == "" && negated.HasGroup(group) {
		return errBan("remove a member from this group")
	}
	if byTeamAdmin {
		return nil
	}
	current, err := storage.RoleIn(c.view, c.app, user, group)
	if err != nil {
		return err
	}
	if negated.LosesRole(current, role) {
		return errBan("take the role " + current + " from this member")
	}
	return nil
}

// checkDeletion checks that deleting entities deletes no negated group.
func (c *banCheck) checkDeletion(collection string, targets []command.Target) error {
	if collection != groups {
		return c.checkCascade(collection, targets)
	}
	for _, target := range targets {
		group, err := c.idOf(groups, target)
		if err != nil {
			return err
		}
		isTeam, err := tables.Teams.In(c.app).Has(c.view, group)
		if err != nil {
			return err
		}
		negated, err := c.negations()
		if err != nil {
			return err
		}
		// Every member of a group that is not a team has the same role.
		if negated.HasGroup(group) || (!isTeam && negated.LosesRole(entity.TeamMember, "")) {
			return errBan("delete this group")
		}
		if err := c.checkMember(c.caller, group, "", false); err != nil {
			return err
		}
	}
	return c.checkCascade(collection, targets)
}

// checkCascade checks that no cascade can lead from the targets to a negated group.
//
// It relies only on the group's own references, which users cannot change. A batch or a concurrent
// request can change the name of the group's parent, or attach the parent to another entity.
func (c *banCheck) checkCascade(collection string, targets []command.Target) error {
	references, err := c.cascadingReferences(groups)
	if err != nil {
		return err
	}
	for _, r := range references {
		isAncestor, err := c.cascadesTo(collection, r.Collection)
		if err != nil {
			return err
		}
		if !isAncestor && collection != r.Collection {
			continue
		}
		negated, err := c.negations()
		if err != nil {
			return err
		}
		var parents []entity.ID
		for _, id := range negated.Groups {
			group, err := c.read(groups, command.Target{ID: id})
			if err != nil {
				return err
			}
			parents = append(parents, referencedIDs(&group, r.Property)...)
		}
		anyGroup := negated.AnyGroup || len(negated.Roles) > 0
		if !anyGroup && len(parents) == 0 {
			continue
		}
		isParent := func(t command.Target) bool { return slices.Contains(parents, t.ID) }
		if anyGroup || isAncestor || slices.ContainsFunc(targets, isParent) {
			return errBan("delete an entity whose cascade can reach a group")
		}
		if slices.ContainsFunc(targets, func(t command.Target) bool { return t.ID.IsZero() }) {
			return errBan("delete such an entity by its name instead of its UUID")
		}
	}
	return nil
}

// cascadesTo reports whether one or more cascading references lead from the collection dependent to
// the collection target.
func (c *banCheck) cascadesTo(target, dependent string) (bool, error) {
	reached := []string{dependent}
	for i := 0; i < len(reached); i++ {
		references, err := c.cascadingReferences(reached[i])
		if err != nil {
			return false, err
		}
		for _, r := range references {
			if r.Collection == target {
				return true, nil
			}
			if !slices.Contains(reached, r.Collection) {
				reached = append(reached, r.Collection)
			}
		}
	}
	return false, nil
}

// referencedIDs returns the UUIDs in a reference or a list of references.
func referencedIDs(e *entity.Entity, property string) (ids []entity.ID) {
	m, _ := jsontext.Find(e.JSON, property)
	values := [][]byte{m.Value}
	if jsontext.First(m.Value) == '[' {
		values = slices.Collect(jsontext.Elements(m.Value))
	}
	for _, value := range values {
		text, _ := jsontext.Member{Value: value}.Text()
		if id, ok := entity.ParseID(text); ok {
			ids = append(ids, id)
		}
	}
	return ids
}

// checkUpdate checks that a patch neither attaches a negated group to a cascade, nor changes a path
// that a rule names. After a change of the path, the next deployment would bind the rule to a new,
// empty group.
func (c *banCheck) checkUpdate(target command.Target, patch []byte) error {
	group, err := c.read(groups, target)
	if err != nil {
		return err
	}
	if group.ID.IsZero() {
		return nil
	}
	changes := func(property string) bool {
		sent, isSent := jsontext.Find(patch, property)
		stored, isStored := jsontext.Find(group.JSON, property)
		return isSent && (!isStored || !model.EqualJSON(sent.Value, stored.Value))
	}
	references, err := c.cascadingReferences(groups)
	if err != nil {
		return err
	}
	changesReference := slices.ContainsFunc(references, func(r entity.Reference) bool { return changes(r.Property) })
	if !changesReference && !changes("path") {
		return nil
	}
	negated, err := c.negations()
	if err != nil {
		return err
	}
	if slices.Contains(negated.Groups, group.ID) || (changesReference && negated.AnyGroup) {
		return errBan("change the path or a cascading reference of this group")
	}
	return nil
}

func (c *banCheck) cascadingReferences(collection string) (list []entity.Reference, err error) {
	settings, _, err := storage.SettingsByName(c.view, c.app, collection)
	for _, r := range settings.Model.References {
		if r.OnDelete == entity.Cascade {
			list = append(list, r)
		}
	}
	return list, err
}

// read returns the entity that t identifies, or the zero value if it does not exist.
func (c *banCheck) read(collection string, t command.Target) (entity.Entity, error) {
	col, exists, err := storage.ReadCollectionID(c.view, c.app, collection)
	if err != nil {
		return entity.Entity{}, err
	}
	if !exists {
		return entity.Entity{}, nil
	}
	if !t.ID.IsZero() {
		e, _, err := storage.ReadEntityByID(c.view, c.app, col, t.ID)
		return e, err
	}
	for _, alias := range t.Aliases {
		e, found, err := storage.ReadEntityByAlias(c.view, c.app, col, alias.Property, alias.Value)
		if err != nil {
			return e, err
		}
		if found {
			return e, nil
		}
	}
	return entity.Entity{}, nil
}

func (c *banCheck) idOf(collection string, t command.Target) (entity.ID, error) {
	if !t.ID.IsZero() {
		return t.ID, nil
	}
	e, err := c.read(collection, t)
	return e.ID, err
}

// negations returns the memberships that the active rules or those of a pending deployment negate.
func (c *banCheck) negations() (*rule.Negations, error) {
	if c.cached != nil {
		return c.cached, nil
	}
	negated := new(rule.Negations)
	added := map[string]bool{"": true} // Many collections have the default rules.
	add := func(rules *entity.RowRules) error {
		for _, row := range rules {
			if added[row.Tree] {
				continue
			}
			added[row.Tree] = true
			r, err := rule.Decode(row.Tree)
			if err != nil {
				return err
			}
			negated.Add(r)
		}
		return nil
	}
	if err := eachActiveRules(c.view, c.app, add); err != nil {
		return nil, err
	}
	if err := eachPendingRules(c.view, c.app, add); err != nil {
		return nil, err
	}
	c.cached = negated
	return negated, nil
}

func eachActiveRules(v *storage.View, app entity.AppID, visit func(*entity.RowRules) error) error {
	all, err := storage.Collections(v, app)
	if err != nil {
		return err
	}
	for i := range all {
		settings, err := storage.ReadSettings(v, app, all[i].ID)
		if err != nil {
			return err
		}
		if err := visit(&settings.Rules); err != nil {
			return err
		}
	}
	return nil
}

func eachPendingRules(v *storage.View, app entity.AppID, visit func(*entity.RowRules) error) error {
	_, pending, err := cluster.PendingConfigure(v, app)
	if err != nil {
		return err
	}
	for i := range pending.Collections {
		rules := pending.Collections[i].Settings.Rules
		if rules == nil {
			continue
		}
		if err := visit(rules); err != nil {
			return err
		}
	}
	return nil
}
