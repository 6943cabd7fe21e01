package server

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/storage/entity"
)

// tasks returns the kinds of background tasks and their handlers.
func (s *Server) tasks() []tasks.Kind {
	kinds := append(tasks.Kinds(s.newFiles()),
		tasks.TrimJournals(s.cfg.Changes.Retention, s.cfg.Changes.JournalBytes),
		tasks.SendEmail(emailDeliverer{s.cfg.EmailSender, s.Directory, s.Accounts, s.cfg.Log.With("part", "mail")}),
	)
	bodies := map[string]func(*entity.Task) ([]byte, bool, error){entity.TaskEmail: mailer{s.Directory}.reseal}
	for _, k := range s.host.Tasks() {
		kinds = append(kinds, s.taskKind(k))
		bodies[k.Name] = k.Reseal
	}
	kinds = append(kinds, s.Node.ResealTask(s.Directory.KeyID(), tasks.Resealer{Value: s.Directory.Reseal, Bodies: bodies}))
	if s.cfg.Backups != nil {
		kinds = append(kinds, s.backupTask())
	}
	if s.Push != nil {
		kinds = append(kinds, tasks.Kind{Name: entity.TaskPush, Run: s.notify})
	}
	return kinds
}

// taskKind adapts a feature's kind of task to the task runner.
func (s *Server) taskKind(k background.Kind) tasks.Kind {
	run := func(ctx context.Context, job *tasks.Job) (tasks.Step, error) {
		step, err := k.Run(ctx, &job.Task, taskHost{job, s.Node})
		step.Total = max(step.Total, job.Task.Total)
		return tasks.Step(step), err
	}
	return tasks.Kind{Name: k.Name, Run: run, Timeout: k.Timeout, MaxAttempts: k.MaxAttempts}
}

// taskHost implements [background.Host].
type taskHost struct {
	*tasks.Job
	node *node.Node
}

func (h taskHost) Waker() func() {
	n := h.node
	partition := h.Partition
	id := h.Task.ID
	return func() { n.WakeTask(partition, id) }
}

// restorePollInterval is the interval at which a notification task checks whether its deleted
// application has been restored.
const restorePollInterval = time.Minute

// notify runs the next step of the background task that sends a push notification. Sending is
// paused while the application or its organization is marked as deleted, because clients cannot
// reach a deleted application to cancel the notification.
func (s *Server) notify(ctx context.Context, job *tasks.Job) (tasks.Step, error) {
	if deleted, err := s.Directory.IsApplicationDeleted(ctx, job.Task.App); err != nil {
		return tasks.Step{}, err
	} else if deleted {
		return tasks.Step{Idle: true, NotBefore: time.Now().Add(restorePollInterval)}, nil
	}
	next, err := s.Push.Step(ctx, push.Task{
		App: job.Task.App, Partition: job.Partition, Body: job.Task.Body, Attempts: int(job.Task.Attempts), LastError: job.Task.LastError,
		Now: job.Now, BatchSize: job.BatchSize,
	})
	return tasks.Step{Effect: next.Effect, Finish: next.Finish, NotBefore: next.NotBefore, Body: next.Body}, err
}
