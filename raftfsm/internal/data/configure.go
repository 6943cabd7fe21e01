package raftfsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/work"
)

// priceDeclaration is the cost of validating and compiling one name or constraint of a model.
const priceDeclaration = work.Microsecond

// appModel returns an application's data modeling settings. The read is not metered, because
// commands of earlier protocols call it too, and their cost must not change.
func (m *Machine) appModel(app entity.AppID) (entity.AppModel, error) {
	return storage.ReadAppModel(m.batch.Batch, app)
}

func (m *Machine) putAppModel(app entity.AppID, a *entity.AppModel) {
	m.putModel(m.modelKey(app, keys.ModelApplication), a)
}

func (m *Machine) modelKey(app entity.AppID, typ byte, parts ...[]byte) []byte {
	return keys.Model(m.cfg.Partition, app, typ, parts...)
}

func (m *Machine) putModel(key []byte, value record.Record) {
	m.batch.Set(key, record.Append(nil, value))
}

// configure applies a [command.Configure]. It must run inside [Machine.atomically].
func (m *Machine) configure(cmd *command.Command, op *command.Configure) error {
	if err := m.configureApplication(cmd, op); err != nil {
		return err
	}
	for i := range op.Collections {
		if err := m.configureCollection(cmd, &op.Collections[i]); err != nil {
			return err
		}
	}
	// Check the references last, because they may involve several changed or dropped collections.
	for _, name := range op.Drop {
		if err := m.startDrop(cmd, name); err != nil {
			return err
		}
	}
	for _, name := range op.Drop {
		if err := m.checkUnreferenced(cmd.App, name); err != nil {
			return err
		}
	}
	for i := range op.Collections {
		if err := m.validateLinks(cmd.App, op.Collections[i].Settings.Collection); err != nil {
			return err
		}
	}
	if err := m.charge(0); err != nil || !op.DryRun {
		return err
	}
	return command.Reject(fault.PreconditionFailed, "dry run succeeded; nothing was changed")
}

// configureApplication runs the preliminary operations and stores the application-wide settings.
func (m *Machine) configureApplication(cmd *command.Command, op *command.Configure) error {
	if err := m.checkNotPurged(cmd.App); err != nil {
		return err
	}
	single := *cmd
	for _, single.Op = range op.Before {
		if _, err := m.dispatch(&single); err != nil {
			return err
		}
	}
	a, err := m.appModel(cmd.App)
	if err != nil {
		return err
	}
	if op.IfRevision != nil && *op.IfRevision != a.Revision {
		return command.Reject(fault.PreconditionFailed, "configuration of the application was modified concurrently")
	}
	a.Revision++
	a.NameKeys = a.NameKeys || op.NameKeys
	if op.AutoCreate != nil {
		a.NoAutoCreate = !*op.AutoCreate
	}
	if op.Teams != nil {
		a.Teams = *op.Teams
	}
	if err := m.checkTeamSettings(cmd.App, &a.Teams); err != nil {
		return err
	}
	m.putAppModel(cmd.App, &a)
	m.touchTeams(cmd.App) // The command may disable teams, or hide properties of teams and users.
	return nil
}

// configureCollection changes the settings of one collection.
func (m *Machine) configureCollection(cmd *command.Command, change *command.CollectionChange) error {
	c, err := m.open(cmd.App, change.Settings.Collection, nil)
	if err != nil {
		return err
	}
	next, err := m.nextSettings(cmd, c, &change.Settings, true)
	if err != nil {
		return err
	}
	before := c.Settings
	next.Modeled = true
	if change.ApplyTo(&next.Model); before.Model.OrdinaryName && !next.Model.OrdinaryName && c.Count > 0 {
		return command.Reject(fault.IllegalArgument, "uniqueName can be enabled only while collection %s is empty", c.Name)
	}
	if err := m.completeModel(c, &next); err != nil {
		return err
	}
	if err := m.applySettings(cmd, c, next, change.Settings.Task); err != nil {
		return err
	}
	for i := range before.Plan.Constraints {
		if old := &before.Plan.Constraints[i]; old.Kind == entity.SequenceConstraint && next.Plan.Constraint(old.Number) == nil {
			m.batch.DeleteRange(keys.ModelRange(c.Partition, c.App, keys.ModelSequence, keys.ConstraintPart(c.ID, old.Number)))
		}
	}
	return m.linkReferrers(c, before.Plan.Constraints, next.Plan.Constraints)
}

