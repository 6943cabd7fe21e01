// Package jobs applies the commands that record the state and progress of imports and exports.
package jobs

import (
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/tasks"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Note applies a [command.NoteJob].
func Note(tx *txn.Tx, op *command.NoteJob) (txn.Result, error) {
	return txn.Result{}, RecordProgress(tx, &op.Note, txn.Result{}, 0, nil, nil)
}

// RecordProgress updates the progress statistics for one file of an import job. It also records the
// items that were rejected, either before the command was proposed or by the state machine. The
// first callback returns the line number in the file of the item with a given index. The second
// callback, if it is not nil, updates further statistics.
func RecordProgress(tx *txn.Tx, note *command.JobNote, res txn.Result, existing uint64, lines func(int) uint64, add func(*entity.JobFile)) error {
	if note.Job.IsZero() {
		return nil
	}
	f, ok, err := tables.JobFiles.In(tx.App).Of(note.Job).Get(tx.Batch, note.File)
	if err != nil || !ok {
		return err
	}
	errs := note.Rejected
	for _, e := range res.Errors {
		errs = append(errs[:len(errs):len(errs)], entity.JobError{Line: lines(e.Index), Code: e.Code, Message: e.Message})
	}
	for i := range errs {
		if f.Failed < entity.MaxJobErrors {
			e := errs[i]
			e.Message = fault.Truncate(e.Message, entity.MaxJobText)
			tables.JobErrors.In(tx.App).Of(tables.JobFile{Job: note.Job, Number: note.File}).Put(tx.Batch, uint32(f.Failed), e)
		}
		f.Failed++
	}
	f.Position, f.Lines = note.Position, note.Lines
	f.Existing += existing
	if add != nil {
		add(&f)
	}
	putJobFile(tx, note.Job, &f)
	return nil
}

func putJobFile(tx *txn.Tx, job entity.ID, f *entity.JobFile) {
	tables.JobFiles.In(tx.App).Of(job).Put(tx.Batch, f.Number, *f)
}

// Put applies a [command.PutJob].
func Put(tx *txn.Tx, op *command.PutJob) (txn.Result, error) {
	if op.Job.ID.IsZero() || len(op.Files) > command.MaxMany || op.Job.Files > entity.MaxJobFiles {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "job must have an ID and at most %d files", entity.MaxJobFiles)
	}
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	old, known, err := tables.Jobs.In(tx.App).Get(tx.Batch, op.Job.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if !known && op.DeriveState {
		return txn.Result{}, nil
	}
	// The job already exists, so reject the attempt to create it. Job IDs are derived from
	// idempotency keys, so this happens if a client reuses a key after its stored response has
	// expired.
	if known && op.Task != nil {
		return txn.Result{}, command.Reject(fault.KeyReused, "idempotency key was used for job %s more than a day ago; use a new key", op.Job.ID)
	}
	jobs := uint64(0)
	if !known {
		if jobs, _, err = tables.JobCount.In(tx.App).Get(tx.Batch); err != nil {
			return txn.Result{}, err
		}
		if jobs >= entity.MaxAllJobs || (jobs >= entity.MaxJobs && tx.App != entity.Management) {
			return txn.Result{}, command.Reject(fault.TooManyRequests, "limit of %d stored imports and exports reached", jobs)
		}
	}
	if op.Task != nil {
		if _, err := tasks.Put(tx, &command.PutTask{Task: *op.Task}); err != nil {
			return txn.Result{}, err
		}
	}
	if !known {
		tables.JobCount.In(tx.App).Put(tx.Batch, jobs+1)
	}
	if err := putJobFiles(tx, op); err != nil {
		return txn.Result{}, err
	}
	job := op.Job
	job.Created, job.Modified = tx.Time, tx.Time
	if known {
		job.Created = old.Created
		job.Modified = max(tx.Time, old.Modified)
	}
	if op.DeriveState {
		modified := job.Modified
		if job, err = withDerivedState(tx, old); err != nil {
			return txn.Result{}, err
		}
		job.Modified = modified
	}
	tables.Jobs.In(tx.App).Put(tx.Batch, job.ID, job)
	return txn.Result{}, nil
}

func putJobFiles(tx *txn.Tx, op *command.PutJob) error {
	for i := range op.Files {
		f := op.Files[i]
		was, known, err := tables.JobFiles.In(tx.App).Of(op.Job.ID).Get(tx.Batch, f.Number)
		if err != nil {
			return err
		}
		if known && !op.Recount {
			f.Position = was.Position
			f.Lines = was.Lines
			f.Imported = was.Imported
			f.Existing = was.Existing
			f.Linked = was.Linked
			f.Failed = was.Failed
		}
		putJobFile(tx, op.Job.ID, &f)
	}
	return nil
}

// withDerivedState returns job with its state derived from the states of its files.
func withDerivedState(tx *txn.Tx, job entity.Job) (entity.Job, error) {
	failed := 0
	for n := range job.Files {
		f, ok, err := tables.JobFiles.In(tx.App).Of(job.ID).Get(tx.Batch, n)
		if err != nil {
			return job, err
		}
		if !ok || !f.State.IsTerminal() {
			if job.State == entity.JobCreated {
				job.State = entity.JobStarted
			}
			return job, nil
		}
		if f.State == entity.JobFailed {
			failed++
		}
	}
	job.State = entity.JobFinished
	if failed > 0 {
		job.State, job.Message = entity.JobFailed, fmt.Sprintf("%d of %d files failed", failed, job.Files)
	}
	return job, nil
}

// Drop applies a [command.DropJobs].
func Drop(tx *txn.Tx, op *command.DropJobs) (txn.Result, error) {
	if err := txn.CheckIDCount(op.Jobs); err != nil {
		return txn.Result{}, err
	}
	done, err := tx.EachItem(len(op.Jobs), func(i int) error {
		id := op.Jobs[i]
		job, ok, err := tables.Jobs.In(tx.App).Get(tx.Batch, id)
		if err != nil {
			return err
		}
		if !ok || id.IsZero() || !job.State.IsTerminal() {
			return nil
		}
		jobs, _, err := tables.JobCount.In(tx.App).Get(tx.Batch)
		if err != nil {
			return err
		}
		if _, err := blobs.Drop(tx, &command.DropBlob{Blob: id}); err != nil && command.RejectionCause(err) == nil { // Remove the job's file, if any.
			return err
		}
		tx.Batch.DeleteRange(tables.JobFiles.In(tx.App).Of(id).Range(tx.Partition))
		tables.JobCount.In(tx.App).Put(tx.Batch, max(jobs, 1)-1)
		return nil
	})
	return txn.Result{Outcome: command.Outcome{Remaining: len(op.Jobs) - done}}, err
}
