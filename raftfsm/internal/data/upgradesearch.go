package data

import (
	"slices"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
)

// hasOutdatedSearch reports whether a reindex must start with [upgradeSearch].
func hasOutdatedSearch(tx *Tx, s *entity.Settings) bool {
	if s.LacksSearch() {
		return tx.Has(protocol.RebuiltSearch)
	}
	return tx.Has(protocol.SearchSymbols) && s.Plan.LacksSymbols()
}

// upgradeSearch gives a collection the search indexes of its model, with
// [entity.Constraint.Symbols], and starts a task that reindexes its entities.
func upgradeSearch(tx *Tx, c *catalog.Collection, task entity.ID) error {
	pending, err := tx.Build(tx.App)
	if err != nil {
		return err
	}
	if !pending.DryRun && slices.Contains(pending.Locked, c.Name) { // Its activation can restore the old plan.
		return errPending(pending)
	}
	next := c.Settings
	next.Reindexed = tx.Time
	next.Plan.Constraints = slices.Clone(next.Plan.Constraints)
	if next.LacksSearch() {
		addSearch(&next)
	}
	for i := range next.Plan.Constraints {
		k := &next.Plan.Constraints[i]
		k.Symbols = k.Kind == entity.SearchConstraint
	}
	if err := tx.Charge(settingsCost(&command.PutSettings{}, &next)); err != nil {
		return err
	}
	return applySettings(tx, c, next, task)
}

// addSearch adds the search indexes of the model to the plan, under new numbers.
func addSearch(s *entity.Settings) {
	for _, k := range model.Constraints(&s.Model) {
		if k.Kind != entity.SearchConstraint {
			continue
		}
		s.Composites++
		k.Number = s.Composites
		k.AllScripts = true
		s.Plan.Constraints = append(s.Plan.Constraints, k)
	}
}
