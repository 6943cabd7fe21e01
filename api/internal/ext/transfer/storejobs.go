package transfer

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Usergrid and release 0.3 run export and import jobs on S3. This file rejects requests for such
// jobs, and ends the jobs that a node of release 0.3 has stored.

const storeJobsMessage = `export and import jobs on S3 are not supported; use "trellis export" and "trellis import"`

func rejectStoreJob(*route.Call) (*wire.Response, error) {
	return nil, fault.New(fault.NotImplemented, storeJobsMessage)
}

// failStoreJob is the only step of a task that belongs to a job on S3. It marks the job as failed
// and finishes the task, which deletes the credentials in the task's body.
func (h *Handlers) failStoreJob(ctx context.Context, task *entity.Task, host background.Host) (background.Step, error) {
	app, op, err := h.failStoreJobOp(ctx, task)
	switch {
	case err != nil:
		return background.Step{}, err
	case op == nil || app == task.App:
		return background.Step{Finish: true, Effect: op}, nil
	}
	return background.Step{Finish: true}, host.Propose(ctx, app, op)
}

// cancelStoreJob is like [Handlers.failStoreJob], but cancels a task that is not running, such as a
// dead one.
func (h *Handlers) cancelStoreJob(ctx context.Context, task *entity.Task) error {
	if _, err := h.do(ctx, task.App, command.CancelTask{ID: task.ID}); err != nil {
		return err
	}
	app, op, err := h.failStoreJobOp(ctx, task)
	if err != nil {
		return err
	}
	if op != nil {
		_, err = h.do(ctx, app, op)
	}
	return err
}

// failStoreJobOp returns the command that marks the job of a task as failed, and the application
// that stores the job. The command is nil if the job has already ended or does not exist.
func (h *Handlers) failStoreJobOp(ctx context.Context, task *entity.Task) (app entity.AppID, op command.Op, err error) {
	app, id := task.App, task.ID
	// An export is stored in the management application. Besides the task with the job's ID, it has
	// one task in each exported application.
	if task.Kind == entity.TaskExport && task.App != entity.Management {
		var body struct {
			Job entity.ID `json:"Job"`
		}
		if err := h.openBody(task, &body); err != nil {
			return 0, nil, err
		}
		app, id = entity.Management, body.Job
	}
	err = h.read(ctx, app, func(v *storage.View) error {
		job, ok, err := tables.Jobs.In(app).Get(v, id)
		if ok && !job.State.IsTerminal() {
			job.State, job.Message = entity.JobFailed, storeJobsMessage
			op = command.PutJob{Job: job}
		}
		return err
	})
	return app, op, err
}
