package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits on previews.
const (
	previewRows      = 10
	maxPreviewEntity = 16 << 10 // a larger entity is omitted
	previewRetention = time.Hour
)

// Preview is the result of a dry run.
type Preview struct {
	Questions []*rows.Question `json:"questions" doc:"ambiguities that stop the import until they are answered"`
	Columns   []PreviewColumn  `json:"columns" doc:"columns of a table, or the properties of the first JSON records"`
	Rows      []PreviewRow     `json:"rows" doc:"first valid rows; provisional if there are questions"`
	Valid     uint64           `json:"validRowCount" doc:"number of rows that could be converted; 0 if there are questions"`
	Sheets    []string         `json:"sheets,omitempty" doc:"all sheets of a workbook"`
}

// PreviewColumn describes how a column would be imported.
type PreviewColumn struct {
	Header    string `json:"header" doc:"name in the file, as the field columns refers to it"`
	Name      string `json:"name" doc:"name or path of the property"`
	Type      string `json:"type" enum:"string,number,boolean,date,date-time,json,mixed"`
	IsSkipped bool   `json:"skipped,omitempty"`
}

// PreviewRow is a row as it would be written.
type PreviewRow struct {
	Line   uint64          `json:"line"`
	Entity json.RawMessage `json:"entity" doc:"properties before defaults and hooks; with a key, the update"`
}

// stopForAnswers ends an import whose columns are ambiguous.
func (s *importStep) stopForAnswers(ctx context.Context, questions []*rows.Question) (background.Step, error) {
	if s.DryRun {
		preview, err := s.preview(ctx)
		if err != nil {
			return background.Step{}, err
		}
		return s.finishDryRun(preview, nil)
	}
	var messages []string
	for _, q := range questions {
		messages = append(messages, q.Message)
	}
	return background.Step{}, fault.New(fault.IllegalArgument, "%s", strings.Join(messages, "\n"))
}

// preview converts the first rows.
func (s *importStep) preview(ctx context.Context) (*Preview, error) {
	s.At = rows.Position{}
	r, err := s.newReader(ctx)
	if err != nil {
		return nil, err
	}
	p := &Preview{Questions: r.Questions(), Valid: s.Valid}
	for len(p.Rows) < previewRows && s.At.Offset < surveyBytes {
		b, err := s.next(ctx, r, s.typ, s.declared, s.planner)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		p.Rows = append(p.Rows, slices.DeleteFunc(previewRowsOf(b), func(row PreviewRow) bool { return len(row.Entity) > maxPreviewEntity })...)
		if r, err = s.newReader(ctx); err != nil { // The batch may have left out the last row.
			return nil, err
		}
	}
	p.Rows = p.Rows[:min(len(p.Rows), previewRows)]
	for _, c := range r.Columns() {
		switch isKey := slices.Contains(s.Key, casefold.String(c.Name)); {
		case !schema.Dropped(c.Name), isKey:
		case s.Exported || s.Managed:
			c.IsSkipped = true
		default:
			c.Name = originalPrefix + c.Name
		}
		p.Columns = append(p.Columns, PreviewColumn{c.Header, c.Name, c.Type.String(), c.IsSkipped})
	}
	if s.Format == rows.JSON {
		p.Columns, err = s.describeRecords()
	}
	return p, err
}

// describeRecords returns the top-level properties of the first records of a JSON file.
func (s *importStep) describeRecords() (columns []PreviewColumn, err error) {
	const maxName = 200
	r, err := rows.NewReader(s.text, &rows.Config{Format: rows.JSON, Outline: s.Outline}, rows.Position{})
	if err != nil {
		return nil, err
	}
	var types []rows.Type
	positions := map[string]int{}
	for range previewRows {
		row, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if !isObject(row.JSON) {
			continue
		}
		for m := range jsontext.Members(row.JSON) {
			i, isKnown := positions[m.Folded()]
			if !isKnown && (len(columns) == rows.MaxColumns || len(m.Key) > maxName) {
				continue
			}
			if !isKnown {
				i = len(columns)
				positions[m.Folded()] = i
				columns = append(columns, s.mappedProperty(strings.Clone(m.Name())))
				types = append(types, 0)
			}
			types[i] |= rows.TypeOf(m.Value)
			columns[i].Type = types[i].String()
		}
	}
	return columns, nil
}

