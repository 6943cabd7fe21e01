package write

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file builds index entries, and ensures that the properties used by a collection's read rule
// are indexed (docs/design/indexes.md#large-entities).
//
// An entity that is too large is only partially indexed. IndexPlan.Required lists the properties
// that must be indexed even in such an entity. As long as a collection has no partially indexed
// entities, the list has no effect, so it is simply updated in the existing index plans when the
// first one is written. After that, changing the list requires a new plan and a reindex task.

// indexing describes how the index entries of a draft were built.
type indexing struct {
	collection entity.CollectionID // ID in the keys, which is provisional for a new collection
	required   []string            // properties used by the read rule
	oversized  string              // a required property that is too large to be indexed, or ""
	// amendsPlan is set if the entries were built with another list of required properties than that
	// of the stored plan, which must then be updated.
	amendsPlan bool
}

// buildEntries builds the index entries of d.next for the collection's current plan.
func (w *Writer) buildEntries(d *Draft) error {
	c := d.collection
	storedPlan := &c.Settings.Plan
	required, err := c.ReadRuleProperties()
	if err != nil {
		return err
	}
	d.indexing = indexing{collection: c.Layout().ID, required: required}
	d.next.Generation = storedPlan.Generation
	// IsPlanOutdated compares each required property with every field of the plan.
	w.tx.Meter.Add(work.Of(len(required)*(len(storedPlan.Fields)+len(storedPlan.Declared)), txn.PriceFindByte))
	plan := storedPlan
	if !slices.Equal(required, storedPlan.Required) {
		w.plan = *storedPlan
		w.plan.Required = required
		plan = &w.plan
	}
	if err := w.buildWithinUserLimit(d, plan); err != nil {
		return err
	}
	d.indexing.oversized = d.after.OmittedRequired()
	if plan == storedPlan || !d.after.HasOmissions() {
		return nil
	}
	if c.PartiallyIndexed == 0 {
		d.indexing.amendsPlan = true
		return nil
	}
	// The stored plan stays in effect until the end of the command.
	return buildError(d.after.Build(c.Layout(), storedPlan, &d.next))
}

// buildWithinUserLimit builds the index entries of d.next.
//
// If the caller is a user or a guest, the work is limited to less than half of the budget. This
// leaves enough for any later small update, which must read, merge and write the entity and build
// the entries of both versions. Without this limit, a user could store an entity, such as their own
// account, that is too expensive for an administrator to update.
func (w *Writer) buildWithinUserLimit(d *Draft, plan *entity.IndexPlan) error {
	build := func() error { return d.after.Build(d.collection.Layout(), plan, &d.next) }
	if !w.tx.By.SubjectToRules {
		return buildError(build())
	}
	return buildError(w.tx.Budget.AtMost(w.userLimit(&d.next), build))
}

// userLimit returns the work that a user may spend on the index entries of e.
func (w *Writer) userLimit(e *entity.Entity) work.Units {
	amount := w.tx.Budget.Amount()
	update := amount/20 + work.Of(len(e.JSON), txn.PriceUpdateByte)
	return max(0, amount-update) / 2
}

// buildBothVersions builds d.before and d.after. If possible, both sets lack the entries of
// unchanged properties (docs/design/indexes.md#updates).
func (w *Writer) buildBothVersions(d *Draft) error {
	c := d.collection
	if d.old.Generation == c.Settings.Plan.Generation {
		used := w.tx.Meter.Used()
		uses := c.Uses()
		changes := new(index.Changes)
		done, err := w.buildChanges(d, changes)
		if err != nil {
			return err
		}
		if done {
			return nil
		}
		// The discarded builds are free, because the limit for users reserves the budget for only two.
		w.tx.Budget.RefundTo(used + changes.Overhead())
		c.ForgetUses(uses)
	}
	if err := w.buildEntries(d); err != nil {
		return err
	}
	return buildStoredEntries(&d.before, c, d.old)
}

// buildChanges is like [Writer.buildBothVersions], but returns false if all entries must be built.
func (w *Writer) buildChanges(d *Draft, changes *index.Changes) (done bool, err error) {
	c, meter := d.collection, w.tx.Meter
	skippedNames := w.tx.Budget.Amount() / 16 // work of looking up the names of skipped properties
	maxWork := meter.Used() + w.userLimit(&d.next) - skippedNames
	comparable, err := changes.Compare(meter, d.old.JSON, d.next.JSON)
	if !comparable {
		return false, txn.OverBudget(err)
	}
	c.Changes = changes
	defer func() { c.Changes = nil }()
	if err := w.buildEntries(d); err != nil {
		return false, err
	}
	// Without the limit, many small updates could create an entity that is too expensive to reindex.
	if changes.IsTooCostly() || meter.Used()+d.after.SkippedCost() > maxWork {
		return false, nil
	}
	if err := buildStoredEntries(&d.before, c, d.old); err != nil {
		return false, err
	}
	return !changes.IsTooCostly() && index.Comparable(&d.before, &d.after), nil
}

