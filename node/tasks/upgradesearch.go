package tasks

import (
	"context"
	"errors"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	searchSweepInterval = 10 * time.Minute
	searchSweepBytes    = 16 << 20 // size of the settings after which a step ends
)

// UpgradeSearch returns the task kind that starts a reindex of each collection that has a search
// index of protocol 11. It repeats its sweep, because a move or a repair can bring such a
// collection into the partition. The task body is the key at which the sweep continues.
func UpgradeSearch() Kind {
	return Kind{Name: entity.TaskUpgradeSearch, Run: upgradeSearch, EveryPartition: true, Protocol: 12}
}

func upgradeSearch(ctx context.Context, job *Job) (Step, error) {
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	name, key, err := nextOldSearch(ctx, view, job.Task.Body)
	if err = errors.Join(err, view.Close()); err != nil {
		return Step{}, err
	}
	step := Step{Done: job.Task.Done}
	if key == nil {
		step.Idle, step.NotBefore = len(job.Task.Body) == 0, job.Now.Add(searchSweepInterval)
		return step, nil
	}
	// The next sweep retries a failure, so that one application cannot block the others.
	if app, _ := keys.AppOf(key); name != "" && job.proposeIn(ctx, job.Partition, app, command.Reindex{Collection: name}) == nil {
		step.Done++
	}
	step.Body = keys.Successor(key)
	return step, nil
}

// nextOldSearch returns the name and the settings key of the first collection at or after from that
// needs an upgrade. The name is empty if the scan stopped early, and the key is nil at the end.
func nextOldSearch(ctx context.Context, view *storage.View, from []byte) (name string, key []byte, err error) {
	resident, err := readResidences(view)
	if err != nil {
		return "", nil, err
	}
	p := view.Partition()
	lower, _ := keys.AppRange(p, entity.FirstApp)
	_, upper := keys.PartitionRange(p)
	it, err := view.Streaming().Scan(lower, upper)
	if err != nil {
		return "", nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if len(from) == 0 {
		from = lower
	}
	for size := 0; ctx.Err() == nil && it.SeekGE(from); {
		app, _ := keys.AppOf(it.Key())
		c, isSettings := keys.DecodeSettings(it.Key())
		if !isSettings || !resident[app].IsActive() {
			if _, from = keys.AppRange(p, app); keys.KindOf(it.Key()) < keys.KindSettings {
				from = keys.AppendSettings(nil, p, app, 0)
			}
			continue
		}
		key = keys.AppendSettings(nil, p, app, c)
		settings, err := entity.DecodeSettings(it.Value())
		if err == nil && settings.Plan.HasOldSearch() && !settings.Dropping {
			name, _, err = storage.CollectionName(view, app, c)
		}
		if size += len(it.Value()); err != nil || name != "" || size > searchSweepBytes {
			return name, key, err
		}
		from = keys.Successor(key)
	}
	return "", nil, errors.Join(it.Err(), ctx.Err())
}
