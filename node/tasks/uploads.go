package tasks

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ExpireUploads returns the task kind that removes the resumable uploads of an application, one per
// step, as they expire. The command that creates an upload starts the task if necessary.
func ExpireUploads() Kind {
	return Kind{Name: entity.TaskExpireUploads, Run: func(_ context.Context, job *Job) (Step, error) {
		view, err := job.View()
		if err != nil {
			return Step{}, err
		}
		first, found, err := tables.FirstUpload(view, job.Task.App)
		if err := errors.Join(err, view.Close()); err != nil {
			return Step{}, err
		}
		if !found {
			return Step{Finish: true}, nil
		}
		step := job.Keep()
		expires := time.UnixMilli(int64(first.Expires)) // #nosec G115 -- stored from an int64
		if expires.After(job.Now) {
			step.NotBefore = expires
			return step, nil
		}
		step.Effect = command.DeleteUpload{ID: first.ID}
		step.Done++
		return step, nil
	}}
}

// CleanUpload returns the task kind that deletes the parts and tails of a removed upload from the
// object store. They need no tombstones, because a restored upload that lacks them is discarded.
// The files argument is nil if no object store is configured.
func CleanUpload(files *Files) Kind {
	return Kind{Name: entity.TaskCleanUpload, Run: func(ctx context.Context, job *Job) (Step, error) {
		object := string(job.Task.Body)
		if object == "" {
			return Step{}, Permanent(errors.New("task body must be the name of an object"))
		}
		if files == nil {
			return Step{}, fmt.Errorf("cannot delete the parts of object %s: no object store is configured", object)
		}
		if err := files.cfg.Objects.AbortUploads(ctx, object); err != nil {
			return Step{}, fmt.Errorf("delete the parts of object %s: %w", object, err)
		}
		done, err := files.cfg.Objects.DeleteAll(ctx, entity.TailPrefix(object))
		if err != nil {
			return Step{}, fmt.Errorf("delete the tails of object %s: %w", object, err)
		}
		step := job.Keep()
		step.Finish = done
		return step, nil
	}}
}