// completeModel numbers the constraints of a collection's new settings, validates the model and
// derives the remaining settings from it. An existing constraint keeps its number.
func (m *Machine) completeModel(c *catalog.Collection, next *entity.Settings) error {
	declared := &next.Model
	names := len(declared.ReadOnly) + len(declared.Immutable) + len(declared.Hidden) + len(declared.Public) + len(declared.Thumbnails)
	constraints := len(declared.Keys) + len(declared.References) + len(declared.Sequences) + len(declared.Search)
	m.meter.Add(3 * model.NamesCost(declared)) // Validating and compiling fold each name repeatedly.
	if err := m.charge(work.Of(names+constraints*(4+constraints/4), priceDeclaration) + work.Of(len(declared.Defaults), priceRuleByte)); err != nil {
		return err
	}
	next.Plan.OrdinaryName, next.Plan.Constraints = declared.OrdinaryName, model.Constraints(declared)
	for i := range next.Plan.Constraints {
		k := &next.Plan.Constraints[i]
		if at := slices.IndexFunc(c.Settings.Plan.Constraints, func(o entity.Constraint) bool { return k.Same(&o) }); at >= 0 {
			k.Number = c.Settings.Plan.Constraints[at].Number
			continue
		}
		next.Composites++
		k.Number = next.Composites
	}
	slices.SortStableFunc(next.Plan.Constraints, func(a, b entity.Constraint) int { return cmp.Compare(a.Number, b.Number) })
	a, err := m.appModel(c.App)
	if err != nil {
		return err
	}
	if err = model.Complete(&m.meter, c.Name, next, a.Teams.Roles); fault.Is(err, fault.IllegalArgument) {
		// The prefix is the path of the collection in a configuration file.
		return command.Reject(fault.IllegalArgument, "collections.%s: %s", c.Name, fault.ClientError(err).Message)
	}
	return modelError(err)
}

// modelError converts an error of package model to a rejection.
func modelError(err error) error {
	if err = overBudget(err); err == nil || isOverBudget(err) {
		return err
	}
	return command.RejectWith(err)
}

// linkReferrers updates the Referrers of the collections that source targets, after the constraints
// of source have changed. It creates any target that does not exist.
func (m *Machine) linkReferrers(source *catalog.Collection, before, after []entity.Constraint) error {
	for i, k := range slices.Concat(before, after) {
		added, other := i >= len(before), after
		if added {
			other = before
		}
		if k.Kind != entity.ReferenceConstraint || slices.ContainsFunc(other, func(o entity.Constraint) bool { return o.Number == k.Number }) {
			continue
		}
		target, err := m.open(source.App, k.Target, nil)
		if err == nil && added {
			err = cmp.Or(checkNotDropping(target), m.charge(priceNewCollection))
		}
		if err == nil {
			err = target.Register()
		}
		if err != nil {
			return err
		}
		s, referrer := target.Settings, entity.Referrer{Collection: source.Name, Number: k.Number}
		if s.Referrers = slices.DeleteFunc(slices.Clone(s.Referrers), func(r entity.Referrer) bool { return r == referrer }); added {
			s.Referrers = append(s.Referrers, referrer)
		}
		target.SetSettings(s, target.Older)
	}
	return nil
}

