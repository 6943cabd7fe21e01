package tasks

import (
	"context"
	"errors"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// storeJobScanLimit is the number of queued tasks that one step examines.
const storeJobScanLimit = 20_000

// FailStoreJobs returns the conversion that fails the export and import jobs on S3, and deletes
// their tasks, whose bodies have credentials. Its own body is the key at which the sweep continues.
func FailStoreJobs() Kind {
	return Kind{Name: entity.TaskFailStoreJobs, Run: failStoreJobs, EveryPartition: true, Needs: protocol.FailedStoreJobs}
}

func failStoreJobs(ctx context.Context, job *Job) (Step, error) {
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	app, ops, next, err := nextStoreJob(view, job.Task.Body)
	if err != nil {
		return Step{}, errors.Join(err, view.Close())
	}
	if next == nil {
		app = entity.Management
		ops, err = failStoreExports(view)
	}
	err = errors.Join(err, view.Close())
	if err != nil {
		return Step{}, err
	}
	step := Step{Done: job.Task.Done, Body: next}
	if next == nil {
		step = job.endSweep()
	}
	step.Done += job.tryEach(ctx, app, ops)
	return step, nil
}

// nextStoreJob returns the operation that ends the first task of a job on S3 at or after the queue
// key from. next is the key at which to continue, or nil at the end.
func nextStoreJob(view *storage.View, from []byte) (app entity.AppID, ops []command.Op, next []byte, err error) {
	lower, _ := keys.QueueRange(view.Partition(), entity.TaskReady)
	_, upper := keys.QueueRange(view.Partition(), entity.TaskDead)
	if len(from) > 0 {
		lower = from
	}
	var found keys.Queued
	scanned := 0
	err = view.While(lower, upper, func(key, kind []byte) (bool, error) {
		if string(kind) == entity.TaskImport || string(kind) == entity.TaskExport {
			found, _ = keys.DecodeQueued(key)
		}
		scanned++
		if !found.ID.IsZero() || scanned == storeJobScanLimit {
			next = keys.Successor(key)
		}
		return next == nil, nil
	})
	if err != nil {
		return 0, nil, nil, err
	}
	if found.ID.IsZero() {
		return 0, nil, next, nil
	}
	op := command.Together{First: command.CancelTask{ID: found.ID}}
	stored, exists, err := tables.Jobs.In(found.App).Get(view, found.ID)
	if exists && !stored.State.IsTerminal() {
		op.Then = []command.Op{failStoreJob(stored)}
	}
	return found.App, []command.Op{op}, next, err
}

// failStoreExports returns the operations that fail the exports whose remaining tasks were in the
// exported applications. Only exports to S3 are stored in the management application.
func failStoreExports(view *storage.View) (ops []command.Op, err error) {
	if view.Partition() != entity.System {
		return nil, nil
	}
	err = storage.EachJob(view, entity.Management, func(stored entity.Job) {
		if !stored.State.IsTerminal() && len(ops) < jobsPerStep {
			ops = append(ops, failStoreJob(stored))
		}
	})
	return ops, err
}

func failStoreJob(stored entity.Job) command.Op {
	stored.State = entity.JobFailed
	stored.Message = entity.NoStoreJobs
	return command.PutJob{Job: stored}
}
