package transfer

import (
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/background"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/objects"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// phase identifies a stage of an import job.
type phase byte

// Phases of an import job, in order. All files are verified first, so that nothing is imported from
// a corrupt file. Edges are imported after the entities of all files.
const (
	listing phase = iota
	verifying
	importingEntities
	importingEdges // This phase also imports attached files, feeds and counters.
	unlocking      // This phase runs only if a file is restored.
)

// importTaskBody is the state of an import task. It is stored as JSON, so the field names must not
// change.
type importTaskBody struct {
	Access  bucketAccess `json:"Access"`
	Prefix  string       `json:"Prefix"`
	Replace bool         `json:"Replace"`
	Phase   phase        `json:"Phase"`
	After   string       `json:"After"` // object key of the last file listed
	Files   uint32       `json:"Files"` // number of files listed so far
	File    uint32       `json:"File"`  // number of the current file
	Point   checkpoint   `json:"Point"` // position within the current file
	// Saved is the serialized state of the reader that verifies the current file. It lets the next
	// task step resume the verification.
	Saved []byte `json:"Saved"`
	// Application is the ID of the destination application.
	Application entity.ID `json:"Application"`
	// Export is the header of the current file, if that file is restored. Restores is true once any
	// file has had such a header.
	Export   *transfer.Header `json:"Export,omitempty"`
	Restores bool             `json:"Restores,omitempty"`
	// Incomplete is true once any file has failed.
	Incomplete bool `json:"Incomplete,omitempty"`
	// Warnings holds the warnings of the batches so far, one per line.
	Warnings string `json:"Warnings,omitempty"`
}

// addWarnings adds the warnings that are new, up to the size of a job's message.
func (body *importTaskBody) addWarnings(warnings []string) {
	for _, warning := range warnings {
		if !strings.Contains(body.Warnings, warning) {
			body.Warnings = fault.Truncate(strings.TrimPrefix(body.Warnings+"\n"+warning, "\n"), entity.MaxJobText)
		}
	}
}

// lastPhase returns the final phase of the task. It is valid once all entities have been imported.
func (body *importTaskBody) lastPhase() phase {
	if body.Restores {
		return unlocking
	}
	return importingEdges
}

// ImportStep runs the next step of a task that imports from an object store.
func (h *Handlers) ImportStep(ctx context.Context, task *entity.Task, host background.Host) (background.Step, error) {
	return step(ctx, h, task, host, func(body *importTaskBody) (background.Step, error) {
		return h.importStep(ctx, task, body, host)
	}, func(_ *importTaskBody, cause error) (command.Op, error) {
		return failJob(task, host, cause)
	})
}

func (h *Handlers) importStep(ctx context.Context, task *entity.Task, body *importTaskBody, host background.Host) (background.Step, error) {
	s := background.Step{Done: task.Done}
	bucket, err := h.bucket(&body.Access)
	if err != nil {
		return s, err
	}
	if body.Phase == listing {
		host.Release()
		s.Effect, err = listFiles(ctx, task, body, host, bucket)
		return s, err
	}
	if body.File >= body.Files {
		body.Phase++
		s.Finish = body.Phase > body.lastPhase()
		body.startFile(0)
		return s, nil
	}
	var f entity.JobFile
	err = withTaskView(host, func(v *storage.View) (err error) {
		var ok bool
		if f, ok, err = tables.JobFiles.In(task.App).Of(task.ID).Get(v, body.File); err == nil && !ok {
			err = errImportNotFound()
		}
		return err
	})
	if err != nil {
		return s, err
	}
	done := true
	host.Release()
	switch {
	case f.State == entity.JobFailed:
	case body.Phase == verifying:
		done, err = verifyFile(ctx, body, &f, bucket)
	default:
		done, err = h.importFile(ctx, task, host, body, &f, bucket, &s)
		if entities, ok := s.Effect.(command.ImportEntities); ok && err == nil {
			s.Validated, err = h.validateImport(ctx, task.App, host, &entities)
		}
	}
	state := f.State
	switch {
	case isBadFile(err):
		f.State, f.Message, body.Incomplete = entity.JobFailed, messageOf(err), true
	case err != nil || !done:
		return s, err
	case body.Phase == body.lastPhase() && f.State != entity.JobFailed:
		if f.State = entity.JobFinished; body.File == body.Files-1 {
			if f.Message, err = body.finalWarnings(host, task.App); err != nil {
				return s, err
			}
		}
	}
	if f.State != state {
		s.Effect = command.PutJob{Job: entity.Job{ID: task.ID, Kind: entity.JobImport, State: entity.JobStarted}, Files: []entity.JobFile{f}, DeriveState: true}
	}
	body.startFile(body.File + 1)
	return s, nil
}

// finalWarnings returns the message for the last file of a job, with one warning per line.
func (body *importTaskBody) finalWarnings(host background.Host, app entity.AppID) (message string, err error) {
	err = withTaskView(host, func(v *storage.View) error {
		warnings, err := unresolvedWarnings(v, app)
		message = fault.Truncate(strings.TrimSpace(strings.Join(append(warnings, body.Warnings), "\n")), entity.MaxJobText)
		return err
	})
	return message, err
}

// startFile moves the task to the beginning of the given file.
func (body *importTaskBody) startFile(file uint32) {
	body.File, body.Point, body.Saved, body.Export = file, checkpoint{}, nil, nil
}

func errImportNotFound() error { return fault.New(fault.NotFound, "import job no longer exists") }

// filesPerListStep is the maximum number of objects that one task step lists.
const filesPerListStep = 500

// listFiles lists the next files in the bucket and returns the command that adds them to the job.
func listFiles(ctx context.Context, task *entity.Task, body *importTaskBody, host background.Host, bucket *objects.Bucket) (command.Op, error) {
	// A prefix that names a directory, such as acme/shop, must not also match acme/shop-staging.
	if dir := withTrailingSlash(body.Prefix); dir != body.Prefix && body.After == "" {
		inside, err := bucket.List(ctx, dir, "", 1)
		if err != nil {
			return nil, err
		}
		if len(inside) > 0 {
			body.Prefix = dir
		}
	}
	found, err := bucket.List(ctx, body.Prefix, body.After, filesPerListStep)
	if err != nil {
		return nil, err
	}
	var job entity.Job
	err = withTaskView(host, func(v *storage.View) (err error) {
		var ok bool
		if job, ok, err = tables.Jobs.In(task.App).Get(v, task.ID); err == nil && !ok {
			err = errImportNotFound()
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	var files []entity.JobFile
	for i := range found {
		body.After = found[i].Key
		if !importable(found[i].Key) {
			continue
		}
		if body.Files >= entity.MaxJobFiles {
			return nil, fault.New(fault.IllegalArgument, "import must not have more than %d files", entity.MaxJobFiles)
		}
		files = append(files, entity.JobFile{Number: body.Files, State: entity.JobCreated, Name: found[i].Key, Size: uint64(max(0, found[i].Size))})
		body.Files++
	}
	job.State, job.Files = entity.JobStarted, body.Files
	if len(found) < filesPerListStep {
		if body.Files == 0 {
			return nil, fault.New(fault.EntityNotFound, "no files to import; file names must end in .json, .ndjson or .jsonl")
		}
		body.Phase = verifying
	}
	return command.PutJob{Job: job, Files: files}, nil
}

// importable reports whether an object key has a supported length and file extension.
func importable(key string) bool {
	return len(key) <= entity.MaxJobText && slices.Contains([]string{".json", ".ndjson", ".jsonl"}, strings.ToLower(path.Ext(key)))
}

// verifyFile verifies the next part of a file. It returns an error if the file is truncated or
// corrupt.
func verifyFile(ctx context.Context, body *importTaskBody, f *entity.JobFile, bucket *objects.Bucket) (done bool, err error) {
	o := &objectReader{ctx: ctx, bucket: bucket, key: f.Name, size: int64(f.Size)}
	defer func() { err = errors.Join(err, o.Close()) }()
	r := transfer.NewReader(o)
	if body.Saved != nil {
		r, err = transfer.Restore(body.Saved, func(offset uint64) io.Reader {
			o.at = int64(offset)
			return o
		})
		if err != nil {
			return false, err
		}
	}
	until := time.Now().Add(stepTimeLimit)
	if done, err = r.Verify(func() bool { return time.Now().After(until) }); done || err != nil {
		return done, err
	}
	body.Saved, err = r.Save()
	return false, err
}

// importFile builds the next batch of a file and stores its command in s.Effect.
func (h *Handlers) importFile(ctx context.Context, task *entity.Task, host background.Host, body *importTaskBody, f *entity.JobFile, bucket *objects.Bucket, s *background.Step) (done bool, err error) {
	r := &objectReader{ctx: ctx, bucket: bucket, key: f.Name, at: int64(body.Point.Position.Offset), size: int64(f.Size)}
	defer func() { err = errors.Join(err, r.Close()) }()
	o := &options{part: transfer.Entities, replace: body.Replace, now: time.Now().UnixMilli(), batchSize: host.BatchSize, export: body.Export, incomplete: body.Incomplete}
	h.installCallbacks(ctx, App{Number: task.App, ID: body.Application}, o)
	switch body.Phase {
	case importingEdges:
		o.part = transfer.Edges
	case unlocking:
		o.part = transfer.Rules
	}
	b, err := (&planner{r: transfer.Resume(r, body.Point.Position), o: o, at: body.Point}).next()
	if err != nil {
		return false, err
	}
	body.Export, body.Restores = o.export, body.Restores || o.export != nil
	body.addWarnings(b.warnings)
	for i := range b.lines { // A job cannot wait for the results of the items.
		body.addWarnings(b.itemWarnings[i])
	}
	if b.end && b.op == nil && len(b.rejected) == 0 {
		return true, nil
	}
	var data *command.ImportData
	if d, ok := b.op.(*transfer.Data); ok {
		data, err = h.importChunk(ctx, ctx, App{Number: task.App, ID: body.Application}, d, o)
		if f, isLineErr := asLineError(err); isLineErr {
			b.reject(b.lines[0], f)
			data, err = nil, nil
		}
		if err != nil {
			return false, err
		}
	}
	next := b.next.Position
	note := command.JobNote{Job: task.ID, File: f.Number, Position: next.Offset, Lines: next.Number, Rejected: b.rejected}
	if body.Phase == unlocking { // The whole file has already been counted.
		note.Position, note.Lines = f.Position, f.Lines
	} else {
		s.Done += next.Number - body.Point.Position.Number
	}
	if s.Effect = b.operation(note); data != nil {
		data.Line, data.Note = b.lines[0], note
		s.Effect = *data
	}
	body.Point = b.next
	return false, nil
}

// validateImport validates the entities in op against their collection's schema, if there is
// one, and returns the results.
func (h *Handlers) validateImport(ctx context.Context, app entity.AppID, host background.Host, op *command.ImportEntities) (*command.Validated, error) {
	var settings entity.Settings
	err := withTaskView(host, func(v *storage.View) error {
		col, ok, err := storage.ReadCollectionID(v, app, op.Rules.Collection)
		if err != nil || !ok {
			return err
		}
		settings, err = storage.ReadSettings(v, app, col)
		return err
	})
	if err != nil {
		return nil, err
	}
	return h.schemas.Import(ctx, host.Organization(), &settings, op)
}
