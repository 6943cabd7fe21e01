package tasks

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// PurgeApplication returns the task kind that deletes the data of a deleted application after its
// grace period. The task is stored in the system partition under the application's ID.
//
// The first step only marks the purge as started, after which the application cannot be restored. A
// concurrent restore command goes through the same Raft log, so whichever is logged first wins. The
// second step clears the application's data, which is idempotent, and then deletes the
// application's record, its route and the task.
//
// If files is not nil, the application may have blobs in the object store. After a further delay,
// when no upload can still be in progress, the task writes one tombstone for all of them or deletes
// them. In that case, the application's record is deleted last.
func PurgeApplication(files *Files) Kind {
	return Kind{Name: entity.TaskPurgeApplication, Run: func(ctx context.Context, job *Job) (Step, error) {
		if files != nil && job.Task.Step > 1 {
			return purgeObjects(ctx, job, files)
		}
		step, err := purge(ctx, job)
		if err != nil {
			return step, err
		}
		if files != nil && step.Finish {
			step = job.Keep()
			step.NotBefore = job.Now.Add(objectPurgeDelay)
		}
		return step, nil
	}}
}

// objectPurgeDelay is the delay between purging an application's data and deleting its objects. It
// is long enough for in-flight uploads to finish creating their objects.
const objectPurgeDelay = time.Hour

func purgeObjects(ctx context.Context, job *Job, files *Files) (Step, error) {
	err := files.cfg.Objects.AbortUploads(ctx, job.Task.ID.String()+"/")
	if err != nil {
		return Step{}, fmt.Errorf("delete unfinished uploads of application %s: %w", job.Task.ID, err)
	}
	done := true
	if files.usesTombstones(job) {
		err = files.writeTombstone(ctx, job, job.Task.ID.String())
	} else {
		done, err = files.cfg.Objects.DeleteAll(ctx, job.Task.ID.String()+"/")
	}
	if err != nil {
		return Step{}, fmt.Errorf("delete objects of application %s: %w", job.Task.ID, err)
	}
	if !done {
		return job.Keep(), nil
	}
	return Step{Effect: command.ForgetApplication{Application: job.Task.ID}, Finish: true}, nil
}

func purge(ctx context.Context, job *Job) (Step, error) {
	number, n := binary.Uvarint(job.Task.Body)
	if n <= 0 || n != len(job.Task.Body) || number > 1<<32-1 {
		return Step{}, Permanent(fmt.Errorf("task body %x is not a valid application number", job.Task.Body))
	}
	if job.Task.Step == 0 {
		return job.Keep(), nil
	}
	// Until a move has finished, the application has a second copy, which could become active.
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	moves, err := tables.Values(view, tables.Moves)
	if err = errors.Join(err, view.Close()); err != nil {
		return Step{}, err
	}
	if slices.ContainsFunc(moves, func(m entity.Move) bool { return uint64(m.App) == number && !m.IsFinished() }) {
		return Step{}, command.ErrMoved
	}
	err = job.Propose(ctx, entity.AppID(number), command.PurgeApplication{})
	// Ignore a NotFound error, which means that the application's entry in the routing table has
	// already been deleted.
	if err != nil && !fault.Is(err, fault.NotFound) {
		return Step{}, fmt.Errorf("purge application %d: %w", number, err)
	}
	return Step{Effect: command.ForgetApplication{Application: job.Task.ID}, Finish: true}, nil
}
