package tasks

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Parameters of the scan for expired import and export jobs.
const (
	jobSweepInterval = time.Hour
	jobScanLimit     = 20_000 // maximum number of keys scanned per step
	jobsPerStep      = 50     // maximum number of jobs deleted per step
)

// JobRetention is the time for which a finished import or export job is retained.
const JobRetention = 30 * 24 * time.Hour

// ExpireJobs returns the task kind that deletes import and export jobs that finished more than
// [JobRetention] ago. It runs in every partition.
func ExpireJobs() Kind {
	return Kind{Name: entity.TaskExpireJobs, Run: expireJobs, EveryPartition: true, Delay: 10 * time.Minute}
}

// expireJobs runs one step of the ExpireJobs task. It resumes the scan where the previous step
// stopped, finds the next application with expired jobs, and deletes those jobs.
func expireJobs(ctx context.Context, job *Job) (Step, error) {
	before := job.Now.Add(-JobRetention).UnixMilli()
	var app entity.AppID
	var found []entity.ID
	step, err := job.sweepStep(jobSweepInterval, func(v *storage.View, from []byte) (next []byte, err error) {
		app, found, next, err = findExpiredJobs(ctx, v, from, before)
		return next, err
	})
	if err != nil {
		return Step{}, err
	}
	if len(found) > 0 {
		if err := job.Propose(ctx, app, command.DropJobs{Jobs: found}); err != nil && !fault.Is(err, fault.NotFound) {
			return Step{}, err
		}
	}
	step.Done += uint64(len(found))
	return step, nil
}

// findExpiredJobs returns jobs from a single application that finished before the given time, and
// the key at which to resume the scan.
func findExpiredJobs(ctx context.Context, view *storage.View, from []byte, before int64) (app entity.AppID, found []entity.ID, next []byte, err error) {
	next, err = visitKeys(ctx, view, from, jobScanLimit, tables.Jobs.Schema, func(owner entity.AppID, k, value []byte) (bool, error) {
		if other := tables.Find(k); other != nil && other != tables.Jobs.Schema {
			return true, nil
		}
		id, j, err := tables.Decode(tables.Jobs.In(owner), k, value)
		if err != nil {
			return false, err
		}
		if !j.State.IsTerminal() || j.Modified >= before {
			return true, nil
		}
		app, found = owner, append(found, id)
		return false, nil
	})
	if err != nil {
		return app, found, next, err
	}
	if len(found) > 0 {
		found, err = appendExpiredJobs(view, app, before, found)
	}
	return app, found, next, err
}

// appendExpiredJobs appends further expired jobs of app to found, up to a total of jobsPerStep.
func appendExpiredJobs(view *storage.View, app entity.AppID, before int64, found []entity.ID) ([]entity.ID, error) {
	err := storage.EachJob(view, app, func(j entity.Job) {
		isExpired := j.State.IsTerminal() && j.Modified < before
		if isExpired && len(found) < jobsPerStep && j.ID != found[0] {
			found = append(found, j.ID)
		}
	})
	return found, err
}
