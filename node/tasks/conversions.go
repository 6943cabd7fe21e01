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

// conversions lists the tasks that bring the data of earlier releases up to date, ordered by the
// last release that stored such data. Never remove one, because any release's data can be opened.
//
// A conversion runs in every partition while the cluster serves, so no command may assume that it
// has finished. Its steps are idempotent commands. It repeats its search, because a move or a
// repair can bring old data into a partition that has been converted.
func conversions() []Kind {
	return []Kind{
		CountUsage(),    // 0.1 did not count the usage of applications.
		FailStoreJobs(), // 0.3 ran export and import jobs on S3.
		UpgradeRules(),  // 0.4 did not list what the subqueries of rules depend on.
		UpgradeSearch(), // 0.4 did not index symbols, and 0.2 had other words.
	}
}

const (
	conversionInterval = 10 * time.Minute
	settingsSweepBytes = 16 << 20 // size of the settings after which a step ends
)

// collectionConversion returns the operations that convert a collection, if it needs any.
type collectionConversion func(view *storage.View, app entity.AppID, id entity.CollectionID, settings *entity.Settings) ([]command.Op, error)

// convertCollections runs one step of a conversion that examines the settings of all collections.
// The task body is the key at which the sweep continues.
func convertCollections(ctx context.Context, job *Job, convert collectionConversion) (Step, error) {
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	ops, key, err := nextConversion(ctx, view, job.Task.Body, convert)
	err = errors.Join(err, view.Close())
	if err != nil {
		return Step{}, err
	}
	if key == nil {
		return job.endSweep(), nil
	}
	app, _ := keys.AppOf(key)
	return Step{Done: job.Task.Done + job.tryEach(ctx, app, ops), Body: keys.Successor(key)}, nil
}

// endSweep returns the step that ends a sweep of a conversion. It writes only to reset the body.
func (j *Job) endSweep() Step {
	return Step{Done: j.Task.Done, Idle: len(j.Task.Body) == 0, NotBefore: j.Now.Add(conversionInterval)}
}

// tryEach proposes each operation, and returns the number of those that have succeeded. The
// next sweep retries a failure, so that one application cannot block the others.
func (j *Job) tryEach(ctx context.Context, app entity.AppID, ops []command.Op) (done uint64) {
	for _, op := range ops {
		if err := j.proposeIn(ctx, j.Partition, app, op); err == nil {
			done++
		}
	}
	return done
}

// nextConversion returns the operations and the settings key of the first collection at or after
// from that needs any. The list is empty if the scan stopped early, and the key is nil at the end.
func nextConversion(ctx context.Context, view *storage.View, from []byte, convert collectionConversion) (ops []command.Op, key []byte, err error) {
	resident, err := readResidences(view)
	if err != nil {
		return nil, nil, err
	}
	size := 0
	err = storage.EachSettings(view, from, func(app entity.AppID, id entity.CollectionID, encoded []byte) (bool, error) {
		if !resident[app].IsActive() {
			return true, ctx.Err()
		}
		settings, err := entity.DecodeSettings(encoded)
		if err != nil {
			return false, err
		}
		ops, err = convert(view, app, id, &settings)
		size += len(encoded)
		if len(ops) > 0 || size > settingsSweepBytes {
			key = keys.AppendSettings(nil, view.Partition(), app, id)
		}
		return key == nil, errors.Join(err, ctx.Err())
	})
	return ops, key, err
}
