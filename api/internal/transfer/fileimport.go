package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/background"
	"github.com/trellisdb/trellis/api/internal/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/validation"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// fileImport is the state of a task that imports an uploaded file into a collection. It is stored
// as JSON, so the field names must not change. Progress is measured in bytes.
type fileImport struct {
	Application entity.ID     `json:"Application"`
	Collection  string        `json:"Collection"`
	Format      rows.Format   `json:"Format"`
	Typed       bool          `json:"Typed"`
	At          rows.Position `json:"At"`
	Dialect     rows.Dialect  `json:"Dialect"`
	Survey      rows.Survey   `json:"Survey"`   // first pass over a CSV file, which precedes the import
	Exported    bool          `json:"Exported"` // whether a row was exported by a server; see isExportedEntity
}

// warnExported reports the properties that are dropped from the rows that a server exported.
const warnExported = "exported entities were imported as new entities, without uuid, type, created, modified, metadata and file-metadata"

// surveyBytes is the number of bytes of a CSV file that one task step surveys.
const surveyBytes = 4 << 20

// sideEffectCollections lists the collections in which creating an entity has side effects. They
// cannot be imported from a file, because an import would skip those effects.
var sideEffectCollections = []string{"events", "activities", "notifications", "notifiers", "receipts"}

// StartFileImport creates a job that imports each row of a file as a new entity. The job waits
// until the file has been sent with [Handlers.Upload].
func (h *Handlers) StartFileImport(ctx context.Context, order JobRequest, body jsontext.Value, app *wire.Application) (JobStatus, error) {
	typ, err := supportedType(text(body, "collection"))
	if err != nil {
		return JobStatus{}, err
	}
	if slices.Contains(sideEffectCollections, typ.Collection) {
		return JobStatus{}, fault.New(fault.IllegalArgument, "%s cannot be imported from a file; post them through the API instead", typ.Collection)
	}
	format, err := parseFormat(body)
	if err != nil {
		return JobStatus{}, err
	}
	size, err := strconv.ParseUint(string(body.Get("size")), 10, 64)
	if err != nil || size == 0 || size > maxFileBytes {
		return JobStatus{}, fault.New(fault.IllegalArgument, "file size must be between 1 and %d bytes", uint64(maxFileBytes))
	}
	typed := true
	if v := body.Get("typed"); v != nil {
		var isBool bool
		if typed, isBool = v.Bool(); !isBool {
			return JobStatus{}, fault.New(fault.IllegalArgument, `field "typed" must be true or false`)
		}
	}
	dialect, err := h.parseDialect(format, body)
	if err != nil {
		return JobStatus{}, err
	}
	if err := h.dir.SeedRoles(ctx, app.Application, app.Number); err != nil {
		return JobStatus{}, err
	}
	if err := h.read(ctx, app.Number, func(v *storage.View) error { return checkImportSize(v, app.Number, size) }); err != nil {
		return JobStatus{}, err
	}
	name := fault.Truncate(cmp.Or(text(body, "fileName"), typ.Collection+format.Extension()), maxMetadataString)
	job := entity.Job{Kind: entity.JobImport, Target: name, Collection: typ.Collection}
	task := command.NewTask{Kind: entity.TaskImportFile, Total: size, NotBefore: time.Now().Add(uploadIdleTimeout).UnixMilli()}
	return h.startWithFile(ctx, order, app, job, task, &fileImport{Application: app.ID, Collection: typ.Collection, Format: format, Typed: typed, Dialect: dialect})
}

// checkImportSize returns a QuotaExceeded error if a file is larger than the application's quota.
// The file does not count as usage, so it could otherwise fill the disk regardless of the quota.
func checkImportSize(v *storage.View, app entity.AppID, size uint64) error {
	u, _, err := tables.Usage.In(app).Get(v)
	if err == nil && u.Quota != 0 && size > uint64(u.Quota) { // #nosec G115 -- a quota is not negative
		err = fault.New(fault.QuotaExceeded, "file of %d bytes exceeds the application's storage quota of %d bytes", size, u.Quota)
	}
	return err
}

