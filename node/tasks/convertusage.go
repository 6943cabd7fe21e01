package tasks

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// usageSweepInterval is the interval between scans for applications that have not been counted. A
// new application does not wait for a scan, because its first request enables counting.
const usageSweepInterval = 5 * time.Minute

// CountUsage returns the conversion that counts the data that applications stored before counting
// was enabled for them, for example in release 0.1.0. It runs in every partition, and counts one
// application at a time. The task body is the ID of that application. The position within the
// application is part of its [entity.Usage] record.
func CountUsage() Kind {
	return Kind{Name: entity.TaskCountUsage, Run: countUsage, EveryPartition: true}
}

func countUsage(ctx context.Context, job *Job) (Step, error) {
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	resident, err := readResidences(view)
	if err != nil {
		return Step{}, errors.Join(err, view.Close())
	}
	from, _ := binary.Uvarint(job.Task.Body)
	next := entity.NoApp
	err = storage.EachUsage(view, entity.AppID(min(from, math.MaxUint32)), func(app entity.AppID, u entity.Usage, enabled bool) bool { // #nosec G115 -- bounded
		if (!enabled || u.Counting()) && resident[app].IsActive() {
			next = app
		}
		return next == entity.NoApp && ctx.Err() == nil
	})
	if err = errors.Join(err, view.Close(), ctx.Err()); err != nil {
		return Step{}, err
	}
	if next == entity.NoApp {
		// Write a step only to reset the body, so that the next scan starts at the first application.
		return Step{Idle: from == 0, Done: job.Task.Done, NotBefore: job.Now.Add(usageSweepInterval)}, nil
	}
	limit := uint32(job.BatchSize(command.MaxUsageRecords)) // #nosec G115 -- at most MaxUsageRecords
	return Step{Effect: command.CountUsage{App: next, Limit: limit}, Done: job.Task.Done + 1, Body: binary.AppendUvarint(nil, uint64(next))}, nil
}
