package data

import (
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file replaces index plans so that they cover the properties of a collection's read rule; see
// write/indexes.go.

// reindexNeedsPlan reports whether a requested reindex must create a new index plan. It returns
// false if the collection already has the maximum number of plans, so that the reindex can still
// run and retire the old ones.
func reindexNeedsPlan(c *catalog.Collection) (bool, error) {
	if c.Count == 0 || len(c.Settings.Older) >= entity.MaxPlans {
		return false, nil
	}
	required, err := c.ReadRuleProperties()
	return write.IsPlanOutdated(c, required), err
}

// replanOutdated replaces the index plans that a successful command found to be outdated. It runs
// after the command, because a plan must not change between building an entity's index entries and
// writing them.
func replanOutdated(tx *Tx) error {
	for _, name := range tx.Writer.TakeOutdated() {
		c, err := tx.Finder.Open(name, nil)
		if err == nil {
			err = tx.CheckTaskLimit()
		}
		// Check the task and plan limits first. applySettings also checks them, but only after an
		// expensive comparison of the plans.
		if err == nil && len(c.Settings.Older) < entity.MaxPlans {
			next := c.Settings
			next.Plan.GeoJSON = true
			err = applySettings(tx, c, next, replanTaskID(c))
		}
		// Ignore a rejection, which means that too many index plans or tasks are pending. The
		// command has already been applied and must not fail. The next write to the collection
		// attempts the replacement again.
		if err != nil && command.RejectionCause(err) == nil {
			return err
		}
	}
	return nil
}

// replanTaskID derives the ID of the reindex task that replaces a collection's current plan.
func replanTaskID(c *catalog.Collection) entity.ID {
	b := binary.BigEndian.AppendUint32(nil, uint32(c.App))
	b = binary.BigEndian.AppendUint32(b, uint32(c.ID))
	b = binary.BigEndian.AppendUint32(b, c.Settings.Plan.Generation)
	return entity.JobID(entity.HashID([]byte(entity.TaskReindex), b), c.Count)
}

// planRuleIndexes updates the index plan in the new settings so that it covers the properties of
// the new read rule. Changing IndexPlan.Required triggers a reindex, but the list matters only for
// partially indexed entities. The change is therefore postponed until the collection has such an
// entity.
func planRuleIndexes(c *catalog.Collection, next *entity.Settings) error {
	plan := &next.Plan
	plan.Required = c.Settings.Plan.Required
	var read *rule.Rule
	if tree := next.Rules[entity.RuleRead].Tree; tree != "" {
		var err error
		if read, err = rule.Decode(tree); err != nil {
			return err
		}
	}
	properties := model.RequiredProperties(read, next.Dependents)
	if c.PartiallyIndexed > 0 {
		plan.Required = properties
	}
	plan.Declared = slices.DeleteFunc(slices.Clone(plan.Declared), func(path string) bool { return write.IsObsoletePath(c, properties, path) })
	for _, property := range properties {
		if plan.Lacks(property) {
			plan.Declared = append(slices.Clip(plan.Declared), property)
		}
	}
	return nil
}
