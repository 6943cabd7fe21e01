package node

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// taskHost adapts a Node to the [tasks.Host] interface. While the node is [Node.Suspended], it has
// no partitions, and a step that is still running can neither read nor propose.
type taskHost struct{ node *Node }

// LedPartitions returns the partitions whose tasks this node must run.
func (h taskHost) LedPartitions() []entity.Partition {
	if h.node.Suspended() {
		return nil
	}
	return h.node.LedPartitions()
}

// View returns a view of this node's replica of partition p.
func (h taskHost) View(p entity.Partition) (*storage.View, error) {
	if err := h.node.checkBackgroundWork(); err != nil {
		return nil, err
	}
	return h.node.LocalView(p)
}

// ProposeIn is like [Node.Propose], but takes a partition instead of an application.
func (h taskHost) ProposeIn(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error) {
	if err := h.node.checkBackgroundWork(); err != nil {
		return command.Outcome{}, err
	}
	return h.node.router.ProposeIn(ctx, p, cmd)
}

// Propose implements [tasks.Host] by delegating to [Node.Propose].
func (h taskHost) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if err := h.node.checkBackgroundWork(); err != nil {
		return command.Outcome{}, err
	}
	return h.node.Propose(ctx, app, cmd)
}

// Organization implements [tasks.Host].
func (h taskHost) Organization(app entity.AppID) entity.ID { return h.node.tables.Organization(app) }

// LedPartitions returns the partitions that this node currently believes it leads.
func (n *Node) LedPartitions() (led []entity.Partition) {
	for _, r := range n.replicas.AllRunning() {
		if r.IsLeader() {
			led = append(led, r.Partition())
		}
	}
	return led
}

// Organization returns the ID of the organization that owns app, or the zero ID if the local
// replica of the system partition does not contain the application.
func (n *Node) Organization(app entity.AppID) entity.ID { return n.tables.Organization(app) }

// Leads reports whether this node currently believes it is the leader of partition p. It does not
// contact other nodes.
func (n *Node) Leads(p entity.Partition) bool {
	r := n.replicas.Running(p)
	return r != nil && r.IsLeader()
}

// RunTasks starts running background tasks of the given kinds in the partitions led by the node. It
// is separate from [Start] because task handlers may depend on a started node. RunTasks must be
// called at most once, before [Node.Close].
func (n *Node) RunTasks(kinds []tasks.Kind) error {
	if n.archiver != nil {
		kinds = append(slices.Clip(kinds), n.archiver.Task())
	}
	if err := n.tasks.Handle(kinds); err != nil {
		return err
	}
	n.work.Go(func() { n.tasks.Run(n.workCtx) })
	return nil
}

// WakeTask schedules an idle task to run again because it may have new work. It has no effect
// unless this node is the leader of partition p. It does not block.
func (n *Node) WakeTask(p entity.Partition, id entity.ID) { n.tasks.WakeTask(p, id) }

// PartitionTask is a task and the partition that owns it.
type PartitionTask struct {
	Partition entity.Partition `json:"partition"`
	Task      entity.Task      `json:"task"`
}

// TaskList lists background tasks from one or more partitions. Nodes exchange it as JSON.
type TaskList struct {
	Tasks []PartitionTask `json:"tasks"`
	More  bool            `json:"more"` // whether the list was truncated
	// Partitions lists the partitions whose tasks are included. A partition is omitted if its
	// leader did not respond.
	Partitions []entity.Partition `json:"partitions"`
}

// maxListedTasks is the maximum number of tasks listed per partition and task state.
const maxListedTasks = 200

// localTasks lists the tasks in the partitions led by this node.
func (n *Node) localTasks() (TaskList, error) { return n.readTasks(n.LedPartitions()) }

// LeaderlessTasks lists the possibly stale tasks of the local replicas that are not in sync with a
// leader. [Node.Tasks] omits a partition without a leader.
func (n *Node) LeaderlessTasks() (TaskList, error) {
	var partitions []entity.Partition
	for _, r := range n.replicas.AllRunning() {
		if !r.Ready() {
			partitions = append(partitions, r.Partition())
		}
	}
	return n.readTasks(partitions)
}

// readTasks lists the tasks in local replicas. It omits task bodies, which only the task handlers
// can interpret.
func (n *Node) readTasks(partitions []entity.Partition) (list TaskList, err error) {
	for _, p := range partitions {
		view, err := n.LocalView(p)
		if err != nil {
			continue // The replica was removed concurrently.
		}
		for _, state := range []entity.TaskState{entity.TaskDead, entity.TaskReady} {
			found, more, readErr := storage.Tasks(view, state, maxListedTasks)
			err = errors.Join(err, readErr)
			list.More = list.More || more
			for _, t := range found {
				if !n.Residences(p)[t.App].IsActive() {
					continue
				}
				t.Body = nil
				list.Tasks = append(list.Tasks, PartitionTask{Partition: p, Task: t})
			}
		}
		if err = errors.Join(err, view.Close()); err != nil {
			return TaskList{}, err
		}
		list.Partitions = append(list.Partitions, p)
	}
	return list, nil
}

// Tasks lists the background tasks of all partitions whose leaders respond. For each partition, it
// returns up to 200 permanently failed tasks followed by up to 200 runnable tasks.
func (n *Node) Tasks(ctx context.Context) (TaskList, error) {
	all, err := n.localTasks()
	if err != nil {
		return TaskList{}, err
	}
	members, _, err := n.tables.Members()
	if err != nil {
		return TaskList{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members {
		if m.ID == n.ID() || m.State == entity.Removed || !n.members.Alive(m.ID) {
			continue
		}
		client, err := n.links.Client(m.ID)
		if err != nil {
			continue
		}
		wg.Go(func() {
			var list TaskList
			if client.Tasks(ctx, &list) != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			all.Tasks = append(all.Tasks, list.Tasks...)
			all.Partitions = append(all.Partitions, list.Partitions...)
			all.More = all.More || list.More
		})
	}
	wg.Wait()
	return all, nil
}

// CancelTask deletes a task from partition p. It returns an EntityNotFound error if the task does
// not exist, and may return any error that [Node.Propose] returns.
func (n *Node) CancelTask(ctx context.Context, p entity.Partition, id entity.ID) error {
	return n.proposeTaskOp(ctx, p, command.CancelTask{ID: id})
}

// RetryTask schedules a failed task to run immediately. It returns an EntityNotFound error if the
// task does not exist and a Conflict error if the task cannot be retried. It may also return any
// error that [Node.Propose] returns.
func (n *Node) RetryTask(ctx context.Context, p entity.Partition, id entity.ID) error {
	return n.proposeTaskOp(ctx, p, command.RetryTask{ID: id})
}

// StartTask creates a task that belongs to partition p itself. If the task exists, StartTask only
// retries it in case it has failed. It may return any error that [Node.Propose] returns.
func (n *Node) StartTask(ctx context.Context, p entity.Partition, t command.NewTask) error {
	if err := n.proposeTaskOp(ctx, p, command.PutTask{Task: t}); err != nil {
		return err
	}
	err := n.RetryTask(ctx, p, t.ID)
	if fault.Is(err, fault.Conflict) || fault.Is(err, fault.EntityNotFound) {
		return nil // The task has not failed, or has already finished.
	}
	return err
}

func (n *Node) proposeTaskOp(ctx context.Context, p entity.Partition, op command.Op) error {
	out, err := n.router.ProposeIn(ctx, p, command.Command{App: entity.NoApp, Op: op})
	if err != nil {
		return err
	}
	if out.Fault != nil {
		return out.Fault
	}
	return nil
}
