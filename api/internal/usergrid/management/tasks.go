package management

import (
	"errors"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxTasks is the maximum number of tasks in a list response.
const maxTasks = 200

// taskResponse is the representation of a background task that is returned to an application's
// administrators.
type taskResponse struct {
	UUID      string `json:"uuid"`
	Kind      string `json:"kind"`
	State     string `json:"state" enum:"ready,dead" doc:"ready, or dead if the task has failed permanently and needs an operator"`
	Created   int64  `json:"created" doc:"milliseconds since the Unix epoch"`
	NotBefore int64  `json:"notBefore" doc:"Unix milliseconds"`
	Steps     uint64 `json:"steps"`
	Attempts  uint32 `json:"attempts" doc:"number of failures since the last completed step"`
	Done      uint64 `json:"done" doc:"progress, in units that depend on the task kind"`
	Total     uint64 `json:"total" doc:"total units of work; 0 if unknown"`
	Subject   string `json:"subject,omitempty"`
	LastError string `json:"lastError,omitempty"`
	// Cancellable reports whether the task can be canceled with DELETE.
	Cancellable bool `json:"cancellable"`
}

// cancellable reports whether tasks of the given kind may be canceled. Only tasks that a client
// requested and that can safely stop partway may be canceled. Cleanup after a deletion must run to
// completion, or it would leave unreachable data behind.
func cancellable(kind string) bool {
	switch kind {
	case entity.TaskReindex, entity.TaskClear, entity.TaskImportFile, entity.TaskExportFile:
		return true
	}
	return false
}

func newTaskResponse(t *entity.Task) taskResponse {
	result := taskResponse{
		UUID: t.ID.String(), Kind: t.Kind, State: t.State.String(), Created: t.Created, NotBefore: t.NotBefore, Steps: t.Step,
		Attempts: t.Attempts, Done: t.Done, Total: t.Total, LastError: t.LastError, Cancellable: cancellable(t.Kind),
	}
	if t.Kind == entity.TaskReindex || t.Kind == entity.TaskClear {
		if w, err := entity.DecodeWalk(t.Body); err == nil {
			result.Subject = w.Collection
		}
	}
	return result
}

// applicationTasks lists the background tasks of an application.
func applicationTasks(c *route.Call) (*wire.Response, error) {
	result, more := []taskResponse{}, false
	err := c.Read(c.App.Number, func(v *storage.View) error {
		list, rest, err := storage.TasksOf(v, c.App.Number, maxTasks)
		for i := range list {
			result = append(result, newTaskResponse(&list[i]))
		}
		more = rest
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("get application tasks").Field("data", result).Field("count", len(result)).Field("more", more), nil
}

// readTask returns the task named in the path, which must belong to the application.
func readTask(c *route.Call, v *storage.View) (entity.Task, error) {
	missing := fault.New(fault.EntityNotFound, "task not found; completed tasks are not retained")
	id, ok := entity.ParseID(c.Segment("task"))
	if !ok {
		return entity.Task{}, missing
	}
	t, ok, err := tables.Tasks.Get(v, id)
	if err != nil {
		return t, err
	}
	if !ok || t.App != c.App.Number {
		return t, missing
	}
	return t, nil
}

func applicationTask(c *route.Call) (*wire.Response, error) {
	var result taskResponse
	err := c.Read(c.App.Number, func(v *storage.View) error {
		t, err := readTask(c, v)
		result = newTaskResponse(&t)
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("get application task").Field("data", result), nil
}

// cancelTask cancels a task. Work that has already completed is not undone.
func (h *Handlers) cancelTask(c *route.Call) (*wire.Response, error) {
	var t entity.Task
	err := c.Read(c.App.Number, func(v *storage.View) (err error) {
		t, err = readTask(c, v)
		return err
	})
	if err != nil {
		return nil, err
	}
	if !cancellable(t.Kind) {
		return nil, fault.New(fault.NotAllowed, "tasks of kind %s cannot be canceled", t.Kind)
	}
	if err := h.CancelTask(c.Req.Context(), &t); err != nil {
		return nil, err
	}
	return wire.Management("cancel application task").Field("data", newTaskResponse(&t)), nil
}

// organizationTasks lists an organization's export tasks and the tasks that purge its deleted
// applications.
func organizationTasks(c *route.Call) (*wire.Response, error) {
	ctx := c.Req.Context()
	deleted, err := c.Directory.Applications(ctx, c.Org.ID, true)
	if err != nil {
		return nil, err
	}
	result := []taskResponse{}
	err = c.Read(entity.Management, func(v *storage.View) error {
		for _, app := range deleted {
			t, ok, err := tables.Tasks.Get(v, app.ID)
			if err != nil {
				return err
			}
			if ok && t.Kind == entity.TaskPurgeApplication && len(result) < maxTasks {
				item := newTaskResponse(&t)
				item.Subject = app.Name
				result = append(result, item)
			}
		}
		var jobs []entity.ID
		err := storage.EachJob(v, entity.Management, func(j entity.Job) {
			if j.Organization == c.Org.ID {
				jobs = append(jobs, j.ID)
			}
		})
		for _, id := range jobs {
			t, ok, getErr := tables.Tasks.Get(v, id)
			err = errors.Join(err, getErr)
			if err != nil {
				continue
			}
			if ok && len(result) < maxTasks {
				item := newTaskResponse(&t)
				item.Cancellable = false
				result = append(result, item)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("get organization tasks").Field("data", result).Field("count", len(result)), nil
}
