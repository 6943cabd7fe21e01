package data

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// priceDeclaration is the cost of validating and compiling one name or constraint of a model.
const priceDeclaration = work.Microsecond

func putAppModel(tx *Tx, a *entity.AppModel) {
	tables.AppModel.In(tx.App).Put(tx.Batch, *a)
}

// settingsOrigin specifies where new settings come from.
type settingsOrigin bool

const (
	declared settingsOrigin = false
	// restored settings were valid when they were exported. They arrive in several commands, so the
	// checks that involve other collections or stored entities do not apply.
	restored settingsOrigin = true
)

// Configure applies a [command.Configure].
func Configure(tx *Tx, op *command.Configure) (txn.Result, error) {
	if err := configureApplication(tx, op); err != nil {
		return txn.Result{}, err
	}
	origin := declared
	if op.Restore {
		origin = restored
	}
	for i := range op.Collections { // Renames come first, because references depend on them.
		if err := renameBuiltIn(tx, &op.Collections[i]); err != nil {
			return txn.Result{}, err
		}
	}
	var saved []savedRules
	for i := range op.Collections {
		if err := configureCollection(tx, &op.Collections[i], origin, &saved); err != nil {
			return txn.Result{}, err
		}
	}
	// Check the references last, because they may involve several changed or dropped collections.
	for _, name := range op.Drop {
		if err := startDrop(tx, name, &saved); err != nil {
			return txn.Result{}, err
		}
	}
	if err := resolveSaved(tx, origin, saved...); err != nil {
		return txn.Result{}, err
	}
	for _, name := range op.Drop {
		if err := checkUnreferenced(tx, name); err != nil {
			return txn.Result{}, err
		}
	}
	for i := range op.Collections {
		if err := validateLinks(tx, op.Collections[i].Settings.Collection, origin); err != nil {
			return txn.Result{}, err
		}
	}
	if err := tx.CheckBudget(); err != nil {
		return txn.Result{}, err
	}
	if !op.DryRun {
		return txn.Result{}, nil
	}
	return txn.Result{}, command.Reject(fault.PreconditionFailed, "dry run succeeded; nothing was changed")
}

// configureApplication runs the preliminary operations and stores the application-wide settings.
func configureApplication(tx *Tx, op *command.Configure) error {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return err
	}
	for _, before := range op.Before {
		if _, err := tx.Apply(before); err != nil {
			return err
		}
	}
	a, err := tx.Finder.AppModel()
	if err != nil {
		return err
	}
	if err := checkRevision(tx, op.IfRevision, a.Revision); err != nil {
		return err
	}
	a.Revision++
	a.NameKeys = op.NameKeys || (a.NameKeys && (!op.Restore || op.Teams == nil))
	if op.AutoCreate != nil {
		a.NoAutoCreate = !*op.AutoCreate
	}
	if op.Teams != nil {
		a.Teams = *op.Teams
	}
	if err := checkTeamSettings(tx, &a.Teams); err != nil {
		return err
	}
	putAppModel(tx, &a)
	tx.edges.TouchTeams() // The command may disable teams, or hide properties of teams and users.
	return nil
}

