package server

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// taskView is the representation of a task in the response of GET /system/tasks.
type taskView struct {
	ID        string `json:"id" doc:"partition number and UUID, joined by a hyphen"`
	Kind      string `json:"kind"`
	State     string `json:"state" enum:"ready,dead" doc:"ready, or dead if the task has failed permanently"`
	Partition uint32 `json:"partition"`
	// numeric ID of the task's application; 0 if the task is not specific to an application
	Application uint32 `json:"application"`
	Priority    int    `json:"priority" doc:"lower values run first"`
	Created     int64  `json:"created" doc:"milliseconds since the Unix epoch"`
	NotBefore   int64  `json:"notBefore" doc:"time at which the next step is due, in milliseconds since the Unix epoch"`
	Steps       uint64 `json:"steps" doc:"number of completed steps"`
	Attempts    uint32 `json:"attempts" doc:"number of failures since the last completed step"`
	Done        uint64 `json:"done" doc:"progress, in units that depend on the task kind"`
	Total       uint64 `json:"total" doc:"total units of work; 0 if unknown"`
	LastError   string `json:"lastError,omitempty"`
}

func (s *Server) showTasks(c *route.Call) (*wire.Response, error) {
	list, err := s.Node.Tasks(c.Req.Context())
	if err != nil {
		return nil, err
	}
	return wire.Management("get tasks").Field("data", tasksOf(list)), nil
}

func tasksOf(list node.TaskList) clusterTasks {
	views := make([]taskView, 0, len(list.Tasks))
	for i := range list.Tasks {
		p := list.Tasks[i].Partition
		t := &list.Tasks[i].Task
		views = append(views, taskView{
			ID: taskID(p, t.ID), Kind: t.Kind, State: t.State.String(), Partition: uint32(p), Application: uint32(t.App),
			Priority: int(t.Priority), Created: t.Created, NotBefore: t.NotBefore, Steps: t.Step, Attempts: t.Attempts,
			Done: t.Done, Total: t.Total, LastError: t.LastError,
		})
	}
	// Sort permanently failed ("dead") tasks first, as each partition's own task list does.
	slices.SortStableFunc(views, func(a, b taskView) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.Partition, b.Partition))
	})
	slices.Sort(list.Partitions)
	return clusterTasks{Tasks: views, More: list.More, Partitions: list.Partitions}
}

// changeTask returns a handler that retries or cancels a task.
func (s *Server) changeTask(action string) route.Handler {
	return func(c *route.Call) (*wire.Response, error) {
		p, id, ok := parseTaskID(c.Segment("task"))
		if !ok || uint32(p) > s.Node.Cluster().Partitions {
			return nil, fault.New(fault.EntityNotFound, "task not found")
		}
		change := s.Node.CancelTask
		if action == "retry task" {
			change = s.Node.RetryTask
		}
		if err := change(c.Req.Context(), p, id); err != nil {
			return nil, err
		}
		return wire.Management(action).Field("status", "ok").Field("data", taskReference{ID: taskID(p, id)}), nil
	}
}

// taskID returns the client-visible ID of a task, which is its partition number and UUID joined by
// a hyphen.
func taskID(p entity.Partition, id entity.ID) string {
	return strconv.FormatUint(uint64(p), 10) + "-" + id.String()
}

func parseTaskID(s string) (entity.Partition, entity.ID, bool) {
	number, text, _ := strings.Cut(s, "-")
	p, err := strconv.ParseUint(number, 10, 32)
	id, ok := entity.ParseID(text)
	return entity.Partition(p), id, ok && err == nil
}
