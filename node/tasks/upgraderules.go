package tasks

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	rulesSweepInterval = 10 * time.Minute
	rulesSweepBytes    = 16 << 20 // size of the settings after which a step ends
)

// UpgradeRules returns the task kind that resolves the rules of each dependent that is not
// [entity.Dependent.Listed]. Release 0.3 stored such rules, and 0.4 may not have converted all of
// them. Under protocol 14, it also resolves the rules that have a [rule.Source.UnlistedKey].
//
// The task repeats its sweep, because a move or a repair can bring such rules into the partition.
// The task body is the key at which the sweep continues.
func UpgradeRules() Kind {
	return Kind{Name: entity.TaskUpgradeRules, Run: upgradeRules, EveryPartition: true}
}

func upgradeRules(ctx context.Context, job *Job) (Step, error) {
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	dependents, key, err := nextUnlisted(ctx, view, job.Protocol, job.Task.Body)
	err = errors.Join(err, view.Close())
	if err != nil {
		return Step{}, err
	}
	step := Step{Done: job.Task.Done}
	if key == nil {
		step.Idle, step.NotBefore = len(job.Task.Body) == 0, job.Now.Add(rulesSweepInterval)
		return step, nil
	}
	app, _ := keys.AppOf(key)
	for _, d := range dependents {
		// The next sweep retries a failure, so that one application cannot block the others. Until
		// then, each write derives the paths from the dependent's rules.
		err := job.proposeIn(ctx, job.Partition, app, command.Reindex{Collection: d.Collection})
		if err == nil {
			step.Done++
		}
	}
	step.Body = keys.Successor(key)
	return step, nil
}

// nextUnlisted returns the outdated dependents and the settings key of the first collection at or
// after from that has any. The list is empty if the scan stopped early, and the key is nil at the
// end.
func nextUnlisted(ctx context.Context, view *storage.View, protocol uint32, from []byte) (dependents []entity.Dependent, key []byte, err error) {
	resident, err := readResidences(view)
	if err != nil {
		return nil, nil, err
	}
	p := view.Partition()
	lower, _ := keys.AppRange(p, entity.FirstApp)
	_, upper := keys.PartitionRange(p)
	it, err := view.Scan(lower, upper)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if len(from) == 0 {
		from = lower
	}
	for size := 0; ctx.Err() == nil && it.SeekGE(from); {
		app, _ := keys.AppOf(it.Key())
		c, isSettings := keys.DecodeSettings(it.Key())
		if !isSettings || !resident[app].IsActive() {
			_, from = keys.AppRange(p, app)
			if keys.KindOf(it.Key()) < keys.KindSettings {
				from = keys.AppendSettings(nil, p, app, 0)
			}
			continue
		}
		key = keys.AppendSettings(nil, p, app, c)
		settings, err := entity.DecodeSettings(it.Value())
		if err != nil {
			return nil, key, err
		}
		dependents, err = outdatedDependents(view, protocol, app, &settings)
		if err != nil {
			return dependents, key, err
		}
		size += len(it.Value())
		if len(dependents) > 0 || size > rulesSweepBytes {
			return dependents, key, nil
		}
		from = keys.Successor(key)
	}
	return nil, nil, errors.Join(it.Err(), ctx.Err())
}

// outdatedDependents returns the dependents of a collection whose rules must be resolved again.
func outdatedDependents(view *storage.View, protocol uint32, app entity.AppID, inner *entity.Settings) (outdated []entity.Dependent, err error) {
	isUnmarked := func(k entity.Constraint) bool { return k.Kind == entity.KeyConstraint && !k.ListsExempt }
	checksKeys := protocol >= 14 && slices.ContainsFunc(inner.Plan.Constraints, isUnmarked)
	for _, d := range inner.Dependents {
		isOutdated := !d.Listed
		if d.Listed && checksKeys {
			isOutdated, err = hasUnlistedKey(rule.ViewSource(view, app), d.Collection)
			if err != nil {
				return nil, err
			}
		}
		if isOutdated {
			outdated = append(outdated, d)
		}
	}
	return outdated, nil
}

// hasUnlistedKey reports whether a subquery in a collection's rules has a
// [rule.Source.UnlistedKey].
func hasUnlistedKey(src *rule.Source, collection string) (bool, error) {
	settings, err := src.Settings(collection)
	if err != nil || settings == nil {
		return false, err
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
