package constraints

import (
	"cmp"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// PlanCopy checks an entity against the constraints of a deployment's copy c, and returns the plan
// for storing it there. active is the collection that c will replace. The plan's writes are free.
func (k *Checker) PlanCopy(c, active *catalog.Collection, e Version) (Plan, error) {
	var plan Plan
	if err := k.claimKeys(&plan, c, Version{}, e); err != nil {
		return plan, err
	}
	for i := range c.Settings.Plan.Constraints {
		key := &c.Settings.Plan.Constraints[i]
		isNew := active.Settings.Plan.Constraint(key.Number) == nil
		if key.Kind != entity.KeyConstraint || (!isNew && key != plan.Violated) {
			continue
		}
		if err := k.CheckKeyIntegers(c, key, e.Entity); err != nil {
			return plan, err
		}
	}
	// Protocol 13 charges for the unique values even if a key is violated.
	rules := &command.Rules{Collection: c.Name, Type: "entity"}
	keyErr := CheckKeys(c, rules, e.Entries.InvalidKey(), plan.Violated)
	uniqueErr := k.CheckUnique(c, rules, e.Entity, e.Entries, nil, true)
	if err := cmp.Or(keyErr, uniqueErr); err != nil {
		return plan, err
	}
	for _, r := range c.Model().References {
		r.MemberOf = "" // A membership is required only when a reference is written.
		if err := k.planCopiedReference(&plan, c, e.Entity, &r); err != nil {
			return plan, err
		}
	}
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		if active.Settings.Plan.Constraint(s.Number) != nil {
			continue
		}
		if err := k.planNewSequence(&plan, c, e.Entity, s); err != nil {
			return plan, err
		}
	}
	return plan, nil
}

// planCopiedReference rejects an invalid reference. It records a target whose cascade is pending as
// missing instead, because the cascade may still delete or clear the entity.
func (k *Checker) planCopiedReference(plan *Plan, c *catalog.Collection, e *entity.Entity, r *model.Reference) error {
	values, err := k.tx.PropertyValues(e.JSON, append([]string{r.Property}, r.Match...)...)
	if err != nil {
		return err
	}
	ids, wellFormed, err := k.TargetsOf(r, values[0])
	if err != nil {
		return err
	}
	if !wellFormed {
		return errDangling(r)
	}
	for _, id := range ids {
		valid, err := k.isValidTarget(r, id, values[1:])
		if err != nil {
			return err
		}
		if valid {
			continue
		}
		pending, err := k.finder.IsBeingCascaded(r, id)
		if err != nil {
			return err
		}
		if !pending {
			return errDangling(r)
		}
		plan.Writes = append(plan.Writes, RecordWrite{Key: MissingTargets(c, r).Key(c.Partition, id)})
	}
	return nil
}

func (k *Checker) planNewSequence(plan *Plan, c *catalog.Collection, e *entity.Entity, s *model.Sequence) error {
	n, err := k.NumberingOf(e.JSON, s)
	if err != nil {
		return err
	}
	if n.Value == nil {
		return nil
	}
	// Protocol 13 charges for the counter even if the number is invalid.
	counterErr := k.planCounter(plan, c, nil, e, s)
	if err := n.check(s); err != nil {
		return err
	}
	return counterErr
}

// MissingTargets returns the deleted targets of a reference of the copy c.
func MissingTargets(c *catalog.Collection, r *model.Reference) tables.Table[entity.ID, struct{}] {
	return tables.MissingTargets.In(c.App).Of(tables.Constraint{Collection: c.ID, Number: r.Number})
}

// DanglingReason describes the violation of an entity in a copy whose reference r is invalid.
func DanglingReason(r *model.Reference) string {
	return fmt.Sprintf("property %s must be %s of a matching entity in collection %s", r.Name, model.ExpectedValue(&r.Reference), r.Collection)
}

func errDangling(r *model.Reference) error {
	return command.Reject(fault.InvalidReference, "%s", DanglingReason(r))
}

// CheckMigrated rejects the result of a migration if it is too large or changes one of the fixed
// properties.
func (k *Checker) CheckMigrated(original, migrated *entity.Entity, fixed []string) error {
	if err := revision.CheckSize(migrated.JSON); err != nil {
		return err
	}
	changed, err := k.Differ(original, migrated, fixed)
	if err != nil {
		return err
	}
	if !changed {
		return nil
	}
	for _, property := range fixed {
		changed, err := k.Differ(original, migrated, []string{property})
		if err != nil {
			return err
		}
		if changed {
			return command.Reject(fault.IllegalArgument,
				"a migration must not change property %s, because the server, a sequence or the match of a reference depends on it", property)
		}
	}
	return nil
}
