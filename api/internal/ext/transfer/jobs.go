package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// App identifies an application.
type App struct {
	Number entity.AppID
	ID     entity.ID
	Name   string // qualified name, in the form "org/app"
}

// JobStatus is the API representation of an import or export job.
type JobStatus struct {
	UUID       string `json:"uuid"`
	Type       string `json:"type" enum:"import,export"`
	State      string `json:"state"`
	Created    int64  `json:"created" doc:"Unix milliseconds"`
	Modified   int64  `json:"modified" doc:"Unix milliseconds"`
	Target     string `json:"target" doc:"bucket and key prefix, or the name of the file stored in the cluster"`
	Collection string `json:"collection,omitempty"`
	Query      string `json:"ql,omitempty"`
	Files      uint32 `json:"files" doc:"number of files found so far"`
	Message    string `json:"errorMessage,omitempty"`
	DryRun     bool   `json:"dryRun,omitempty"`
	*Progress
}

// Progress reports the progress of a job whose file is stored in the cluster.
type Progress struct {
	// Done and Total are the completed and total work of a running job, in bytes for an import and
	// in entities for an export.
	Done   uint64 `json:"done,omitempty"`
	Total  uint64 `json:"total,omitempty"`
	Stored uint64 `json:"storedBytes" doc:"number of bytes of the job's file stored so far"`
	// Expires is the time at which the file will be deleted, in Unix milliseconds. It is zero if
	// the file has already been deleted.
	Expires int64      `json:"expires,omitempty" doc:"Unix milliseconds"`
	File    FileStatus `json:"file"`
	Preview *Preview   `json:"preview,omitempty" doc:"result of a finished dry run, which is kept for an hour; omitted in lists"`
}

// FileStatus is the API representation of one file of a job.
type FileStatus struct {
	UUID     string `json:"uuid"`
	Type     string `json:"type"`
	State    string `json:"state"`
	Name     string `json:"fileName"`
	Size     uint64 `json:"size"`
	Position uint64 `json:"position" doc:"number of bytes read or written so far"`
	Lines    uint64 `json:"lines"`
	Imported uint64 `json:"importedEntityCount"`
	Updated  uint64 `json:"updatedEntityCount" doc:"number of rows that updated an entity; importedEntityCount excludes them"`
	Existing uint64 `json:"existingEntityCount"`
	Linked   uint64 `json:"importedConnectionCount"`
	Failed   uint64 `json:"failedLineCount"`
	Message  string `json:"errorMessage,omitempty"`
	// Warnings lists the assumptions about an imported file that the user should verify.
	Warnings []string `json:"warnings,omitempty"`
}

// JobRequest describes the client request that starts a job. The ID field is the ID of the new job,
// and the Record function proposes the commands that create the job. If the client retries the
// request, the ID is the same and calling Record again has no effect.
type JobRequest struct {
	ID     entity.ID
	Record func(app entity.AppID, op command.Op, then ...command.Op) error
}

// start creates a job and its task. Both use jobReq.ID as their ID.
func (h *Handlers) start(jobReq JobRequest, app entity.AppID, put command.PutJob, body any, then ...command.Op) (_ JobStatus, err error) {
	put.Job.ID, put.Job.State = jobReq.ID, entity.JobCreated
	put.Task.ID, put.Task.Priority = jobReq.ID, entity.Idle
	if put.Task.Body, err = h.sealBody(jobReq.ID, body); err != nil {
		return JobStatus{}, err
	}
	if err := jobReq.Record(app, put, then...); err != nil {
		return JobStatus{}, err
	}
	put.Job.Created = time.Now().UnixMilli()
	put.Job.Modified = put.Job.Created
	return statusOf(&put.Job), nil
}

// pruneJobs deletes an application's oldest completed jobs to make room for a new job, because the
// number of stored jobs is limited. It returns a TooManyRequests error if too many jobs are still
// running.
func (h *Handlers) pruneJobs(ctx context.Context, app entity.AppID) error {
	var all []entity.Job
	err := h.read(ctx, app, func(v *storage.View) error {
		return storage.EachJob(v, app, func(j entity.Job) {
			// These fields can take kilobytes for each job.
			j.Target = ""
			j.Collection = ""
			j.Query = ""
			j.Message = ""
			all = append(all, j)
		})
	})
	if err != nil {
		return err
	}
	finished, ok := jobsToPrune(all, entity.MaxJobs)
	if !ok {
		return fault.New(fault.TooManyRequests, "too many imports and exports in progress: %d; retry later", len(all))
	}
	if len(finished) > 0 {
		_, err = h.do(ctx, app, command.DropJobs{Jobs: finished})
	}
	return err
}

