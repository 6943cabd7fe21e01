package data

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/rowrules"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// When applies a [command.When].
func When(tx *Tx, op *command.When) (txn.Result, error) {
	*op = op.AsExact()
	change, changes := op.Op.(command.UpdateEntity)
	deletion, _ := op.Op.(command.DeleteEntity)
	if !changes {
		change.Rules = command.Rules{Collection: deletion.Collection, Type: "entity"}
		change.Target = deletion.Target
	}
	c, e, found, err := tx.Finder.LookUp(change.Rules.Collection, change.Rules.Unique, &change.Target)
	if err != nil {
		return txn.Result{}, err
	}
	if found {
		if found, err = isUpsertTarget(tx, c, &e, change.Create); err != nil {
			return txn.Result{}, err
		}
	}
	if err := checkVisible(tx, c, op, &e, found); err != nil {
		return txn.Result{}, err
	}
	if found {
		if err := tx.rules.CheckRead(c, &e); err != nil {
			return txn.Result{}, err
		}
		if err := checkConditions(tx, c, op, &change, &e); err != nil {
			return txn.Result{}, err
		}
	}
	if !changes {
		return DeleteEntity(tx, &deletion)
	}
	if found && op.IsCheckOnly() {
		e.JSON = bytes.Clone(e.JSON) // Copy the JSON because the next call to Find overwrites its buffer.
		return txn.ResultOf(c, e), nil
	}
	if !found && (len(op.Versions) > 0 || op.If != "") {
		// The operation has conditions that only an existing entity can satisfy, so it must not
		// create the entity.
		change.Create = nil
	}
	added, err := applyAddends(tx, c, &change, op, &e, found)
	if err != nil {
		return txn.Result{}, err
	}
	res, err := UpdateEntity(tx, &change)
	if err != nil {
		return res, err
	}
	if len(added) > 0 {
		if err := correctSums(tx, res.Entities[0].ID, op, added); err != nil {
			return txn.Result{}, err
		}
		res.Sums = added
		// Record a copy, because a retry must return the sums even if the entity has changed.
		updated := res.Entities[0]
		res.Entities = res.Entities[:0]
		res.Where = res.Where[:0]
		addCopy(tx, &res, c, updated)
	}
	return res, nil
}

// checkConditions rejects the command if an entity does not satisfy the conditions of op. The
// caller must be allowed to read the entity.
func checkConditions(tx *Tx, c *catalog.Collection, op *command.When, change *command.UpdateEntity, e *entity.Entity) error {
	reject := func(why string) error {
		return command.Reject(fault.PreconditionFailed, "%s %s%s", change.Rules.Type, displayName(change, e), why)
	}
	switch {
	case op.Absent:
		return reject(" exists")
	case len(op.Versions) > 0 && !slices.Contains(op.Versions, e.ETag()):
		return reject(" is at version " + e.ETag().String())
	case op.If == "":
		return nil
	}
	tx.Meter.Add(work.Of(len(op.If), txn.PriceRuleByte))
	condition, err := rule.DecodeCondition(op.If)
	if err != nil {
		return command.Reject(fault.IllegalArgument, "malformed condition")
	}
	if condition.UsesRoles() {
		return command.Reject(fault.IllegalArgument, "malformed condition")
	}
	if len(c.Settings.Times) > 0 {
		tx.Meter.Add(work.Of(len(op.If), txn.PriceRuleByte))
		condition = model.ConvertRuleTimes(condition, "", &c.Settings)
	}
	tx.Volume.Read += len(e.JSON)
	failed, err := condition.FailedPart(tx.Meter, &rule.Caller{}, e, rule.Stored)
	if err == nil && failed != "" {
		err = reject(": " + failed + " does not hold")
	}
	return rowrules.EvaluationError(err)
}

// displayName returns the alias or ID by which a command refers to an entity, for use in error
// messages.
func displayName(change *command.UpdateEntity, e *entity.Entity) string {
	if aliases := change.Target.Aliases; change.Target.ID.IsZero() && len(aliases) > 0 {
		return command.Excerpt(aliases[0].Value)
	}
	return e.ID.String()
}

// applyAddends computes the new value of each property that the operation increments, and returns
// the values as JSON numbers. It also writes them to change.Patch, or to change.Create if the
// entity does not exist.
func applyAddends(tx *Tx, c *catalog.Collection, change *command.UpdateEntity, op *command.When, e *entity.Entity, found bool) (sums []string, err error) {
	if len(op.Add) == 0 || (!found && change.Create == nil) {
		return nil, nil
	}
	if !found {
		e = nil
	}
	return tx.Writer.AddIncrements(tx.policy, c, change, op.Add, e)
}

// ReviseEntity applies a [command.ReviseEntity].
func ReviseEntity(tx *Tx, op *command.ReviseEntity) (txn.Result, error) {
	c, e, err := tx.Finder.FindExisting(op.Rules.Collection, op.Rules.Unique, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if err := tx.rules.CheckUpdate(c, &e); err != nil {
		return txn.Result{}, err
	}
	if e.Rev != op.Rev {
		return txn.Result{}, command.Reject(fault.Conflict, "entity was modified concurrently")
	}
	return UpdateEntity(tx, &command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.ID}, Patch: op.Patch})
}

// correctSums replaces the sums of increments with the values that a hook has stored instead. The
// result is null if the property is no longer a number.
func correctSums(tx *Tx, id entity.ID, op *command.When, sums []string) error {
	patch := tx.verdicts.PatchOf(id)
	for i := 0; patch != nil && i < len(sums); i++ {
		a := &op.Add[i]
		if err := tx.ChargeFind(patch, 2+strings.Count(a.Path(), ".")); err != nil {
			return err
		}
		path := a.Nested
		member, changed := jsontext.Find(patch, a.Property)
		if !changed && op.Exact {
			names := strings.Split(a.Property, ".")
			path = slices.Concat(names[1:], a.Nested)
			member, changed = jsontext.Find(patch, names[0])
		}
		if !changed {
			continue
		}
		for _, name := range path {
			member, _ = jsontext.Find(member.Value, name)
		}
		if first := jsontext.First(member.Value); first == '-' || (first >= '0' && first <= '9') {
			sums[i] = string(member.Value)
		} else {
			sums[i] = "null"
		}
	}
	return nil
}

// checkVisible rejects a conditional operation that tests or increments a property that the caller
// cannot read. If found is false, e is ignored.
func checkVisible(tx *Tx, c *catalog.Collection, op *command.When, e *entity.Entity, found bool) error {
	var id entity.ID
	if found {
		id = e.ID
	}
	mask := tx.Finder.MaskOf(c, id)
	if mask == nil {
		return nil
	}
	var paths []string
	tx.Meter.Add(work.Of(len(op.If), txn.PriceRuleByte))
	if op.If != "" {
		if condition, err := rule.DecodeCondition(op.If); err == nil { // checkConditions reports a malformed condition.
			paths = condition.AllProperties()
		}
	}
	for i := range op.Add {
		path := op.Add[i].Path()
		tx.Meter.Add(work.Of(len(path), txn.PriceUniqueByte))
		paths = append(paths, casefold.String(path))
	}
	return txn.RejectInvalid(mask.Check(paths...))
}
