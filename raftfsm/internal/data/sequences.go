package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// continueSequences lets each sequence that a migrating deployment adds to c continue the one that
// it replaces. The migrated entities alone do not show the numbers of deleted ones.
func continueSequences(tx *Tx, c *catalog.Collection, before, next *entity.IndexPlan) error {
	if !tx.Has(protocol.ContinuedSequences) || tx.trial == nil || !slices.Contains(tx.trial.migrated, c.Name) {
		return nil
	}
	removed := sequencesOnlyIn(before, next)
	for _, added := range sequencesOnlyIn(next, before) {
		replaced := slices.DeleteFunc(slices.Clone(removed), func(k entity.Constraint) bool {
			return scopeOf(before, &k) != scopeOf(next, &added)
		})
		// If only the reference is renamed, the sequence keeps its property.
		at := slices.IndexFunc(replaced, func(k entity.Constraint) bool { return k.Properties[0] == added.Properties[0] })
		if at >= 0 {
			replaced = replaced[at : at+1]
		}
		if len(replaced) == 0 {
			continue
		}
		if len(replaced) > 1 {
			return command.Reject(fault.IllegalArgument, "collections.%s: sequence %.100q could continue either of the removed sequences; rename one sequence per deployment", c.Name, added.Properties[0])
		}
		err := raiseCounters(tx, c, replaced[0].Number, added.Number)
		if txn.IsOverBudget(err) {
			return command.Reject(fault.IllegalArgument, "collections.%s: sequence %.100q has too many counters to be renamed; keep its name and that of its reference", c.Name, replaced[0].Properties[0])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sequencesOnlyIn returns the sequences of plan that other lacks.
func sequencesOnlyIn(plan, other *entity.IndexPlan) []entity.Constraint {
	return slices.DeleteFunc(slices.Clone(plan.Constraints), func(k entity.Constraint) bool {
		return k.Kind != entity.SequenceConstraint || other.Constraint(k.Number) != nil
	})
}

// scopeOf returns the collection whose entities each have a counter of a sequence, or "" if the
// sequence has a single counter.
func scopeOf(plan *entity.IndexPlan, sequence *entity.Constraint) string {
	for i := range plan.Constraints {
		k := &plan.Constraints[i]
		if k.Kind == entity.ReferenceConstraint && slices.Equal(k.Properties, sequence.Properties[1:]) {
			return k.Target
		}
	}
	return ""
}

// raiseCounters raises each counter of the sequence to, so that it is at least that of the sequence
// from. Both are constraint numbers.
func raiseCounters(tx *Tx, c *catalog.Collection, from, to uint32) error {
	type counter struct {
		per  entity.ID
		last entity.Counter
	}
	var former []counter
	err := tables.Scan(tx.Batch, constraints.Counters(c, from), entity.ID{}, func(per entity.ID, last entity.Counter) (bool, error) {
		former = append(former, counter{per, last})
		return true, tx.CheckBudget()
	})
	if err != nil {
		return err
	}
	counters := constraints.Counters(c, to)
	for _, old := range former {
		last, _, err := counters.Get(tx.Batch, old.per)
		if err := tx.CheckBudgetAfter(err); err != nil {
			return err
		}
		if old.last > last {
			counters.Put(tx.Batch, old.per, old.last)
		}
	}
	return nil
}