// Upload writes the request body to an import's file, at the position given by the "offset"
// parameter. It skips bytes that are already stored, so it is idempotent. The import starts once
// the last byte has arrived. Upload returns a Conflict error if the offset exceeds the number of
// bytes received so far.
func (h *Handlers) Upload(req *wire.Request, app *wire.Application, job string) error {
	at, err := strconv.ParseUint(cmp.Or(req.Query("offset"), "0"), 10, 63)
	if err != nil {
		return fault.New(fault.IllegalArgument, "offset must be a non-negative number of bytes")
	}
	u, err := h.readUploadState(req.Context(), app, job)
	if err != nil {
		return err
	}
	data, err := req.RawBody()
	if err != nil {
		return err
	}
	req.ResetDeadline() // Reset the deadline, because receiving the chunk may have taken longer than the request timeout.
	end := at + uint64(len(data))
	switch {
	case end > u.size:
		return fault.New(fault.IllegalArgument, "chunk exceeds the declared file size of %d bytes (ends at offset %d)", u.size, end)
	case at > u.stored:
		return fault.New(fault.Conflict, "offset %d is beyond the uploaded data; resume the upload at offset %d", at, u.stored)
	}
	for u.stored < end && err == nil {
		next := min(end, u.stored+batchBytes)
		op := command.Together{
			First: command.AppendBlob{Blob: u.job, Offset: u.stored, Data: data[u.stored-at : next-at]},
			Then:  []command.Op{command.ScheduleTask{ID: u.job, NotBefore: time.Now().Add(uploadIdleTimeout).UnixMilli()}},
		}
		if next == u.size {
			op.Then = []command.Op{command.ScheduleTask{ID: u.job}, progressOp(u.job, entity.JobImport)}
		}
		u.stored = next
		if _, err = h.do(req.Context(), app.Number, op); fault.Is(err, fault.Conflict) || fault.Is(err, fault.EntityNotFound) {
			// An earlier attempt of this request may already have stored these bytes, so reload the
			// upload's state.
			u, err = h.readUploadState(req.Context(), app, job)
		}
	}
	return err
}

// uploadState holds the number of bytes received for a job's file and the file's declared size.
type uploadState struct {
	job          entity.ID
	stored, size uint64
}

func (h *Handlers) readUploadState(ctx context.Context, app *wire.Application, job string) (u uploadState, err error) {
	err = h.withJob(ctx, app.Number, entity.JobImport, app.Organization, job, func(v *storage.View, j *entity.Job) error {
		switch {
		case j.Collection == "":
			return fault.New(fault.IllegalArgument, "this import reads from an object store and does not accept uploads")
		case j.State == entity.JobFailed:
			return fault.New(fault.Conflict, "import has failed: %s", j.Message)
		}
		f, _, err := tables.JobFiles.In(app.Number).Of(j.ID).Get(v, 0)
		if u = (uploadState{j.ID, f.Size, f.Size}); err != nil || j.State != entity.JobCreated {
			return err
		}
		stored, err := openFile(v, app.Number, j.ID)
		u.stored = stored.Size
		return err
	})
	return u, err
}

// FileImportStep imports the next rows of an uploaded file. Each task step is applied exactly once,
// so no row creates two entities.
func (h *Handlers) FileImportStep(ctx context.Context, task *entity.Task, host background.Host) (background.Step, error) {
	return fileStep(ctx, h, task, host, func(body *fileImport, f *storedFile) (s background.Step, err error) {
		if f.Size < task.Total {
			return s, fault.New(fault.IllegalArgument, "upload stopped after %d of %d bytes; nothing was imported", f.Size, task.Total)
		}
		if body.Format == rows.CSV && !body.Survey.Done {
			return background.Step{Done: task.Done}, body.Survey.Advance(f, body.Dialect, surveyBytes)
		}
		typ, err := supportedType(body.Collection)
		if err != nil {
			return s, err
		}
		r, err := rows.NewReader(f, body.Format, &rows.Config{
			Dialect: body.Dialect, Survey: body.Survey, Typed: body.Typed,
			Declare: func(columns []rows.Column) error { return h.declareColumns(ctx, f, typ, columns) },
		}, body.At)
		if err != nil {
			return s, err
		}
		p := &planner{o: &options{now: time.Now().UnixMilli(), batchSize: host.BatchSize}}
		h.installCallbacks(ctx, App{Number: task.App, ID: body.Application}, p.o)
		b, err := body.next(r, typ, p)
		if errors.Is(err, io.EOF) {
			warnings := r.Warnings()
			if body.Exported {
				warnings = append(warnings, warnExported)
			}
			s.Finish = true
			s.Effect, err = finishJobOp(f.view, task, nil, false, warnings...)
			return s, err
		}
		if err != nil {
			return s, err
		}
		s.Done = uint64(body.At.Offset) // #nosec G115 -- not negative
		s.Effect = b.operation(command.JobNote{Job: task.ID, Position: s.Done, Lines: body.At.Line, Rejected: b.rejected})
		if op, ok := s.Effect.(command.ImportEntities); ok {
			s.Validated, err = h.validateImport(ctx, task.App, host, &op)
		}
		return s, err
	})
}

// declareColumns restricts each column to the types that the collection's built-in declarations and
// its schema allow, and adopts the schema's spelling of the column's name.
func (h *Handlers) declareColumns(ctx context.Context, f *storedFile, typ *schema.Type, columns []rows.Column) error {
	var settings entity.Settings
	id, exists, err := storage.ReadCollectionID(f.view, f.app, typ.Collection)
	if err == nil && exists {
		settings, err = storage.ReadSettings(f.view, f.app, id)
	}
	if err != nil {
		return err
	}
	session := h.schemas.Start(ctx)
	defer session.Close()
	for i := range columns {
		c := &columns[i]
		if declared, ok := classTypes[typ.Class(c.Name)]; ok {
			c.Type = declared
		}
		if settings.Schema == "" || schema.Dropped(c.Name) {
			continue
		}
		property, err := session.Property(settings.Schema, c.Name)
		if err != nil {
			return err
		}
		var allowed rows.Type
		for schemaType, columnType := range schemaTypes {
			if property.Types&schemaType != 0 {
				allowed |= columnType
			}
		}
		c.Name, c.Type = property.Name, cmp.Or(c.Type&allowed, c.Type)
	}
	return nil
}

