package router

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// storesNewRules reports whether an operation stores a rule that a node of protocol 13 cannot
// decode.
func storesNewRules(op command.Op) bool {
	for op := range command.All(op) {
		switch op := op.(type) {
		case command.PutSettings:
			if hasNewRule(op.Rules) {
				return true
			}
		case command.Configure:
			if slices.ContainsFunc(op.Collections, func(c command.CollectionChange) bool { return hasNewRule(c.Settings.Rules) }) {
				return true
			}
		}
	}
	return false
}

// hasNewRule reports whether one of the rules, which may be nil, has
// [entity.InheritingRuleVersion].
func hasNewRule(rules *entity.RowRules) bool {
	return rules != nil && slices.ContainsFunc(rules[:], func(r entity.RowRule) bool {
		return r.Tree != "" && r.Tree[0] == entity.InheritingRuleVersion
	})
}
