package server

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/transfer"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/storage/entity"
)

// jobTimeout is the timeout for one step of an export or import, which may access an object store.
const jobTimeout = 2 * time.Minute

// tasks returns the kinds of background tasks and their handlers.
func (s *Server) tasks() []tasks.Kind {
	kinds := append(tasks.Kinds(s.newFiles()),
		tasks.Reseal(s.Directory.Reseal),
		tasks.TrimJournals(s.cfg.Changes.Retention, s.cfg.Changes.JournalBytes),
		tasks.SendEmail(emailDeliverer{s.cfg.EmailSender, s.Directory, s.cfg.Log.With("part", "mail")}),
		s.webhookTask(),
		s.callsTask(),
		tasks.Kind{Name: entity.TaskImport, Timeout: jobTimeout, Run: transferStep(s.transfer.ImportStep)},
		tasks.Kind{Name: entity.TaskExport, Timeout: jobTimeout, Run: transferStep(s.transfer.ExportStep)},
		tasks.Kind{Name: entity.TaskImportFile, Timeout: jobTimeout, Run: transferStep(s.transfer.FileImportStep)},
		tasks.Kind{Name: entity.TaskExportFile, Timeout: jobTimeout, Run: transferStep(s.transfer.FileExportStep)},
	)
	if s.cfg.Backups != nil {
		kinds = append(kinds, s.backupTask())
	}
	if s.Push != nil {
		kinds = append(kinds, tasks.Kind{Name: entity.TaskPush, Run: s.notify})
	}
	return kinds
}

// transferStep adapts an export or import step function to a task handler.
func transferStep(run func(context.Context, *entity.Task, transfer.Host) (transfer.Step, error)) tasks.Handler {
	return func(ctx context.Context, job *tasks.Job) (tasks.Step, error) {
		s, err := run(ctx, &job.Task, job)
		if s.Idle {
			return tasks.Step{Idle: true, NotBefore: time.Now().Add(time.Second)}, err
		}
		return tasks.Step{Effect: s.Effect, Validated: s.Validated, Finish: s.Finish, Done: s.Done, Total: max(s.Total, job.Task.Total), Body: s.Body}, err
	}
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
	next, err := s.Push.Step(ctx, push.Task{App: job.Task.App, Partition: job.Partition, Body: job.Task.Body, Attempts: int(job.Task.Attempts), Now: job.Now, BatchSize: job.BatchSize})
	return tasks.Step{Effect: next.Effect, Finish: next.Finish, NotBefore: next.NotBefore, Body: next.Body}, err
}
