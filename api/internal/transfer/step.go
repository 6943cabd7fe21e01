package transfer

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/fairshare"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// Host provides the services that a task step needs from the task runner.
type Host interface {
	// View returns a view of the task's partition. The caller must close it.
	View() (*storage.View, error)
	// Propose proposes a command for an application other than the task's own. The command must be
	// idempotent.
	Propose(ctx context.Context, app entity.AppID, op command.Op) error
	// Organization returns the ID of the organization that owns the task's application, or zero if
	// it is unknown.
	Organization() entity.ID
	// Release frees the worker slot that the calling task occupies, so that another task can use
	// it. The calling task keeps running.
	Release()
	// BatchSize takes the default maximum number of items per command and returns the maximum that
	// the current task step should use.
	BatchSize(usual int) int
}

// Step is the result of running one task step.
type Step struct {
	Idle      bool               // true if the step did not run because too many steps were running; it must be retried later
	Effect    command.Op         // command to apply with the step; may be nil
	Validated *command.Validated // schema validation results for Effect; may be nil
	Finish    bool
	Done      uint64
	Total     uint64 // total amount of work; zero leaves the previous value unchanged
	Body      []byte
}

// maxConcurrentSteps is the maximum number of import and export tasks on a node that may access
// object stores at the same time. One organization may use at most half of this number. A separate
// limit is needed because these tasks give up their slot in the worker pool while they wait for a
// store, which may be arbitrarily slow. Each running export buffers one file in memory.
const maxConcurrentSteps = 16

// sealedJob is the credential kind under which Directory.Seal encrypts the state of an import or
// export task.
const sealedJob byte = 'j'

// stepTimeLimit is the maximum time that one task step spends reading a file. The next step resumes
// the work, so that other tasks can run in between.
const stepTimeLimit = 5 * time.Second

// step runs one step of an import or export task. It decrypts the task's saved state, passes the
// state to the first callback, and encrypts the updated state. If the step fails permanently, it
// calls the second callback with the error and finishes the task.
func step[Body any](
	ctx context.Context, h *Handlers, task *entity.Task, host Host, do func(*Body) (Step, error), fail func(*Body, error) (command.Op, error),
) (Step, error) {
	owner := fairshare.ID(host.Organization())
	if !h.stepSlots.Take(owner, 1) {
		return Step{Idle: true}, nil
	}
	defer h.stepSlots.Release(owner, 1)
	var body Body
	if err := h.openBody(task, &body); err != nil {
		return Step{}, err
	}
	var s Step
	err := quotaError(task)
	if err == nil {
		s, err = do(&body)
	}
	if err == nil && !s.Finish {
		s.Body, err = h.sealBody(task.ID, &body)
	}
	if err == nil || ctx.Err() != nil || !isPermanent(task, err) {
		return s, err
	}
	effect, err := fail(&body, err)
	if err != nil {
		return Step{}, err
	}
	return Step{Finish: true, Done: task.Done, Effect: effect}, nil
}

func (h *Handlers) sealBody(task entity.ID, body any) ([]byte, error) {
	plain, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("encode job task body: %w", err)
	}
	sealed, err := h.dir.Seal(task, sealedJob, plain)
	if len(sealed) > entity.MaxTaskBody {
		return nil, fault.New(fault.IllegalArgument, "job parameters exceed %d bytes; use a streamed export instead", entity.MaxTaskBody)
	}
	return sealed, err
}

func (h *Handlers) openBody(task *entity.Task, body any) error {
	plain, err := h.dir.Open(task.ID, sealedJob, task.Body)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(plain, body); err != nil {
		return fault.Wrap(err, fault.Corrupt, "decode body of task %s", task.ID)
	}
	return nil
}

// withTaskView calls f with a view of the task's partition.
func withTaskView(host Host, f func(*storage.View) error) error {
	view, err := host.View()
	if err != nil {
		return err
	}
	return cluster.WithView(view, f)
}

// failJob returns the command that marks the task's job as failed, or nil if the job does not
// exist.
func failJob(task *entity.Task, host Host, cause error) (op command.Op, err error) {
	err = withTaskView(host, func(v *storage.View) error {
		job, ok, err := storage.ReadJob(v, task.App, task.ID)
		if ok {
			job.State, job.Message = entity.JobFailed, messageOf(cause)
			op = command.PutJob{Job: job}
		}
		return err
	})
	return op, err
}
