package transfer

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// importStep is one step of a file import. The steps decode the file, survey it, and then store its
// rows in batches.
type importStep struct {
	*fileImport

	h    *Handlers
	task *entity.Task
	host background.Host
	file *storedFile // as it was uploaded
	text *storedFile // as UTF-8; set once the file has been decoded
	typ  *schema.Type

	planner  *planner
	declared *model.Paths // see keepOriginals
}

// FileImportStep imports the next rows of an uploaded file. Each task step is applied exactly once,
// so no row is written or counted twice.
func (h *Handlers) FileImportStep(ctx context.Context, task *entity.Task, host background.Host) (background.Step, error) {
	return fileStep(ctx, h, task, host, func(im *fileImport, f *storedFile) (background.Step, error) {
		s := &importStep{fileImport: im, h: h, task: task, host: host, file: f}
		step, err := s.run(ctx)
		if question, ok := errors.AsType[*rows.Question](err); ok && im.DryRun {
			return s.finishDryRun(&Preview{Questions: []*rows.Question{question}}, nil)
		}
		return step, err
	})
}

func (s *importStep) run(ctx context.Context) (step background.Step, err error) {
	if err := s.checkTarget(); err != nil {
		return step, err
	}
	step.Done = s.task.Done
	if !s.Text.Done {
		step, err = s.decode(ctx)
		if err != nil {
			return step, err
		}
		if !s.Text.Done || step.Effect != nil {
			return step, nil
		}
	}
	if err := s.openText(); err != nil {
		return step, err
	}
	isSurveyed, err := s.survey()
	if err != nil {
		return step, err
	}
	if !isSurveyed {
		return step, nil
	}
	isReady, err := s.prepare(ctx)
	if err != nil {
		return step, err
	}
	if !isReady {
		return background.Step{Idle: true, NotBefore: time.Now().Add(time.Second)}, nil
	}
	r, err := s.newReader(ctx)
	if err != nil {
		return step, err
	}
	// A change of the schema can raise a question later. The rows that it affects then fail.
	if questions := r.Questions(); len(questions) > 0 && s.At == (rows.Position{}) {
		return s.stopForAnswers(ctx, questions)
	}
	return s.importBatch(ctx, r)
}

// checkTarget returns an error unless the file is complete and the collection can receive it.
func (s *importStep) checkTarget() error {
	f := s.file
	if f.Size < s.task.Total {
		return fault.New(fault.IllegalArgument, "upload stopped after %d of %d bytes; nothing was imported", f.Size, s.task.Total)
	}
	if err := checkNotMigrated(f.view, f.app, s.Collection, s.LastMigration); err != nil {
		return err
	}
	return checkNotMigrating(f.view, f.app, s.Collection)
}

// survey advances the first pass over the text, and reports whether it is complete.
func (s *importStep) survey() (isDone bool, err error) {
	if s.Format != rows.JSON {
		if !s.Survey.Done {
			err = s.Survey.Advance(s.text, s.Format, s.Dialect, surveyBytes)
		}
		return s.Survey.Done, err
	}
	if s.IsChecked || s.At != (rows.Position{}) {
		return true, nil
	}
	if err := s.Outline.Advance(s.text, surveyBytes); err != nil {
		return false, err
	}
	if !s.Outline.Done {
		return false, nil
	}
	return s.checkRecords()
}

// checkRecords advances the second pass over a JSON file, and reports whether it is complete.
func (s *importStep) checkRecords() (isDone bool, err error) {
	cfg := &rows.Config{Format: s.Format, Mapping: s.Mapping, Outline: s.Outline}
	r, err := rows.NewReader(s.text, cfg, s.Checked)
	if err != nil {
		return false, err
	}
	if s.IsChecked, err = r.Check(surveyBytes); err != nil {
		return false, err
	}
	s.Checked = r.Position()
	unused := cfg.Mapping.Unused()
	s.Unmapped = slices.DeleteFunc(s.Unmapped, func(name string) bool { return !slices.Contains(unused, name) })
	if s.IsChecked && len(s.Unmapped) > 0 {
		return false, fault.New(fault.IllegalArgument, `no record has the property %.100q, which "columns" names`, slices.Min(s.Unmapped))
	}
	return s.IsChecked, nil
}