// compareJobs orders jobs from the oldest to the newest.
func compareJobs(a, b entity.Job) int {
	return cmp.Or(cmp.Compare(a.Created, b.Created), bytes.Compare(a.ID[:], b.ID[:]))
}

// jobsToPrune returns the oldest completed jobs that must be deleted so that one more job fits
// within limit. It returns false if too few jobs have completed.
func jobsToPrune(jobs []entity.Job, limit int) (finished []entity.ID, ok bool) {
	excess := len(jobs) + 1 - limit
	if excess <= 0 {
		return nil, true
	}
	jobs = slices.DeleteFunc(slices.Clone(jobs), func(j entity.Job) bool { return !j.State.IsTerminal() })
	slices.SortFunc(jobs, compareJobs)
	if excess > len(jobs) {
		return nil, false
	}
	for _, j := range jobs[:min(excess, command.MaxMany)] {
		finished = append(finished, j.ID)
	}
	return finished, true
}

func (h *Handlers) read(ctx context.Context, app entity.AppID, f func(*storage.View) error) error {
	return cluster.Read(ctx, h.cluster, app, func(v *storage.View) error { return f(v.Transient()) })
}

func (h *Handlers) do(ctx context.Context, app entity.AppID, op command.Op) (command.Outcome, error) {
	return cluster.Do(ctx, h.cluster, command.Unrestricted(), app, op)
}

// Jobs returns the status of all jobs of the given kind in an application.
func (h *Handlers) Jobs(ctx context.Context, app entity.AppID, kind entity.JobKind) ([]JobStatus, error) {
	status := []JobStatus{}
	err := h.read(ctx, app, func(v *storage.View) error {
		all, err := storage.Jobs(v, app)
		if err != nil {
			return err
		}
		for i := range all {
			if all[i].Kind != kind {
				continue
			}
			jobStatus, err := currentStatus(v, app, &all[i])
			status = append(status, jobStatus)
			if err != nil {
				return err
			}
		}
		return nil
	})
	return status, err
}

// Job returns the status of a job, or an EntityNotFound error if the job does not exist.
func (h *Handlers) Job(ctx context.Context, app entity.AppID, kind entity.JobKind, organization entity.ID, text string) (status JobStatus, err error) {
	err = h.withJob(ctx, app, kind, organization, text, func(v *storage.View, job *entity.Job) (err error) {
		status, err = currentStatus(v, app, job)
		if err == nil && status.DryRun {
			status.Preview, err = readPreview(v, app, job.ID)
		}
		return err
	})
	return status, err
}

// currentStatus returns the status of a job, combined with the state of its task and of its file in
// the cluster.
func currentStatus(v *storage.View, app entity.AppID, job *entity.Job) (JobStatus, error) {
	status := statusOf(job)
	task, running, err := tables.Tasks.Get(v, job.ID)
	switch {
	case err != nil || job.State.IsTerminal():
	case running && task.State == entity.TaskDead:
		status.State = entity.JobFailed.String()
		status.Message = task.LastError
	case running && task.LastError != "":
		status.Message = "retrying after an error"
	case !running: // An operator has canceled the job's task.
		status.State = entity.JobFailed.String()
		status.Message = canceledMessage
	}
	if err != nil {
		return status, err
	}
	if job.Collection == "" {
		return status, nil
	}
	f, _, errFile := tables.JobFiles.In(app).Of(job.ID).Get(v, 0)
	blob, _, errBlob := tables.Blobs.In(app).Get(v, job.ID)
	drop, _, errDrop := tables.Tasks.Get(v, entity.DropBlobTask(app, job.ID))
	file := fileStatusOf(job, &f)
	file.State = status.State
	status.Progress = &Progress{Done: task.Done, Total: task.Total, Stored: blob.Size, Expires: drop.NotBefore, File: file}
	return status, errors.Join(errFile, errBlob, errDrop)
}

func errJobNotFound() error { return fault.New(fault.EntityNotFound, "job not found") }

func (h *Handlers) withJob(
	ctx context.Context, app entity.AppID, kind entity.JobKind, organization entity.ID, text string, f func(*storage.View, *entity.Job) error,
) error {
	id, ok := entity.ParseID(text)
	if !ok || id.IsZero() {
		return errJobNotFound()
	}
	return h.read(ctx, app, func(v *storage.View) error {
		job, ok, err := tables.Jobs.In(app).Get(v, id)
		if err != nil {
			return err
		}
		if !ok || job.Kind != kind || job.Organization != organization {
			return errJobNotFound()
		}
		return f(v, &job)
	})
}

// Files returns the status of up to 1000 files of a job, starting at file number from.
func (h *Handlers) Files(ctx context.Context, app entity.AppID, kind entity.JobKind, organization entity.ID, job string, from uint32) ([]FileStatus, error) {
	status := []FileStatus{}
	err := h.withJob(ctx, app, kind, organization, job, func(v *storage.View, j *entity.Job) error {
		files, err := storage.JobFiles(v, app, j.ID, from, command.MaxMany)
		for i := range files {
			status = append(status, fileStatusOf(j, &files[i]))
		}
		return err
	})
	return status, err
}

