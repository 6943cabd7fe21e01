package data

import (
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// maskOf returns the mask of the entity's properties that the caller cannot read, or nil.
func maskOf(tx *Tx, c *catalog.Collection, id entity.ID) *model.Mask {
	if !tx.caller.subjectToRules {
		return nil
	}
	tx.Meter.Add(model.FoldCost(c.Settings.Model.Hidden, c.Settings.Model.Public))
	return model.MaskOf(&c.Settings, tx.caller.identity.User).For(id)
}

// maskEntity removes the properties that are hidden from the caller.
func maskEntity(tx *Tx, c *catalog.Collection, e *entity.Entity) {
	if mask := maskOf(tx, c, e.ID); mask != nil {
		tx.Meter.Add(mask.Cost(e.JSON))
		mask.Apply(e)
	}
}

// checkVisible rejects a conditional operation that tests or increments a property that the caller
// cannot read. If found is false, e is ignored.
func checkVisible(tx *Tx, c *catalog.Collection, op *command.When, e *entity.Entity, found bool) error {
	var id entity.ID
	if found {
		id = e.ID
	}
	mask := maskOf(tx, c, id)
	if mask == nil {
		return nil
	}
	var paths []string
	if tx.Meter.Add(work.Of(len(op.If), txn.PriceRuleByte)); op.If != "" {
		if condition, err := rule.DecodeCondition(op.If); err == nil { // checkConditions reports a malformed condition.
			paths = condition.AllProperties()
		}
	}
	for i := range op.Add {
		path := op.Add[i].Path()
		tx.Meter.Add(work.Of(len(path), txn.PriceUniqueByte))
		paths = append(paths, casefold.String(path))
	}
	return modelError(mask.Check(paths...))
}