// prepare loads what the rows depend on. It returns false while the index of the key is being
// built.
func (s *importStep) prepare(ctx context.Context) (isReady bool, err error) {
	f := s.file
	renames, err := f.view.Renames(f.app)
	if err != nil {
		return false, err
	}
	if s.typ, err = supportedType(s.Collection, renames); err != nil {
		return false, err
	}
	isFirst := s.At == (rows.Position{})
	if s.Key != nil {
		key, err := findRowKey(f.view, f.app, s.typ, s.Key)
		if err != nil {
			return false, err
		}
		if key.IsBuilding {
			return false, nil
		}
		if key.Constraint != nil && key.Constraint.NameKey && isFirst {
			if s.NeedsOwner, err = s.h.mayHaveOwners(ctx, f, s.Collection); err != nil {
				return false, err
			}
		}
	}
	s.planner = &planner{options: &options{now: time.Now().UnixMilli(), batchSize: s.host.BatchSize, renames: renames}}
	s.h.installCallbacks(ctx, App{Number: s.task.App, ID: s.Application}, s.planner.options)
	if isFirst && !s.Creates && !s.typ.Default && s.Key == nil {
		state, err := readCollectionState(f.view, f.app, s.typ.Collection)
		if err != nil {
			return false, err
		}
		s.Creates = state.isUnused()
	}
	if s.Creates { // The initial settings, such as an owner, must not reject a column.
		if s.declared, err = compiled.InitialPaths(f.view, f.app, s.typ.Collection); err != nil {
			return false, err
		}
	}
	if s.accounts, err = s.h.newAccountRows(ctx, f.view, f.app, s.typ); err != nil {
		return false, err
	}
	s.references, err = s.newReferenceRows()
	return true, err
}

// newReader returns a reader for the rows that the import has not processed yet.
func (s *importStep) newReader(ctx context.Context) (*rows.Reader, error) {
	cfg := &rows.Config{
		Format: s.Format, Mapping: s.Mapping, Outline: s.Outline, Dialect: s.Dialect, Survey: s.Survey, Typed: s.Typed, Updates: s.Key != nil,
		Declare: func(columns []rows.Column) error { return s.declareColumns(ctx, columns) },
	}
	return rows.NewReader(s.text, cfg, s.At)
}

// importBatch stores the next rows, or finishes the job if there are none.
func (s *importStep) importBatch(ctx context.Context, r *rows.Reader) (step background.Step, err error) {
	start := s.At
	b, err := s.next(ctx, r, s.typ, s.declared, s.planner)
	if errors.Is(err, io.EOF) {
		return s.finish(ctx, r)
	}
	if err != nil {
		return step, err
	}
	if op, ok := b.op.(*command.ImportEntities); ok && s.Creates && !s.Repeats {
		change, err := allowRepeatedNames(s.file.view, s.file.app, op)
		if err != nil {
			return step, err
		}
		s.Repeats = change != nil
		if change != nil && !s.DryRun {
			s.At = start // The next step reads the same rows again.
			return background.Step{Done: s.task.Done, Effect: change}, nil
		}
	}
	step.Done = uint64(float64(s.At.Offset) / float64(s.text.Size) * float64(s.file.Size))
	note := command.JobNote{Job: s.task.ID, Position: step.Done, Lines: s.At.Line, Rejected: b.rejected}
	if s.DryRun {
		s.Valid += uint64(len(previewRowsOf(b)))
		b.op = nil
	}
	switch op := b.op.(type) {
	case *command.ImportEntities:
		op.Note = note
		step.Effect = *op
	case *command.UpsertRows:
		op.Note = note
		step.Effect = *op
	default:
		step.Effect = command.NoteJob{Note: note}
		return step, nil
	}
	step.Propose = s.propose
	return step, nil
}

func (s *importStep) propose(ctx context.Context, cmd command.Command) (command.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()
	cmd.OnBehalfOf.Kind = command.ActorAdmin
	out, err := s.h.cluster.Propose(ctx, s.task.App, cmd)
	if out.Fault != nil && out.Fault.Code == fault.TooManyRequests {
		// The queue of triggers is full. Unlike this code, Overloaded never ends the task.
		out.Fault = fault.New(fault.Overloaded, "%s", out.Fault.Message)
	}
	return out, err
}

func (s *importStep) finish(ctx context.Context, r *rows.Reader) (step background.Step, err error) {
	var skipped []string
	if s.Key == nil { // An import with a key runs all functions.
		if skipped, err = s.planner.options.skippedFunctions(s.file.view, s.typ.Collection); err != nil {
			return step, err
		}
	}
	warnings := slices.Concat(s.warnings(), r.Warnings(), skipped)
	counts, _, err := tables.JobFiles.In(s.file.app).Of(s.task.ID).Get(s.file.view, 0)
	if err != nil {
		return step, err
	}
	hadEntities := slices.ContainsFunc(s.StoredTypes, func(t rows.Type) bool { return t != 0 })
	if s.Key != nil && hadEntities && counts.Existing == 0 && counts.Imported > 0 {
		warnings = append(warnings, warnNoMatch)
	}
	if s.DryRun {
		preview, err := s.preview(ctx)
		if err != nil {
			return step, err
		}
		return s.finishDryRun(preview, warnings)
	}
	effect, err := finishJobOp(s.file.view, s.task, nil, false, warnings...)
	return background.Step{Finish: true, Effect: effect}, err
}