// configureCollection changes the settings of one collection, and adds it to saved.
func configureCollection(tx *Tx, change *command.CollectionChange, origin settingsOrigin, saved *[]savedRules) error {
	c, err := tx.Finder.Open(change.Settings.Collection, nil)
	if err != nil {
		return err
	}
	next, err := nextSettings(tx, c, &change.Settings, true)
	if err != nil {
		return err
	}
	if origin == declared {
		keepRestoreLock(c, &next)
	} else if change.Settings.By == "" {
		next.Declared, next.Updated = false, 0
	}
	before := c.Settings
	next.Modeled = true
	change.ApplyTo(&next.Model)
	enablesUniqueName := before.Model.OrdinaryName && !next.Model.OrdinaryName
	if enablesUniqueName && c.Count > 0 && origin == declared {
		return command.Reject(fault.IllegalArgument, "uniqueName can be enabled only while collection %s is empty", c.Name)
	}
	if origin == declared {
		if err := checkConstants(tx, c, &next); err != nil {
			return err
		}
	}
	*saved = append(*saved, savedRules{c.Name, before.Rules, change.Settings.By == importAuthor, before.Model})
	if err := expandRules(&next); err != nil {
		return err
	}
	if err := completeModel(tx, c, &next, origin); err != nil {
		return err
	}
	if err := listTimes(tx, c, &next, change, origin); err != nil {
		return err
	}
	if err := checkDeleteActions(tx, c, &next); err != nil {
		return err
	}
	if err := applySettings(tx, c, next, change.Settings.Task); err != nil {
		return err
	}
	if err := listGuestRead(tx, c.Name, before.Model.GuestRead, next.Model.GuestRead); err != nil {
		return err
	}
	if err := continueSequences(tx, c, &before.Plan, &next.Plan); err != nil {
		return err
	}
	for i := range before.Plan.Constraints {
		if old := &before.Plan.Constraints[i]; old.Kind == entity.SequenceConstraint && next.Plan.Constraint(old.Number) == nil {
			tx.Batch.DeleteRange(constraints.Counters(c, old.Number).Range(c.Partition))
		}
	}
	return linkReferrers(tx, c, before.Plan.Constraints, next.Plan.Constraints)
}

// completeModel numbers the constraints of a collection's new settings, validates the model and
// derives the remaining settings from it. An existing constraint keeps its number.
func completeModel(tx *Tx, c *catalog.Collection, next *entity.Settings, origin settingsOrigin) error {
	m := &next.Model
	names := len(m.ReadOnly) + len(m.Immutable) + len(m.Hidden) + len(m.Public) + len(m.Writable) + len(m.Choices) + len(m.Thumbnails) + len(m.Words.Paths)
	constraints := len(m.AllKeys()) + len(m.References) + len(m.Sequences) + len(m.Search) + len(m.Vectors)
	tx.Meter.Add(3 * model.NamesCost(m)) // Validating and compiling fold each name repeatedly.
	if err := tx.Charge(work.Of(names+constraints*(4+constraints/4), priceDeclaration) + work.Of(len(m.Defaults), txn.PriceRuleByte)); err != nil {
		return err
	}
	next.Plan.OrdinaryName, next.Plan.Constraints = m.OrdinaryName, model.Constraints(m)
	next.Plan.Words = model.PlannedWords(m)
	for i := range next.Plan.Constraints {
		k := &next.Plan.Constraints[i]
		k.ListsExempt = k.Kind == entity.KeyConstraint && tx.Has(protocol.ExemptLists)
		if at := slices.IndexFunc(c.Settings.Plan.Constraints, func(o entity.Constraint) bool { return k.Same(&o) }); at >= 0 {
			k.Number = c.Settings.Plan.Constraints[at].Number
			k.AllScripts = c.Settings.Plan.Constraints[at].AllScripts
			k.Symbols = c.Settings.Plan.Constraints[at].Symbols
			k.AwaitsListing = c.Settings.Plan.Constraints[at].AwaitsListing
			// The mark needs a reindex, which is justified only if a restore may store exempt entities.
			k.ListsExempt = c.Settings.Plan.Constraints[at].ListsExempt || (k.ListsExempt && origin == restored)
			continue
		}
		next.Composites++
		k.Number = next.Composites
		k.AllScripts = k.Kind == entity.SearchConstraint
		k.Symbols = k.Kind == entity.SearchConstraint && tx.Has(protocol.SearchSymbols)
	}
	for _, k := range c.Settings.Plan.Constraints {
		if k.Kind == entity.LookupConstraint { // Only [linkLookups] changes these.
			next.Plan.Constraints = append(next.Plan.Constraints, k)
		}
	}
	slices.SortStableFunc(next.Plan.Constraints, func(a, b entity.Constraint) int { return cmp.Compare(a.Number, b.Number) })
	a, err := tx.Finder.AppModel()
	if err != nil {
		return err
	}
	if err := checkCreatorCascade(tx, c, next, origin); err != nil {
		return err
	}
	if origin == restored {
		a.Teams.Roles = comparedRoles(&next.Rules)
	}
	if err = model.Complete(tx.Meter, c.Name, next, &a); fault.Is(err, fault.IllegalArgument) {
		// The prefix is the path of the collection in a configuration file.
		return command.Reject(fault.IllegalArgument, "collections.%s: %s", c.Name, fault.ClientError(err))
	}
	return txn.RejectInvalid(err)
}