func (s *importStep) mappedProperty(name string) PreviewColumn {
	c := PreviewColumn{Header: name, Name: name}
	header, isMapped := s.Mapping.Columns[casefold.String(name)]
	c.IsSkipped = isMapped && header == nil
	if header != nil {
		c.Name = *header
	}
	return c
}

// previewRowsOf returns the valid rows of a batch.
func previewRowsOf(b *batch) (list []PreviewRow) {
	switch op := b.op.(type) {
	case *command.ImportEntities:
		for i := range op.Items {
			list = append(list, PreviewRow{op.Items[i].Line, op.Items[i].JSON})
		}
	case *command.UpsertRows:
		for i := range op.Rows {
			list = append(list, PreviewRow{op.Rows[i].Line, op.Rows[i].Patch})
		}
	}
	return list
}

// finishDryRun returns the step that finishes the job, and stores its preview in a blob.
func (s *importStep) finishDryRun(p *Preview, warnings []string) (step background.Step, err error) {
	view, app, blob := s.file.view, s.file.app, previewBlob(s.task.ID)
	if s.Format == rows.XLSX {
		workbook, err := s.file.openWorkbook()
		if err != nil {
			return step, err
		}
		for _, sheet := range workbook.Sheets {
			p.Sheets = append(p.Sheets, sheet.Name)
		}
	}
	data, err := json.Marshal(p)
	if err != nil {
		return step, fmt.Errorf("encode preview: %w", err)
	}
	if len(data) > command.MaxEntity {
		return step, fault.New(fault.IllegalArgument, "preview exceeds %d bytes; shorten the header", command.MaxEntity)
	}
	end, err := finishJobOp(view, s.task, nil, false, warnings...)
	if err != nil {
		return step, err
	}
	expiry := command.ScheduleTask{ID: entity.DropBlobTask(app, blob), NotBefore: time.Now().Add(previewRetention).UnixMilli()}
	old, err := dropOldPreviews(view, app)
	step.Finish = true
	step.Effect = command.Together{First: command.AppendBlob{Blob: blob, Data: data}, Then: slices.Concat([]command.Op{end.First, expiry}, end.Then, old)}
	return step, err
}

// dropOldPreviews returns the commands that leave an application with only its latest previews.
func dropOldPreviews(v *storage.View, app entity.AppID) (ops []command.Op, err error) {
	jobs, err := storage.Jobs(v, app)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(jobs, compareJobs)
	for i := range jobs {
		hasPreview, err := tables.Blobs.In(app).Has(v, previewBlob(jobs[i].ID))
		if err != nil {
			return nil, err
		}
		if hasPreview && jobs[i].State.IsTerminal() {
			ops = append(ops, command.DropBlob{Blob: previewBlob(jobs[i].ID)})
		}
	}
	return ops[:max(0, len(ops)-maxFiles)], nil
}

// readPreview returns the preview of a finished dry run, or nil if the job has none.
func readPreview(v *storage.View, app entity.AppID, job entity.ID) (*Preview, error) {
	f, err := openFile(v, app, previewBlob(job))
	if fault.Is(err, fault.EntityNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if f.Size == 0 {
		return nil, nil
	}
	data, _, err := f.readPart(0, command.MaxEntity)
	if err != nil {
		return nil, err
	}
	var p Preview
	if err := json.Unmarshal(data, &p); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "decode preview of job %s", job)
	}
	p.Questions = append([]*rows.Question{}, p.Questions...)
	p.Columns = append([]PreviewColumn{}, p.Columns...)
	p.Rows = append([]PreviewRow{}, p.Rows...)
	return &p, nil
}