// File returns the status of one file of an import job, and the errors of its rejected lines.
func (h *Handlers) File(ctx context.Context, app entity.AppID, organization entity.ID, job, file string) (status FileStatus, errs []transfer.LineError, err error) {
	errs = []transfer.LineError{}
	err = h.withJob(ctx, app, entity.JobImport, organization, job, func(v *storage.View, j *entity.Job) error {
		number, ok := fileNumber(j, file)
		if !ok {
			return fault.New(fault.EntityNotFound, "import file %.100q not found", file)
		}
		f, ok, err := tables.JobFiles.In(app).Of(j.ID).Get(v, number)
		if err != nil {
			return err
		}
		if !ok {
			return fault.New(fault.EntityNotFound, "import file %.100q not found", file)
		}
		status = fileStatusOf(j, &f)
		list, err := tables.Values(v, tables.JobErrors.In(app).Of(tables.JobFile{Job: j.ID, Number: number}))
		for _, e := range list {
			errs = append(errs, transfer.LineError{Line: e.Line, Error: string(e.Code), Description: e.Message})
		}
		slices.SortStableFunc(errs, func(a, b transfer.LineError) int { return cmp.Compare(a.Line, b.Line) })
		return err
	})
	return status, errs, err
}

// fileID returns the UUID by which clients refer to a file of a job. It is the job's ID with the
// one-based file number XORed into the last four bytes.
func fileID(j *entity.Job, number uint32) entity.ID {
	id := j.ID
	for i := range 4 {
		id[12+i] ^= byte((number + 1) >> (24 - 8*i))
	}
	return id
}

func fileNumber(j *entity.Job, text string) (number uint32, ok bool) {
	id, ok := entity.ParseID(text)
	for i := range 4 {
		number = number<<8 | uint32(id[12+i]^j.ID[12+i])
	}
	number--
	return number, ok && fileID(j, number) == id && number < j.Files
}

func typeOf(j *entity.Job) string {
	if j.Kind == entity.JobExport {
		return "export"
	}
	return "import"
}

// dryRunQuery marks the job of a dry run. Other imports have no query.
const dryRunQuery = "dry run"

func statusOf(j *entity.Job) JobStatus {
	status := JobStatus{
		UUID: j.ID.String(), Type: typeOf(j), State: j.State.String(), Created: j.Created, Modified: j.Modified,
		Target: j.Target, Collection: j.Collection, Query: j.Query, Files: j.Files, Message: j.Message,
	}
	if j.Kind == entity.JobImport && j.Query == dryRunQuery {
		status.DryRun = true
		status.Query = ""
	}
	return status
}

func fileStatusOf(j *entity.Job, f *entity.JobFile) FileStatus {
	status := FileStatus{
		UUID: fileID(j, f.Number).String(), Type: "file_" + typeOf(j), State: f.State.String(), Name: f.Name, Size: f.Size, Position: f.Position,
		Lines: f.Lines, Imported: f.Imported, Existing: f.Existing, Linked: f.Linked, Failed: f.Failed, Message: f.Message,
	}
	if j.Collection != "" { // An uploaded file finds existing entities only to update them.
		status.Updated, status.Existing = f.Existing, 0
	}
	if j.Kind == entity.JobImport && f.State == entity.JobFinished && f.Message != "" { // See finishJobOp.
		status.Message, status.Warnings = "", strings.Split(f.Message, "\n")
	}
	if j.State == entity.JobFailed && !f.State.IsTerminal() { // An import from S3 was converted.
		status.State = j.State.String()
	}
	return status
}

// Cancel cancels a task and marks its job, if it has one, as failed. If the task has already
// finished, Cancel returns an EntityNotFound error and leaves the job unchanged.
func (h *Handlers) Cancel(ctx context.Context, task *entity.Task) error {
	op := command.Together{First: command.CancelTask{ID: task.ID}}
	if task.Kind == entity.TaskImportFile || task.Kind == entity.TaskExportFile {
		err := h.read(ctx, task.App, func(v *storage.View) error {
			end, err := finishJobOp(v, task, fault.New(fault.Conflict, canceledMessage), false)
			op.Then = append([]command.Op{end.First}, end.Then...)
			return err
		})
		if err != nil {
			return err
		}
	}
	if _, err := h.do(ctx, task.App, op); err != nil {
		return err
	}
	h.snapshots.drop(task.ID)
	return nil
}

// canceledMessage is the error message of a canceled job.
const canceledMessage = "cancelled"
