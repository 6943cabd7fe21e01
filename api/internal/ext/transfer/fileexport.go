package transfer

import (
	"cmp"
	"context"
	"mime"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// fileExport is the state of a task that writes a query result to a file. It is stored as JSON, so
// the field names must not change.
//
// The task makes two passes. The first counts the entities and collects the property names to use
// as columns, and the second writes the entities. Progress is measured in entities.
//
// Both passes read one snapshot, because an entity could otherwise move past the cursor. The task
// starts again if its node no longer has that snapshot, for example after a change of leader.
type fileExport struct {
	Collection string      `json:"Collection"`
	Query      string      `json:"Query"`
	Format     rows.Format `json:"Format"`
	Phase      exportPhase `json:"Phase"`
	Cursor     string      `json:"Cursor"`
	rows.Layout

	LastMigration *int64 `json:"LastMigration,omitempty"` // see checkNotMigrated

	Snapshot entity.ID `json:"Snapshot,omitzero"`  // ID of the snapshot, or zero before the first step
	Surveyed uint64    `json:"Surveyed,omitempty"` // number of entities that the first pass has counted
	Steps    uint64    `json:"Steps,omitempty"`    // number of applied steps of the second pass
}

type exportPhase byte

const (
	surveying exportPhase = iota
	writing
	written
)

// surveyTime is the maximum time that an export task spends counting entities in one step.
const surveyTime = 250 * time.Millisecond

// StartFileExport creates a job that writes the result of a query on a collection to a file. The
// file can then be retrieved with [Handlers.Download].
func (h *Handlers) StartFileExport(ctx context.Context, order JobRequest, body jsontext.Value, app *wire.Application) (JobStatus, error) {
	format, err := parseFormat(body)
	if err != nil {
		return JobStatus{}, err
	}
	q := body.Get("ql")
	if _, isString := q.Text(); q != nil && !isString {
		return JobStatus{}, fault.New(fault.IllegalArgument, "ql must be a string")
	}
	ex := fileExport{Query: text(body, "ql"), Format: format}
	dialect, err := parseDialect(format, body)
	if err != nil {
		return JobStatus{}, err
	}
	if ex.Layout, err = exportLayout(format, dialect); err != nil {
		return JobStatus{}, err
	}
	if format == rows.XLSX {
		if err := h.requireProtocol(uint32(protocol.TableImports), "an export job for a workbook"); err != nil {
			return JobStatus{}, err
		}
	}
	err = h.read(ctx, app.Number, func(v *storage.View) error {
		f, err := h.newResultSet(v, app.Number, text(body, "collection"), ex.Query)
		if err != nil {
			return err
		}
		ex.Collection = f.request.From.Name
		f.request.Limit = 0
		_, err = h.engine.Run(ctx, v, &f.request) // Run the query now to reject it early if it cannot be planned.
		return err
	})
	if err != nil {
		return JobStatus{}, err
	}
	latest, err := h.lastMigration(ctx, app.Number)
	if err != nil {
		return JobStatus{}, err
	}
	ex.LastMigration = &latest
	job := entity.Job{Kind: entity.JobExport, Target: ex.name(), Collection: ex.Collection, Query: fault.Truncate(ex.Query, entity.MaxJobText)}
	return h.startWithFile(ctx, order, app, job, command.NewTask{Kind: entity.TaskExportFile}, &ex)
}

func (ex *fileExport) name() string { return ex.Collection + ex.Format.Extension() }

// FileExportStep runs the next step of an export to a file in the cluster.
func (h *Handlers) FileExportStep(ctx context.Context, task *entity.Task, host background.Host) (background.Step, error) {
	return fileStep(ctx, h, task, host, func(ex *fileExport, file *storedFile) (background.Step, error) {
		if ex.Phase == written {
			h.snapshots.drop(task.ID)
			op, err := finishJobOp(file.view, task, nil, true)
			return background.Step{Finish: true, Effect: op}, err
		}
		from, err := h.snapshotOf(ctx, file, ex.Snapshot)
		if err != nil {
			return background.Step{}, err
		}
		// The snapshot also outlives the last page, whose step may have to be repeated.
		isUsable := false
		defer func() {
			if isUsable {
				h.snapshots.keep(task.ID, from)
			} else {
				from.close()
			}
		}()
		s, err := h.exportFrom(ctx, from, task, ex, file.Size)
		isUsable = err == nil || fault.Is(err, fault.Overloaded) || fault.Is(err, fault.Timeout)
		return s, err
	})
}

// exportFrom runs the next step of an export whose file has the given size.
func (h *Handlers) exportFrom(ctx context.Context, from *snapshot, task *entity.Task, ex *fileExport, size uint64) (background.Step, error) {
	// A step of a workbook cannot be repeated, because its compressor has advanced.
	isRepeated := from.writer != nil && from.steps != ex.Steps
	if ex.Snapshot != from.id || isRepeated {
		if isRepeated {
			from.id = entity.NewID()
			from.writer = nil
		}
		ex.restart(from.id)
		if size > 0 {
			truncate := command.Together{First: command.DropBlob{Blob: task.ID}, Then: []command.Op{emptyFile(task.ID)}}
			return background.Step{Effect: truncate}, nil
		}
	}
	// A migration can change the meaning of the query.
	if err := checkNotMigrated(from.view, task.App, ex.Collection, ex.LastMigration); err != nil {
		return background.Step{}, err
	}
	f, err := h.newResultSet(from.view, task.App, ex.Collection, ex.Query)
	if err != nil {
		return background.Step{}, err
	}
	w := f.newWriter(ex.Format, ex.Layout)
	if ex.Phase == surveying {
		return ex.survey(ctx, task, f, w)
	}
	if ex.Format == rows.XLSX {
		w = cmp.Or(from.writer, w)
		from.writer = w
		from.steps = ex.Steps + 1
	}
	return ex.write(ctx, task, f, w, size)
}

// restart returns to the start of the first pass, on another snapshot.
func (ex *fileExport) restart(snapshot entity.ID) {
	ex.Snapshot = snapshot
	ex.Phase = surveying
	ex.Cursor = ""
	ex.Surveyed = 0
	ex.Steps = 0
	ex.Layout = rows.Layout{DecimalComma: ex.DecimalComma}
}

// survey runs one step of a file export's first pass, which counts the entities and assigns a
// column to each new property.
func (ex *fileExport) survey(ctx context.Context, task *entity.Task, f *resultSet, w *rows.Writer) (s background.Step, err error) {
	s = background.Step{Effect: progressOp(task.ID, entity.JobExport)}
	for until := time.Now().Add(surveyTime); err == nil && ex.Phase == surveying && time.Now().Before(until); {
		ex.Cursor, err = f.page(ctx, ex.Cursor, func(e *entity.Entity) error {
			ex.Surveyed++
			return w.Survey(e)
		})
		if ex.Cursor == "" {
			ex.Phase = writing
		}
	}
	ex.Layout = w.Layout()
	s.Total = max(task.Total, ex.Surveyed)
	return s, err
}

// write appends the next page of entities to the file, whose current length is size.
func (ex *fileExport) write(ctx context.Context, task *entity.Task, f *resultSet, w *rows.Writer, size uint64) (s background.Step, err error) {
	var data []byte
	if size == 0 && ex.Steps == 0 {
		data = w.AppendHead(nil)
	}
	ex.Steps++
	s.Done = task.Done
	ex.Cursor, err = f.page(ctx, ex.Cursor, func(e *entity.Entity) (err error) {
		s.Done++
		data, err = w.Append(data, e)
		return err
	})
	if err == nil && ex.Cursor == "" {
		data = w.AppendTail(data)
	}
	end := size + uint64(len(data))
	switch {
	case err != nil:
		return s, err
	case end > maxFileBytes:
		return s, fault.New(fault.IllegalArgument, "export file would exceed %d bytes; use a query to export fewer entities", uint64(maxFileBytes))
	case ex.Cursor == "":
		ex.Phase = written
	}
	stats := entity.JobFile{State: entity.JobStarted, Name: ex.name(), Size: end, Position: end, Lines: s.Done}
	s.Total = max(task.Total, s.Done)
	s.Effect = command.Together{
		First: command.AppendBlob{Blob: task.ID, Offset: size, Data: data}, Then: []command.Op{progressOp(task.ID, entity.JobExport, stats)},
	}
	return s, nil
}

// downloadExport responds with the file of an export. It supports range requests. It returns a
// Conflict error if the export has not finished, and an EntityNotFound error if the job or its file
// does not exist.
func (h *Handlers) downloadExport(c *route.Call) (*wire.Response, error) {
	req, app := c.Req, c.App
	var resp *wire.Response
	err := h.withJob(req.Context(), app.Number, entity.JobExport, app.Organization, c.Segment("job"), func(v *storage.View, j *entity.Job) error {
		f, err := openFile(v, app.Number, j.ID)
		if err != nil {
			return err
		}
		if j.State != entity.JobFinished {
			return fault.New(fault.Conflict, "export has not finished")
		}
		format := rows.JSON
		for _, candidate := range rows.Formats {
			if strings.HasSuffix(j.Target, candidate.Extension()) {
				format = candidate
			}
		}
		if resp, err = h.data.Send(req, app.Number, j.ID, &f.Blob, format.MediaType(), time.UnixMilli(j.Modified)); err == nil {
			resp.Header("Content-Disposition", attachment(j.Target))
		}
		return err
	})
	return resp, err
}

// attachment returns a Content-Disposition header value that makes browsers save the response under
// the given file name.
func attachment(name string) string {
	return mime.FormatMediaType("attachment", map[string]string{"filename": name})
}

// deleteExport deletes an export and its file, and cancels the export if it is still running. It
// returns an EntityNotFound error if the job does not exist.
func (h *Handlers) deleteExport(c *route.Call) (*wire.Response, error) {
	ctx, app := c.Req.Context(), c.App
	var op command.Together
	err := h.withJob(ctx, app.Number, entity.JobExport, app.Organization, c.Segment("job"), func(v *storage.View, j *entity.Job) (err error) {
		h.snapshots.drop(j.ID)
		op, err = finishJobOp(v, &entity.Task{ID: j.ID, App: app.Number}, nil, false)
		op.Then = append(op.Then, command.CancelTask{ID: j.ID}, command.DropJobs{Jobs: []entity.ID{j.ID}})
		return err
	})
	if err == nil {
		_, err = h.do(ctx, app.Number, op)
	}
	return wire.Management("delete export").Field("status", "ok"), err
}