// The column types that correspond to the declared types of properties.
var (
	classTypes = map[schema.Class]rows.Type{
		schema.String: rows.String, schema.Integer: rows.Number, schema.Boolean: rows.Boolean, schema.Label: rows.String | rows.Structured,
	}
	schemaTypes = map[validation.Types]rows.Type{
		validation.Strings: rows.String, validation.Numbers: rows.Number, validation.Booleans: rows.Boolean, validation.Containers: rows.Structured,
	}
)

// next builds a batch from the next rows of the uploaded file. It returns io.EOF if no rows remain.
func (im *fileImport) next(r *rows.Reader, typ *schema.Type, p *planner) (*batch, error) {
	b := &batch{scale: p.o.batchSize}
	for start, jsonBytes := im.At, 0; !b.isFull() && max(im.At.Offset-start.Offset, int64(jsonBytes)) < batchBytes; im.At = r.Position() {
		row, err := r.Next()
		if err != nil && im.At == start {
			return nil, err
		}
		if err != nil { // Return the rows read so far. The next task step will encounter the same error and report it.
			break
		}
		jsonBytes += len(row.JSON)
		if err = p.addRow(b, typ, row); errors.Is(err, errFull) {
			break
		}
		if lineErr, isLineErr := asLineError(err); isLineErr {
			b.reject(row.Line, lineErr)
		} else if err != nil {
			return nil, err
		} else if row.JSON != nil && !im.Exported {
			im.Exported = isExportedEntity(row.JSON)
		}
	}
	return b, nil
}

// addRow adds a row to a batch as a new entity.
func (p *planner) addRow(b *batch, typ *schema.Type, row rows.Row) (err error) {
	if row.Fault != nil {
		return row.Fault
	}
	if row.JSON == nil {
		return nil
	}
	// Skip this for invalid JSON, which addEntity reports below.
	if wire.CheckJSON(row.JSON) == nil && jsontext.First(row.JSON) == '{' {
		if err := checkLossless(typ, row.JSON); err != nil {
			return err
		}
		if row.JSON, err = keepOriginals(row.JSON); err == nil && typ.Grantee == schema.User {
			row.JSON, err = newUser(typ, row.JSON)
		}
		if err != nil {
			return err
		}
	}
	e := &transfer.Entity{ID: entity.NewID(), Collection: typ.Collection, JSON: row.JSON}
	if err := p.addEntity(b, &transfer.Line{Number: row.Line, Entity: e}); err != nil {
		return err
	}
	if op, ok := b.op.(*command.ImportEntities); ok {
		// Do not let the row replace an existing role with the same name, because the file format
		// cannot represent a role's permissions.
		op.Adopt = false
	}
	return nil
}

// checkLossless rejects a row with a value that the server would drop or replace when it stores the
// entity.
func checkLossless(typ *schema.Type, object []byte) error {
	seen := map[string]bool{}
	for m := range jsontext.Members(object) {
		name := m.Folded()
		if seen[name] {
			return fault.New(fault.IllegalArgument, "duplicate property %.100q; property names are case-insensitive", m.Name())
		}
		seen[name] = true
		isInteger := typ.Class(name) == schema.Integer
		if !isInteger && name != "timestamp" {
			continue
		}
		value := string(m.Value)
		if text, isString := m.Text(); isString && isInteger {
			value = strings.TrimSpace(text)
		}
		switch n, err := strconv.ParseFloat(value, 64); {
		case err != nil:
		case isInteger && n != math.Trunc(n):
			return fault.New(fault.PropertyTypeConversion, "property %.100q must be an integer (got %.40s)", m.Name(), value)
		case !isInteger && n <= 0:
			return fault.New(fault.IllegalArgument, "property %.100q must be positive, because the server replaces other values with the current time; rename it", m.Name())
		}
	}
	return nil
}

// newUser marks an imported user as activated unless the row sets "activated" itself. It rejects a
// row with a password, which would otherwise be dropped silently.
func newUser(typ *schema.Type, object []byte) ([]byte, error) {
	members, hasActivated := 0, false
	for m := range jsontext.Members(object) {
		if typ.Secret(m.Name()) && !jsontext.IsEmpty(m.Value) {
			return nil, fault.New(fault.IllegalArgument, "passwords cannot be imported from a file; omit property %.40q", m.Name())
		}
		members, hasActivated = members+1, hasActivated || keys.SameFold(m.Name(), "activated")
	}
	if hasActivated || members == 0 {
		return object, nil
	}
	return append([]byte(`{"activated":true,`), object[1:]...), nil
}