// checkConstants rejects changed defaults or a changed stamp with an integer that no write could
// store. It accepts imported settings, so that every export can be restored.
func checkConstants(tx *Tx, c *catalog.Collection, next *entity.Settings) error {
	if !tx.Has(protocol.ExactIntegers) || next.UpdatedBy == importAuthor {
		return nil
	}
	for _, s := range []struct{ name, before, after string }{
		{"defaults", c.Settings.Model.Defaults, next.Model.Defaults},
		{"stamp", c.Settings.Stamp, next.Stamp},
	} {
		if s.after != s.before && model.HasAmbiguousInteger([]byte(s.after)) {
			return command.Reject(fault.IllegalArgument, "collections.%s: integers in the setting %s must be between -2^63 and 2^63-1 "+
				"to be compared exactly; use a string", c.Name, s.name)
		}
	}
	return nil
}

// checkCreatorCascade rejects declared settings that add a [model.CreatorCascade].
func checkCreatorCascade(tx *Tx, c *catalog.Collection, next *entity.Settings, origin settingsOrigin) error {
	if !tx.Has(protocol.NoCreatorCascade) || origin != declared {
		return nil
	}
	name := model.CreatorCascade(c.Name, next)
	if name == "" || name == model.CreatorCascade(c.Name, &c.Settings) {
		return nil
	}
	return command.Reject(fault.IllegalArgument, "collections.%s: onDelete of reference %.100q must not be cascade, because it is stamped with ${user}, "+
		"and the creator of an account could delete it after the owner of its address has claimed it; use clear", c.Name, name)
}

// linkReferrers updates the Referrers of the collections that source targets, after the constraints
// of source have changed. It creates any target that does not exist.
func linkReferrers(tx *Tx, source *catalog.Collection, before, after []entity.Constraint) error {
	for i, k := range slices.Concat(before, after) {
		added, other := i >= len(before), after
		if added {
			other = before
		}
		if k.Kind != entity.ReferenceConstraint || slices.ContainsFunc(other, func(o entity.Constraint) bool { return o.Number == k.Number }) {
			continue
		}
		target, err := tx.Finder.Open(k.Target, nil)
		if err != nil {
			return err
		}
		if added {
			droppingErr := lookup.CheckNotDropping(target)
			chargeErr := tx.Charge(txn.PriceNewCollection)
			if err := cmp.Or(droppingErr, chargeErr); err != nil {
				return err
			}
		}
		if err := target.Register(); err != nil {
			return err
		}
		s := target.Settings
		referrer := entity.Referrer{Collection: source.Name, Number: k.Number}
		s.Referrers = slices.DeleteFunc(slices.Clone(s.Referrers), func(r entity.Referrer) bool { return r == referrer })
		if added {
			s.Referrers = append(s.Referrers, referrer)
		}
		target.SetSettings(s, target.Older)
	}
	return nil
}

// validateLinks checks the references from and to a collection against the settings at their other
// ends.
func validateLinks(tx *Tx, name string, origin settingsOrigin) error {
	c, err := tx.Peek(name)
	if err != nil {
		return err
	}
	for i := range c.Model().References {
		r := &c.Model().References[i]
		target, err := tx.Peek(r.Collection)
		if err := tx.CheckBudgetAfter(err); err != nil {
			return err
		}
		referrers := len(target.Settings.Referrers)
		if origin == restored && referrers > maxRestoredReferrers {
			return command.Reject(fault.IllegalArgument, "restored collection %s must be the target of at most %d references; "+
				"remove references to it from other collections and repeat the import", target.Name, maxRestoredReferrers)
		}
		if origin == declared && referrers > entity.MaxReferrers {
			return command.Reject(fault.IllegalArgument, "collection %s must be the target of at most %d references", target.Name, entity.MaxReferrers)
		}
		if err := model.ValidateLink(c.Name, r, target.Model()); err != nil && origin == declared {
			return command.RejectWith(err)
		}
	}
	if origin == restored {
		return nil
	}
	return tx.Finder.EachReferrer(c, func(source *catalog.Collection, r *model.Reference) error {
		err := model.ValidateLink(source.Name, r, c.Model())
		return tx.CheckBudgetAfter(txn.RejectInvalid(err))
	})
}

