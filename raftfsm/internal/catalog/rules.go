package catalog

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// Rules contains a collection's compiled row-level rules and its stamp (the properties that the
// server assigns on writes).
type Rules struct {
	// compiled rules in the same order as entity.RowRules; nil where a rule is not set
	Rows  [len(entity.RowRules{})]*rule.Rule
	Stamp *rule.Stamp

	readProperties []string
}

// Rules returns the compiled rules for the current settings, or nil if the collection has no rules.
// It returns a Corrupt error if the stored rules cannot be decoded.
func (c *Collection) Rules() (*Rules, error) {
	if !c.Settings.HasRules() {
		return nil, nil
	}
	return c.compileRules()
}

// ReadHasSubqueries reports whether the result of the read rule depends on other entities.
func (r *Rules) ReadHasSubqueries() bool {
	read := r.Rows[entity.RuleRead]
	return read != nil && len(read.Subqueries()) > 0
}

// compileRules returns nil if the collection has neither rules nor dependents.
func (c *Collection) compileRules() (*Rules, error) {
	if c.rules != nil || (!c.Settings.HasRules() && len(c.Settings.Dependents) == 0) {
		return c.rules, nil
	}
	compiled := new(Rules)
	var err error
	for i := range c.Settings.Rules {
		if tree := c.Settings.Rules[i].Tree; tree != "" {
			c.catalog.bytes += expansion * len(tree)
			if compiled.Rows[i], err = rule.Decode(tree); err != nil {
				return nil, err
			}
		}
	}
	if compiled.Stamp, err = rule.ParseStamp(c.Settings.Stamp); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "parse stamp of collection %s", c.Name)
	}
	compiled.readProperties = model.RequiredProperties(compiled.Rows[entity.RuleRead], c.Settings.Dependents)
	c.rules = compiled
	return compiled, nil
}

// ReadRuleProperties returns the properties that the read rules of the collection and of its
// dependents require. The caller must not modify the result.
func (c *Collection) ReadRuleProperties() ([]string, error) {
	rules, err := c.compileRules()
	if rules == nil {
		return nil, err
	}
	return rules.readProperties, nil
}

// AmendPlans sets [entity.IndexPlan.Required] in each of the collection's existing index plans,
// without creating a new plan. That list determines which properties are indexed first when an
// entity is too large to be indexed fully. The caller must ensure that no such entity was indexed
// under a different list, because the entity's stored index entries would not match the amended
// plan. Fully indexed entities are not affected.
func (c *Collection) AmendPlans(required []string) {
	c.Settings.Plan.Required = required
	c.Settings.Older = slices.Clone(c.Settings.Older) // Copy the slice because a savepoint may share it.
	for i := range c.Settings.Older {
		c.Settings.Older[i].Required = required
	}
	c.markSettingsChanged()
}