// validateLinks checks the references from and to a collection against the settings at their other
// ends.
func (m *Machine) validateLinks(app entity.AppID, name string) error {
	c, err := m.peek(app, name)
	if err != nil {
		return err
	}
	for i := range c.Model().References {
		r := &c.Model().References[i]
		target, err := m.peek(app, r.Collection)
		if err != nil {
			return err
		}
		if len(target.Settings.Referrers) > entity.MaxReferrers {
			return command.Reject(fault.IllegalArgument, "collection %s must be the target of at most %d references", target.Name, entity.MaxReferrers)
		}
		if err := model.ValidateLink(c.Name, r, target.Model()); err != nil {
			return command.RejectWith(err)
		}
	}
	return m.eachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		return modelError(model.ValidateLink(source.Name, r, c.Model()))
	})
}

// checkNotDropping rejects a write to a collection that is being dropped.
func checkNotDropping(c *catalog.Collection) error {
	if c.Settings.Dropping {
		return command.Reject(fault.Conflict, "collection %s is being dropped; retry later", c.Name)
	}
	return nil
}

// startDrop denies all access to a collection and records the task that deletes its entities. The
// index plan is kept, because the entries of the entities must still be found.
func (m *Machine) startDrop(cmd *command.Command, name string) error {
	if entity.IsBuiltIn(name) {
		return command.Reject(fault.IllegalArgument, "built-in collection %s cannot be dropped", name)
	}
	c, err := m.open(cmd.App, name, nil)
	if err != nil || !c.Live() {
		return err
	}
	if !c.Settings.Dropping {
		if err := m.linkReferrers(c, c.Settings.Plan.Constraints, nil); err != nil {
			return err
		}
	}
	s, never := c.Settings, rule.Never()
	s.Dropping, s.Rules = true, entity.RowRules{never, never, never, never}
	// Keep the hidden properties, because responses to earlier writes may still be pending.
	s.Model, s.Schema, s.Unvalidated = entity.Model{Hidden: s.Model.Hidden}, "", nil
	c.SetSettings(s, c.Older)
	m.noteChange(c.App, c.ID)
	t := entity.Task{
		ID:   entity.HashID([]byte(entity.TaskDropCollection), binary.BigEndian.AppendUint32(keys.CollectionPart(c.ID), uint32(c.App))),
		Kind: entity.TaskDropCollection, App: c.App, Priority: entity.Normal, Total: c.Count,
		Body: entity.AppendWalk(nil, &entity.Walk{Collection: c.Name, Next: 1, Until: c.Next}),
	}
	return m.restartTask(&t)
}

// restartTask stores t as a task that is due now. Any step in progress of a task with the same ID
// will be rejected.
func (m *Machine) restartTask(t *entity.Task) error {
	old, known, err := storage.ReadTask(m.batch, t.ID)
	if err != nil {
		return err
	}
	if t.State, t.Created = entity.TaskReady, m.time; known {
		t.Revision = old.Revision + 1
	}
	return m.recordTask(t)
}

// checkUnreferenced rejects the command if a reference targets a collection that is being dropped.
func (m *Machine) checkUnreferenced(app entity.AppID, name string) error {
	c, err := m.peek(app, name)
	if err == nil && len(c.Settings.Referrers) > 0 {
		err = command.Reject(fault.Conflict, "cannot drop collection %s, because collection %s has a reference to it", name, c.Settings.Referrers[0].Collection)
	}
	return err
}

func (m *Machine) finishDrop(cmd *command.Command, op *command.FinishDrop) error {
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil || !c.Settings.Dropping {
		return err
	}
	if c.Count > 0 {
		return command.Reject(fault.Conflict, "collection %s still has %d entities", c.Name, c.Count)
	}
	if slices.ContainsFunc(c.Settings.Plan.Constraints, func(k entity.Constraint) bool { return k.Kind == entity.SequenceConstraint }) {
		m.batch.DeleteRange(keys.ModelRange(c.Partition, c.App, keys.ModelSequence, keys.CollectionPart(c.ID)))
	}
	m.noteChange(c.App, c.ID)
	return c.Drop()
}
