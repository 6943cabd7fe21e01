package transfer

import (
	"cmp"
	"context"
	"io"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits on jobs that import or export a single collection. Such a job stores its file in the
// cluster, as a blob with the same ID as the job (see docs/design/backups.md#exports-and-imports).
const (
	maxFiles          = 8 // maximum number of job files that an application may have at a time
	maxFileBytes      = 16 << 30
	fileChunk         = 64 << 10
	jobFileTTL        = 7 * 24 * time.Hour // time after which a job's file is deleted, regardless of the state of its task
	uploadIdleTimeout = time.Hour          // maximum time between two chunks of an upload
	exportRetention   = 24 * time.Hour     // time for which a finished export remains available for download
)

// text returns the named string property of a JSON object, with surrounding white space removed. It
// returns "" if the property is missing or is not a string.
func text(object jsontext.Value, name string) string {
	s, _ := object.Get(name).Text()
	return strings.TrimSpace(s)
}

// startWithFile creates a job together with its task and an empty file.
func (h *Handlers) startWithFile(ctx context.Context, order JobRequest, app *wire.Application, job entity.Job, task command.NewTask, body any) (JobStatus, error) {
	ticket := h.starts.Acquire(ctx, fairshare.Client{}, []entity.AppID{app.Number})
	if ticket == nil {
		return JobStatus{}, fault.Wrap(ctx.Err(), fault.Overloaded, "too many imports and exports are being started; retry later")
	}
	defer ticket.Release()
	checkQuota := func(v *storage.View) error { return checkFileQuota(v, app.Number, order.ID) }
	if err := h.read(ctx, app.Number, checkQuota); err != nil {
		return JobStatus{}, err
	}
	if err := h.pruneJobs(ctx, app.Number); err != nil {
		return JobStatus{}, err
	}
	job.Organization = app.Organization
	job.Application = app.ID
	job.Files = 1
	files := []entity.JobFile{{State: entity.JobCreated, Name: job.Target, Size: task.Total}}
	blobs := []command.Op{emptyFile(order.ID)}
	if statusOf(&job).DryRun {
		blobs = append(blobs, emptyFile(previewBlob(order.ID)))
	}
	status, err := h.start(order, app.Number, command.PutJob{Job: job, Files: files, Task: &task}, body, blobs...)
	if err != nil {
		return status, err
	}
	// Check the file quota again, because requests to other nodes may have passed the first check.
	quotaErr := h.read(ctx, app.Number, checkQuota)
	if !fault.Is(quotaErr, fault.IllegalArgument) {
		return status, nil // The job has been created, so report success even if the quota could not be checked.
	}
	if err := h.abandon(ctx, &entity.Task{ID: order.ID, App: app.Number}, quotaErr); err != nil {
		return JobStatus{}, err
	}
	return JobStatus{}, quotaErr
}

// abandon marks a job as failed and removes its task and its file.
func (h *Handlers) abandon(ctx context.Context, task *entity.Task, cause error) error {
	var op command.Together
	err := h.read(ctx, task.App, func(v *storage.View) (err error) {
		op, err = finishJobOp(v, task, cause, false)
		return err
	})
	if err == nil {
		op.Then = append(op.Then, command.CancelTask{ID: task.ID})
		_, err = h.do(ctx, task.App, op)
	}
	return err
}

func emptyFile(job entity.ID) command.BeginBlob {
	return command.BeginBlob{Blob: job, Chunk: fileChunk, Expires: time.Now().Add(jobFileTTL).UnixMilli()}
}

// textBlob returns the ID of the blob for the converted text of an import; see [decoding].
func textBlob(job entity.ID) entity.ID {
	job[len(job)-5] ^= 1
	return job
}

// previewBlob returns the ID of the blob for the [Preview] of a dry run.
func previewBlob(job entity.ID) entity.ID {
	job[len(job)-5] ^= 2
	return job
}

// checkFileQuota returns an error if the application already has the maximum number of job files,
// not counting the file of the given job.
func checkFileQuota(v *storage.View, app entity.AppID, job entity.ID) error {
	jobs, err := storage.Jobs(v, app)
	if err != nil {
		return err
	}
	others := 0
	for i := range jobs {
		_, hasFile, err := tables.Blobs.In(app).Get(v, jobs[i].ID)
		if err != nil {
			return err
		}
		if hasFile && jobs[i].ID != job {
			others++
		}
	}
	if others >= maxFiles {
		return fault.New(fault.IllegalArgument, "too many import and export files (maximum %d); delete an export or cancel a task", maxFiles)
	}
	return nil
}

// finishJobOp returns the command that ends a job whose file is stored in the cluster. The command
// marks the job as finished, or as failed if cause is not nil. It also deletes the file unless keep
// is true. The warnings of a finished job are stored as the message of its file, one per line.
func finishJobOp(v *storage.View, task *entity.Task, cause error, keep bool, warnings ...string) (op command.Together, err error) {
	job, ok, err := tables.Jobs.In(task.App).Get(v, task.ID)
	if err != nil {
		return op, err
	}
	if !ok {
		return op, errJobNotFound()
	}
	f, _, err := tables.JobFiles.In(task.App).Of(task.ID).Get(v, 0)
	job.State = entity.JobFinished
	if cause != nil {
		job.State, job.Message = entity.JobFailed, messageOf(cause)
	}
	f.State, f.Message = job.State, cmp.Or(job.Message, fault.Truncate(strings.Join(warnings, "\n"), entity.MaxJobText))
	op = command.Together{First: command.PutJob{Job: job, Files: []entity.JobFile{f}}, Then: []command.Op{command.DropBlob{Blob: job.ID}}}
	if keep {
		op.Then[0] = command.ScheduleTask{ID: entity.DropBlobTask(task.App, job.ID), NotBefore: time.Now().Add(exportRetention).UnixMilli()}
	}
	if job.Kind == entity.JobImport {
		op.Then = append(op.Then, command.DropBlob{Blob: textBlob(job.ID)})
	}
	if job.Kind == entity.JobImport && cause != nil {
		op.Then = append(op.Then, command.DropBlob{Blob: previewBlob(job.ID)})
	}
	return op, err
}

// progressOp returns the command that marks a job as started and updates the statistics of its
// files.
func progressOp(job entity.ID, kind entity.JobKind, files ...entity.JobFile) command.PutJob {
	return command.PutJob{Job: entity.Job{ID: job, Kind: kind, State: entity.JobStarted}, Files: files, Recount: true, DeriveState: true}
}

// storedFile reads the file of a job from a view.
type storedFile struct {
	entity.Blob

	view *storage.View
	app  entity.AppID
	id   entity.ID
}

func openFile(v *storage.View, app entity.AppID, job entity.ID) (*storedFile, error) {
	b, ok, err := tables.Blobs.In(app).Get(v, job)
	if err == nil && !ok {
		err = fault.New(fault.EntityNotFound, "job file no longer exists")
	}
	return &storedFile{b, v, app, job}, err
}

// ReadAt implements io.ReaderAt.
func (f *storedFile) ReadAt(p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		at := uint64(offset) + uint64(n) // #nosec G115 -- not negative
		if at >= f.Size {
			return n, io.EOF
		}
		copied, _, err := f.view.CopyChunk(p[n:], f.app, f.id, uint32(at/f.Chunk), int(at%f.Chunk)) // #nosec G115 -- at most entity.MaxBlobChunks
		if err != nil {
			return n, err
		}
		if copied == 0 {
			return n, fault.New(fault.Corrupt, "file of job %s has no data at offset %d", f.id, at)
		}
		n += copied
	}
	return n, nil
}

// readPart returns up to size bytes at an offset, and reports whether they end the file.
func (f *storedFile) readPart(offset int64, size int) (part []byte, isLast bool, err error) {
	left := int64(f.Size) - offset // #nosec G115 -- at most maxFileBytes
	part = make([]byte, min(left, int64(size)))
	_, err = f.ReadAt(part, offset)
	return part, left <= int64(size), err
}
