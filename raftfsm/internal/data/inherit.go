package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file keeps the rules that have "readable" or "updatable" consistent with the rules that they
// inherit (docs/design/access-control.md#inherited-access).

// checkParents applies [model.CheckParents] to the rules of a collection. It must run after all
// rules of the operation have been resolved.
func checkParents(tx *Tx, c *catalog.Collection) error {
	return eachRule(&c.Settings.Rules, func(i int, r *rule.Rule) error {
		if !r.IsResolved() {
			return nil
		}
		err := model.CheckParents(tx.Meter, r, tx.Finder.RuleSource().Settings)
		if fault.Is(err, fault.IllegalArgument) {
			return command.Reject(fault.IllegalArgument, "collections.%s: invalid %s rule: %s", c.Name, entity.RuleNames[i], fault.ClientError(err))
		}
		return err
	})
}

// resolveChildren resolves the dependents of a collection again if one of its rules was unresolved
// in before, and no longer is. An unresolved rule is a dependent only of its parent, so a change to
// a more distant ancestor does not reach it otherwise.
func resolveChildren(tx *Tx, origin settingsOrigin, c *catalog.Collection, before *entity.RowRules) error {
	if !tx.Has(protocol.InheritedRules) || countUnresolved(&c.Settings.Rules) >= countUnresolved(before) {
		return nil
	}
	for _, d := range c.Settings.Dependents {
		if err := resolveAgain(tx, origin, d.Collection); err != nil {
			return err
		}
	}
	return nil
}

func countUnresolved(rules *entity.RowRules) (count int) {
	for _, row := range rules {
		r, err := rule.Decode(row.Tree)
		if err == nil && !r.IsResolved() { // An empty tree does not decode.
			count++
		}
	}
	return count
}
