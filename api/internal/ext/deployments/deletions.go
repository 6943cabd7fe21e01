package deployments

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// deletionInterval is the time between two samples of an application's deletions. Shorter deletions
// do not count as progress, so that frequent small cascades cannot keep a stalled build pending.
const deletionInterval = maxStall / 20

// deletionSample holds the number of completed steps of each task that clears a collection or
// cascades.
type deletionSample map[taskRun]uint64

// taskRun identifies a task from its creation or restart to its end.
type taskRun struct {
	id      entity.ID
	created int64
}

// advancedSince reports whether a task of an earlier sample is still running, and has taken a step.
func (s deletionSample) advancedSince(earlier deletionSample) bool {
	for run, steps := range earlier {
		if s[run] > steps {
			return true
		}
	}
	return false
}

// followDeletions counts the progress of a long deletion as progress of the build, because the
// activation may have to wait for it, and a pause of writes does not stop it.
func (b *builder) followDeletions(ctx context.Context) error {
	if time.Since(b.sampled) < deletionInterval {
		return nil
	}
	var sample deletionSample
	err := b.read(ctx, func(v *storage.View) (err error) {
		sample, err = sampleDeletions(v, b.task.App)
		return err
	})
	if err != nil {
		return err
	}
	b.sampled = time.Now()
	if sample.advancedSince(b.deletions) {
		b.progressed = b.sampled
	}
	b.deletions = sample
	return nil
}

func sampleDeletions(v *storage.View, app entity.AppID) (deletionSample, error) {
	list, err := storage.TasksOfKind(v, app, entity.TaskClear)
	if err != nil {
		return nil, err
	}
	cascade, found, err := tables.Tasks.Get(v, entity.CascadeTask(app))
	if err != nil {
		return nil, err
	}
	if found {
		list = append(list, cascade)
	}
	sample := deletionSample{}
	for i := range list {
		sample[taskRun{list[i].ID, list[i].Created}] = list[i].Step
	}
	return sample, nil
}
