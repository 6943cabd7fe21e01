package transfer

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/background"
	"github.com/trellisdb/trellis/api/internal/transfer/export"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/transfer"
)

// exportTaskBody is the state of an export task. It is stored as JSON, so the field names must not
// change.
//
// Each export job has one parent task, which is stored with the job in the system partition. The
// parent creates one child task per application, in that application's partition.
type exportTaskBody struct {
	Access      bucketAccess `json:"Access"`
	Prefix      string       `json:"Prefix"`
	Job         entity.ID    `json:"Job"`
	Only        string       `json:"Only"`
	Credentials bool         `json:"Credentials"`
	NoData      bool         `json:"NoData"`
	Connections bool         `json:"Connections,omitempty"`
	// Apps lists the applications to export. The parent task lists all of the job's applications,
	// and each child task lists exactly one.
	Apps []App `json:"Apps"`
	Next int   `json:"Next"` // parent task only: index of the next application to create a task for
	// File is the index of this application's entity.JobFile record within the job. Only child
	// tasks use it.
	File  uint32 `json:"File"`
	Slice int    `json:"Slice"` // number of files written so far
	// Missing is the number of attached files whose objects did not exist.
	Missing uint64            `json:"Missing,omitempty"`
	Bytes   uint64            `json:"Bytes"`
	Lines   uint64            `json:"Lines"`
	At      export.Checkpoint `json:"At"`
}

// maxExportApps is the maximum number of applications in one export.
const maxExportApps = 400

// ExportStep runs the next step of a task that exports to an object store.
func (h *Handlers) ExportStep(ctx context.Context, task *entity.Task, host background.Host) (background.Step, error) {
	return step(ctx, h, task, host, func(body *exportTaskBody) (background.Step, error) {
		if task.App == entity.Management {
			return h.createExportTasks(ctx, task, body, host)
		}
		return h.writeFile(ctx, task, body, host)
	}, func(body *exportTaskBody, cause error) (command.Op, error) {
		if task.App == entity.Management {
			return failJob(task, host, cause)
		}
		return nil, reportExportState(ctx, body, host.Propose, entity.JobFailed, messageOf(cause))
	})
}

// tasksPerStep is the maximum number of child tasks that one step of the parent export task
// creates.
const tasksPerStep = 20

// createExportTasks creates one child task for each application to export. Task IDs are derived
// from the job ID, so a retry creates no duplicates.
func (h *Handlers) createExportTasks(ctx context.Context, task *entity.Task, body *exportTaskBody, host background.Host) (background.Step, error) {
	for range tasksPerStep {
		if body.Next >= len(body.Apps) {
			return background.Step{Finish: true, Done: task.Done}, nil
		}
		app := &body.Apps[body.Next]
		child := exportTaskBody{
			Access: body.Access, Prefix: body.Prefix, Job: body.Job, Only: body.Only, Credentials: body.Credentials, NoData: body.NoData,
			Connections: body.Connections, Apps: []App{*app}, File: uint32(body.Next),
		}
		id := exportTaskID(body.Job, child.File)
		sealed, err := h.sealBody(id, &child)
		if err != nil {
			return background.Step{}, err
		}
		err = host.Propose(ctx, app.Number, command.PutTask{Task: command.NewTask{ID: id, Kind: entity.TaskExport, Priority: entity.Idle, Body: sealed}})
		if fault.Is(err, fault.NotFound) { // The application was purged after the job started.
			err = reportExportState(ctx, &child, host.Propose, entity.JobFailed, "the application was deleted")
		}
		if err != nil {
			return background.Step{}, err
		}
		body.Next++
	}
	return background.Step{Done: task.Done + tasksPerStep}, nil
}

// exportTaskID returns the ID of the task that exports one application of a job.
func exportTaskID(job entity.ID, file uint32) entity.ID {
	return entity.HashID([]byte(entity.TaskExport), job[:], binary.BigEndian.AppendUint32(nil, file))
}

// proposer is a function that proposes a command for the given application. The command must be
// idempotent.
type proposer func(ctx context.Context, app entity.AppID, op command.Op) error

// reportExportState records the state of one application's export in the job. It is idempotent.
func reportExportState(ctx context.Context, body *exportTaskBody, propose proposer, state entity.JobState, message string) error {
	f := entity.JobFile{
		Number: body.File, State: state, Name: body.Apps[0].Name, Size: body.Bytes, Position: body.Bytes, Lines: body.Lines, Message: message,
	}
	return propose(ctx, entity.Management, command.PutJob{
		Job: entity.Job{ID: body.Job, Kind: entity.JobExport, State: entity.JobStarted}, Files: []entity.JobFile{f}, Recount: true, DeriveState: true,
	})
}

// writeFile writes the next file of an application's export to the object store. Each file is
// well-formed on its own and is generated from a single storage view. If the task step is retried,
// it overwrites the same file.
func (h *Handlers) writeFile(ctx context.Context, task *entity.Task, body *exportTaskBody, host background.Host) (background.Step, error) {
	if len(body.Apps) != 1 {
		return background.Step{}, fault.New(fault.Corrupt, "export task lists %d applications, want 1", len(body.Apps))
	}
	bucket, err := h.bucket(&body.Access)
	if err != nil {
		return background.Step{}, err
	}
	app := body.Apps[0]
	var content bytes.Buffer
	w := transfer.NewWriter(&content)
	var done bool
	err = withTaskView(host, func(v *storage.View) (err error) {
		o := h.exportOptions(app, ExportOptions{Collection: body.Only, Connections: body.Connections, Credentials: body.Credentials, NoData: body.NoData}, time.Now())
		body.At, done, err = export.WriteNext(ctx, v, o, body.At, w, int64(h.cfg.FileBytes))
		return err
	})
	if err != nil {
		return background.Step{}, err
	}
	key := fmt.Sprintf("%s%s/%s.%06d.json", withTrailingSlash(body.Prefix), app.Name, body.Job, body.Slice)
	host.Release()
	if err := bucket.Put(ctx, key, &content, int64(content.Len())); err != nil {
		return background.Step{}, err
	}
	body.Slice++
	body.Bytes += uint64(w.Bytes())
	body.Lines += w.Lines()
	if missing := w.Missing(); missing != nil {
		body.Missing += missing.Count
	}
	state, message := entity.JobStarted, ""
	switch {
	case done && body.Missing > 0:
		state = entity.JobFailed
		message = fmt.Sprintf("the export is complete except for %d attached files whose objects are missing; the last line of each export file lists them", body.Missing)
	case done:
		state = entity.JobFinished
	}
	if err := reportExportState(ctx, body, host.Propose, state, message); err != nil {
		return background.Step{}, err
	}
	return background.Step{Finish: done, Done: body.Lines}, nil
}

// withTrailingSlash appends a slash to prefix unless prefix is empty or already ends with one.
func withTrailingSlash(prefix string) string {
	if prefix == "" || strings.HasSuffix(prefix, "/") {
		return prefix
	}
	return prefix + "/"
}
