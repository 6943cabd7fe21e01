package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// listTimes sets next.Times for a change of a collection's settings. A path that the schema
// declares is added only if no stored value can have another form: if the collection is empty, or
// if the deployment converts its entities; see [planCopy]. A restore adds only the exported paths,
// so that the other values keep their text.
func listTimes(tx *Tx, c *catalog.Collection, next *entity.Settings, change *command.CollectionChange, origin settingsOrigin) error {
	current := c.Settings.Times
	converts := change.ConvertTimes && tx.trial != nil
	mayAdd := converts || (c.Count == 0 && tx.Has(protocol.ConvertedTimes))
	replacesList := origin == restored && change.Settings.Schema != nil
	mayRemove := len(current) > 0 && (replacesList || next.Schema != c.Settings.Schema)
	if !mayAdd && !mayRemove {
		return nil
	}
	allowed := current
	if replacesList {
		allowed = sortedSet(slices.Clone(change.ExportedTimes))
	}
	next.Times = nil
	for _, path := range model.DeclaredTimes(tx.Meter, next.Schema) {
		isConverted := mayAdd || model.HasTime(current, path)
		if isConverted && (origin == declared || model.HasTime(allowed, path)) {
			next.Times = append(next.Times, path)
		}
	}
	return tx.CheckBudget()
}

// convertRuleTimes converts the times of a rule that resolving its subqueries has not converted:
// those of a rule without subqueries, and those that it compares with properties of the caller.
func convertRuleTimes(tx *Tx, s *entity.Settings, which int, r *rule.Rule) (*rule.Rule, error) {
	row := &s.Rules[which]
	if len(r.Subqueries()) == 0 {
		r = model.ConvertRuleTimes(r, row.Text, s)
	}
	if !tx.Has(protocol.RuleTimes) {
		return r, nil
	}
	if err := tx.Charge(work.Of(len(row.Text), txn.PriceRuleByte)); err != nil {
		return nil, err
	}
	return model.ConvertCallerTimes(r, tx.Finder.RuleSource().Settings)
}