// buildStoredEntries rebuilds the index entries of a stored entity in set.
func buildStoredEntries(set *index.Set, c *catalog.Collection, e *entity.Entity) error {
	plan, err := c.Plan(e)
	if err != nil {
		return err
	}
	err = set.Build(&c.Collection, plan, e)
	if fault.Is(err, fault.IllegalArgument) {
		return nil // The stored JSON is malformed, but the entries still match the stored ones.
	}
	return txn.OverBudget(err)
}

// buildError converts an indexing error into a rejection if the entity has caused it.
func buildError(err error) error {
	if fault.Is(err, fault.IllegalArgument) {
		return command.RejectWith(err)
	}
	return txn.OverBudget(err)
}

// checkRuleIndex rejects a write if a property used by the read rule is too large to be indexed.
// The queries of all other users would otherwise have to load the entity to evaluate the rule.
func checkRuleIndex(d *Draft) error {
	if d.policy.SkipRuleIndex || d.indexing.oversized == "" {
		return nil
	}
	return command.Reject(fault.EntityTooLarge,
		"property %q is too large: properties in the read rule of collection %s must total at most %d bytes (each value counts as at least %d)",
		command.Excerpt(d.indexing.oversized), d.collection.Name, index.MaxWeight, index.MinValueWeight)
}

// recordCost returns the cost of writing an entity's record.
func recordCost(e *entity.Entity) work.Units {
	return 2*txn.PriceSet + work.Of(len(e.JSON), txn.PriceWriteByte)
}

// entriesCost returns the cost of writing or deleting index entries.
func entriesCost(set *index.Set) work.Units { return set.Cost(txn.PriceSet, txn.PriceWriteByte) }

// differenceCost returns the cost of replacing the entries in before with those in after.
func differenceCost(before, after *index.Set) (cost work.Units) {
	index.Difference(before, after,
		func(key []byte) { cost += txn.WriteCost(key, nil) },
		func(key, value []byte) { cost += txn.WriteCost(key, value) })
	return cost
}

// trackPlan keeps the index plans of a collection consistent with its read rule and with d.next.
func (w *Writer) trackPlan(d *Draft) {
	c := d.collection
	if d.indexing.amendsPlan {
		c.AmendPlans(d.indexing.required)
	}
	lacksPoints := !c.Settings.Plan.GeoJSON && d.after.HasCoordinates()
	if lacksPoints || IsPlanOutdated(c, d.indexing.required) {
		w.MarkOutdated(c)
	}
}

// MarkOutdated records that a collection needs a new index plan. The plan is replaced after the
// command, because it must not change between building an entity's entries and writing them.
func (w *Writer) MarkOutdated(c *catalog.Collection) {
	if !slices.Contains(w.outdated, c.Name) {
		w.outdated = append(w.outdated, c.Name)
	}
}

// TakeOutdated returns the names of the collections that need a new index plan, and forgets them.
func (w *Writer) TakeOutdated() []string {
	names := w.outdated
	w.outdated = nil
	return names
}

// IsPlanOutdated reports whether a collection must be reindexed to cover the properties that its
// read rule requires, and no others.
func IsPlanOutdated(c *catalog.Collection, required []string) bool {
	plan := &c.Settings.Plan
	if c.PartiallyIndexed > 0 && !slices.Equal(required, plan.Required) {
		return true
	}
	if slices.ContainsFunc(required, plan.Lacks) {
		return true
	}
	return slices.ContainsFunc(plan.Declared, func(path string) bool { return IsObsoletePath(c, required, path) })
}

// IsObsoletePath reports whether a path is in [entity.IndexPlan.Declared] only because of a former
// rule. It must be removed, because the result of a lenient query depends on what is indexed.
func IsObsoletePath(c *catalog.Collection, required []string, path string) bool {
	return !slices.Contains(required, path) && !model.IsAlwaysIndexed(c.Settings.Model.BuiltInName(c.Name), path)
}
