package transfer

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// jobTimeout is the timeout for one step of an export or import.
const jobTimeout = 2 * time.Minute

// Tasks returns the kinds of tasks that run imports and exports.
func (h *Handlers) Tasks() []background.Kind {
	return []background.Kind{
		{Name: entity.TaskImportFile, Run: h.FileImportStep, Timeout: jobTimeout, Reseal: h.resealBody},
		{Name: entity.TaskExportFile, Run: h.FileExportStep, Timeout: jobTimeout, Reseal: h.resealBody},
	}
}

// sealedJob is the credential kind under which Directory.Seal encrypts the state of an import or
// export task.
const sealedJob byte = 'j'

// maxMemoryWait limits the time for which a step holds a task worker while it waits for memory.
const maxMemoryWait = 5 * time.Second

// fileStep runs one step of an import or export task. It decrypts the task's saved state, passes
// the state and the job's file to do, and encrypts the updated state. If the step fails
// permanently, it marks the job as failed and finishes the task.
func fileStep[Body any](ctx context.Context, h *Handlers, task *entity.Task, host background.Host, do func(*Body, *storedFile) (background.Step, error)) (background.Step, error) {
	budget := fairshare.BudgetOf(ctx)
	waitCtx, cancel := context.WithTimeout(ctx, maxMemoryWait)
	defer cancel()
	if err := budget.Admit(waitCtx, workingBytes); err != nil {
		return background.Step{Idle: true, NotBefore: time.Now().Add(time.Second)}, nil //nolint:nilerr // waiting is not a failed attempt
	}
	defer budget.Release(workingBytes)
	var body Body
	if err := h.openBody(task, &body); err != nil {
		return background.Step{}, err
	}
	var s background.Step
	err := effectError(task)
	if err == nil {
		err = withTaskView(host, func(v *storage.View) error {
			f, err := openFile(v, task.App, task.ID)
			if err == nil {
				s, err = do(&body, f)
			}
			return err
		})
	}
	if err == nil && !s.Finish {
		s.Body, err = h.sealBody(task.ID, &body)
	}
	if err == nil || ctx.Err() != nil || !isPermanent(task, err) {
		return s, err
	}
	cause := err
	var effect command.Op
	err = withTaskView(host, func(v *storage.View) (err error) {
		effect, err = finishJobOp(v, task, cause, false)
		return err
	})
	if err != nil {
		return background.Step{}, err
	}
	return background.Step{Finish: true, Done: task.Done, Effect: effect}, nil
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

func (h *Handlers) resealBody(task *entity.Task) ([]byte, bool, error) {
	return h.dir.Reseal(task.ID, sealedJob, task.Body)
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
func withTaskView(host background.Host, f func(*storage.View) error) error {
	view, err := host.View()
	if err != nil {
		return err
	}
	return cluster.WithView(view, f)
}
