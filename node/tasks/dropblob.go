package tasks

import (
	"context"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// DropBlob returns the task kind that deletes a blob that no entity references. Such a blob is
// either an upload that was not attached in time, or a file whose entity was deleted or given a new
// file. The command that creates or replaces the blob also creates the task. The task body is the
// blob's ID.
//
// If the blob is in the object store, one step marks it for deletion and a later step deletes the
// object or writes its tombstone, so that it cannot be attached to an entity in the meantime. The
// files argument may be nil if no object store has ever been configured.
func DropBlob(files *Files) Kind {
	return Kind{Name: entity.TaskDropBlob, Run: func(ctx context.Context, job *Job) (Step, error) {
		if len(job.Task.Body) != len(entity.ID{}) {
			return Step{}, Permanent(fmt.Errorf("task body %x is not a valid blob ID", job.Task.Body))
		}
		id := entity.ID(job.Task.Body)
		view, err := job.View()
		if err != nil {
			return Step{}, err
		}
		b, exists, err := tables.Blobs.In(job.Task.App).Get(view, id)
		if err = errors.Join(err, view.Close()); err != nil {
			return Step{}, err
		}
		switch {
		case !exists || b.State == entity.BlobAttached:
			return Step{Finish: true}, nil
		case b.Object == "":
		case files == nil:
			return Step{}, fmt.Errorf("cannot delete object %s: no object store is configured", b.Object)
		case b.State == entity.BlobOpen:
			step := job.Keep()
			step.Effect = command.MarkBlobForDeletion{Blob: id}
			return step, nil
		default:
			if err := files.discard(ctx, job, b.Object); err != nil {
				return Step{}, err
			}
		}
		return Step{Effect: command.DropBlob{Blob: id}, Finish: true}, nil
	}}
}