// startDrop denies all access to a collection and records the task that deletes its entities. The
// index plan is kept, because the entries of the entities must still be found. It adds the
// collection to saved.
func startDrop(tx *Tx, name string, saved *[]savedRules) error {
	renames, err := tx.Batch.Renames(tx.App)
	if err != nil {
		return err
	}
	if renames.IsBuiltIn(name) {
		return command.Reject(fault.IllegalArgument, "built-in collection %s cannot be dropped", name)
	}
	c, err := tx.Finder.Open(name, nil)
	if err != nil {
		return err
	}
	if !c.Live() {
		return nil
	}
	if !c.Settings.Dropping {
		if err := linkReferrers(tx, c, c.Settings.Plan.Constraints, nil); err != nil {
			return err
		}
	}
	if err := listGuestRead(tx, c.Name, c.Settings.Model.GuestRead, false); err != nil {
		return err
	}
	*saved = append(*saved, savedRules{collection: name, before: c.Settings.Rules})
	s, never := c.Settings, rule.Never()
	s.Dropping = true
	s.Rules = entity.RowRules{never, never, never, never}
	// Keep the hidden properties, because responses to earlier writes may still be pending.
	s.Model = entity.Model{Hidden: s.Model.Hidden, Renamed: s.Model.Renamed}
	s.Schema = ""
	s.Times = nil
	s.Unvalidated = nil
	c.SetSettings(s, c.Older)
	tx.Notify(c.ID)
	t := entity.Task{
		ID:   entity.HashID([]byte(entity.TaskDropCollection), binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(c.ID)), uint32(c.App))),
		Kind: entity.TaskDropCollection, App: c.App, Priority: entity.Normal, Total: c.Count,
		Body: entity.AppendWalk(nil, &entity.Walk{Collection: c.Name, Next: 1, Until: c.Next}),
	}
	return tx.RestartTask(&t)
}

// checkUnreferenced rejects the command if a reference or a rule needs a collection that is being
// dropped.
func checkUnreferenced(tx *Tx, name string) error {
	c, err := tx.Peek(name)
	if err != nil {
		return err
	}
	if len(c.Settings.Referrers) > 0 {
		return command.Reject(fault.Conflict, "cannot drop collection %s, because collection %s has a reference to it", name, c.Settings.Referrers[0].Collection)
	}
	if len(c.Settings.Dependents) > 0 {
		return command.Reject(fault.IllegalArgument, "cannot drop collection %s, because a rule of collection %s has a subquery on it", name, c.Settings.Dependents[0].Collection)
	}
	return nil
}

// FinishDrop applies a [command.FinishDrop].
func FinishDrop(tx *Tx, op *command.FinishDrop) (txn.Result, error) {
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	if !c.Settings.Dropping {
		return txn.Result{}, nil
	}
	if c.Count > 0 {
		return txn.Result{}, command.Reject(fault.Conflict, "collection %s still has %d entities", c.Name, c.Count)
	}
	if slices.ContainsFunc(c.Settings.Plan.Constraints, func(k entity.Constraint) bool { return k.Kind == entity.SequenceConstraint }) {
		lower, _ := constraints.Counters(c, 0).Range(c.Partition)
		_, upper := constraints.Counters(c, math.MaxUint32).Range(c.Partition)
		tx.Batch.DeleteRange(lower, upper)
	}
	tx.Notify(c.ID)
	return txn.Result{}, c.Drop()
}
