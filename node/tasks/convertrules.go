package tasks

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// UpgradeRules returns the conversion that resolves the rules of each dependent that is not
// [entity.Dependent.Listed], or that has a [rule.Source.UnlistedKey]. Until a dependent is listed,
// each write derives the paths from its rules.
func UpgradeRules() Kind {
	run := func(ctx context.Context, job *Job) (Step, error) {
		return convertCollections(ctx, job, resolveDependents)
	}
	return Kind{Name: entity.TaskUpgradeRules, Run: run, EveryPartition: true}
}

func resolveDependents(view *storage.View, app entity.AppID, _ entity.CollectionID, inner *entity.Settings) (ops []command.Op, err error) {
	isUnmarked := func(k entity.Constraint) bool { return k.Kind == entity.KeyConstraint && !k.ListsExempt }
	checksKeys := slices.ContainsFunc(inner.Plan.Constraints, isUnmarked)
	for _, d := range inner.Dependents {
		isOutdated := !d.Listed
		if d.Listed && checksKeys {
			isOutdated, err = hasUnlistedKey(rule.ViewSource(view, app), d.Collection)
			if err != nil {
				return nil, err
			}
		}
		if isOutdated {
			ops = append(ops, command.Reindex{Collection: d.Collection})
		}
	}
	return ops, nil
}

// hasUnlistedKey reports whether a subquery in a collection's rules has a
// [rule.Source.UnlistedKey].
func hasUnlistedKey(src *rule.Source, collection string) (bool, error) {
	settings, err := src.Settings(collection)
	if err != nil {
		return false, err
	}
	if settings == nil {
		return false, nil
	}
	for _, stored := range settings.Rules {
		if stored.Tree == "" {
			continue
		}
		r, err := rule.Decode(stored.Tree)
		if err != nil {
			return false, err
		}
		for _, subquery := range r.Subqueries() {
			key, err := src.UnlistedKey(subquery)
			if err != nil {
				return key != nil, err
			}
			if key != nil {
				return true, nil
			}
		}
	}
	return false, nil
}
