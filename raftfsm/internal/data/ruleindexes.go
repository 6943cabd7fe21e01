package data

import (
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file ensures that the properties used by a collection's read rule are indexed
// (docs/design/indexes.md#large-entities).
//
// An entity that is too large is only partially indexed. IndexPlan.Required lists the properties
// that must be indexed even in such an entity. As long as a collection has no partially indexed
// entities, the list has no effect, so it is simply updated in the existing index plans when the
// first one is written. After that, changing the list requires a new plan and a reindex task.

// ruleIndexing is the per-command state for keeping read rule properties indexed.
type ruleIndexing struct {
	plan     entity.IndexPlan // scratch space for buildEntries
	outdated []string         // names of the collections that need a new plan after the command
}

// draftIndexing records whether the index entries of a pending write cover the properties of the
// read rule.
type draftIndexing struct {
	required  []string // properties used by the read rule
	oversized string   // a read rule property that is too large to be indexed, or "" if there is none
	// amendsPlan is set if the index entries were built with a list of required properties that
	// differs from the list in the stored index plan. The stored plan must then be updated when the
	// entity is written.
	amendsPlan bool
}

// buildEntries builds the index entries of a draft for the collection's current plan.
func buildEntries(tx *Tx, d *draft, c *catalog.Collection) error {
	plan := &c.Settings.Plan
	d.draftIndexing = draftIndexing{}
	var err error
	if d.required, err = c.ReadRuleProperties(); err != nil {
		return err
	}
	// Charge the work budget in advance for planOutdated, which compares each required property
	// with every field of the index plan.
	tx.Meter.Add(work.Of(len(d.required)*(len(plan.Fields)+len(plan.Declared)), txn.PriceFindByte))
	if !slices.Equal(d.required, plan.Required) {
		tx.indexing.plan = *plan
		plan = &tx.indexing.plan
		plan.Required = d.required
	}
	if err := buildVersion(tx, d, c, plan); err != nil {
		return err
	}
	d.oversized = d.entries.OmittedRequired()
	switch {
	case plan == &c.Settings.Plan || !d.entries.HasOmissions():
		return nil // The entries are already correct for the stored index plan, so they need not be rebuilt.
	case c.PartiallyIndexed == 0:
		d.amendsPlan = true
		return nil
	}
	// Rebuild the entries with the stored index plan, which stays in effect until ReplanOutdated
	// replaces it.
	return buildError(d.entries.Build(c.Layout(), &c.Settings.Plan, &d.entity))
}

// checkRuleIndexed rejects a write if a property used by the read rule is too large to be indexed.
// If such a write were allowed, the queries of all other users would have to load the entity to
// find out whether they may read it.
func checkRuleIndexed(tx *Tx, d *draft, c *catalog.Collection) error {
	if d.oversized == "" || tx.restoring {
		return nil
	}
	return command.Reject(fault.EntityTooLarge,
		"property %q is too large: properties in the read rule of collection %s must total at most %d bytes (each value counts as at least %d)",
		command.Excerpt(d.oversized), c.Name, index.MaxWeight, index.MinValueWeight)
}

// trackRuleIndexes keeps a collection's index plans consistent with its read rule. If d.amendsPlan
// is set, it adds the rule's properties to the plans. If the current plan is outdated, it marks the
// plan to be replaced after the command. It must be called for every entity that is written.
func trackRuleIndexes(tx *Tx, d *draft, c *catalog.Collection) {
	if d.amendsPlan {
		c.AmendPlans(d.required)
	}
	lacksPoints := !c.Settings.Plan.GeoJSON && d.entries.HasCoordinates()
	if lacksPoints || planOutdated(c, d.required) {
		markOutdated(tx, c)
	}
}

// markOutdated makes [ReplanOutdated] replace a collection's plan.
func markOutdated(tx *Tx, c *catalog.Collection) {
	if !slices.Contains(tx.indexing.outdated, c.Name) {
		tx.indexing.outdated = append(tx.indexing.outdated, c.Name)
	}
}

// planOutdated reports whether a collection must be reindexed to cover the properties that its read
// rule requires, and no others.
func planOutdated(c *catalog.Collection, required []string) bool {
	plan := &c.Settings.Plan
	return c.PartiallyIndexed > 0 && !slices.Equal(required, plan.Required) || slices.ContainsFunc(required, plan.Lacks) ||
		slices.ContainsFunc(plan.Declared, func(path string) bool { return isObsolete(c, required, path) })
}

// isObsolete reports whether a path is in [entity.IndexPlan.Declared] only because of a former
// rule. It must be removed, because the result of a lenient query depends on what is indexed.
func isObsolete(c *catalog.Collection, required []string, path string) bool {
	return !slices.Contains(required, path) && !model.IsAlwaysIndexed(c.Settings.Model.BuiltInName(c.Name), path)
}

// reindexNeedsPlan reports whether a requested reindex must create a new index plan. It returns
// false if the collection already has the maximum number of plans, so that the reindex can still
// run and retire the old ones.
func reindexNeedsPlan(c *catalog.Collection) (bool, error) {
	if c.Count == 0 || len(c.Settings.Older) >= entity.MaxPlans {
		return false, nil
	}
	required, err := c.ReadRuleProperties()
	return planOutdated(c, required), err
}

// ReplanOutdated replaces the index plans that a successful command found to be outdated. It runs
// after the command, because a plan must not change between building an entity's index entries and
// writing them.
func ReplanOutdated(tx *Tx) error {
	for _, name := range tx.indexing.outdated {
		c, err := Open(tx, name, nil)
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
	plan.Declared = slices.DeleteFunc(slices.Clone(plan.Declared), func(path string) bool { return isObsolete(c, properties, path) })
	for _, property := range properties {
		if plan.Lacks(property) {
			plan.Declared = append(slices.Clip(plan.Declared), property)
		}
	}
	return nil
}

// buildVersion builds the index entries for a new version of an entity.
//
// If the caller is an application user or a guest, the work is limited to less than half of the
// budget. This leaves enough budget for any later small update, which must read, merge and write
// the entity and build index entries for both the old and the new version. Without this limit, a
// user could store an entity, such as their own account, that is too expensive for an administrator
// to update.
func buildVersion(tx *Tx, d *draft, c *catalog.Collection, plan *entity.IndexPlan) error {
	limit := tx.Meter.Limit
	if tx.caller.subjectToRules && limit != 0 {
		tx.Meter.Limit = min(limit, tx.Meter.Used+versionBudget(tx, &d.entity))
	}
	err := d.entries.Build(c.Layout(), plan, &d.entity)
	tx.Meter.Limit = limit
	return buildError(err)
}

// versionBudget returns the work that [buildVersion] allows a user for the index entries of e.
func versionBudget(tx *Tx, e *entity.Entity) work.Units {
	update := tx.Budget/20 + work.Of(len(e.JSON), txn.PriceUpdateByte)
	return max(0, tx.Budget-update) / 2
}
