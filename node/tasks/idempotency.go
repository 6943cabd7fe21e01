package tasks

import (
	"bytes"
	"context"
	"math"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// responseRetention is the time for which a stored response is replayed to a client that
	// repeats a request with the same idempotency key.
	responseRetention = 24 * time.Hour
	// responseSweepInterval is the interval between scans for expired responses.
	responseSweepInterval = 10 * time.Minute
)

// ExpireResponses returns the task kind that deletes the stored responses for idempotency keys
// after 24 hours. It runs in every partition.
func ExpireResponses() Kind {
	return Kind{Name: entity.TaskExpireResponses, Run: expireResponses, EveryPartition: true, Delay: 5 * time.Minute}
}

// expireResponses runs one step of the ExpireResponses task. It resumes the scan where the previous
// step stopped, finds the next application with expired responses, and deletes those responses.
func expireResponses(ctx context.Context, job *Job) (Step, error) {
	before := job.Now.Add(-responseRetention).UnixMilli()
	var app entity.AppID
	step, err := job.sweepStep(responseSweepInterval, func(v *storage.View, from []byte) (next []byte, err error) {
		app, next, err = findExpiredResponses(ctx, v, from, before)
		return next, err
	})
	if err != nil {
		return step, err
	}
	if app != entity.NoApp {
		step.Effect = command.ForgetAnswers{App: app, Before: before}
	}
	return step, nil
}

// findExpiredResponses returns the next application that has a response stored before the given
// time, or entity.NoApp if it finds none. It also returns the key at which to resume the scan. The
// scan resumes at the returned application instead of after it, because deleting all of an
// application's expired responses can take several steps.
func findExpiredResponses(ctx context.Context, v *storage.View, from []byte, before int64) (found entity.AppID, next []byte, err error) {
	var at []byte
	next, err = visitKeys(ctx, v, from, sweepScanLimit, tables.ResponseShards.Schema, func(app entity.AppID, k, value []byte) (bool, error) {
		oldest, err := oldestResponse(v, app, k, value)
		if err != nil {
			return found == entity.NoApp, err
		}
		if oldest < before {
			found, at = app, bytes.Clone(k[4:])
		}
		return found == entity.NoApp, nil
	}, tables.DetailsHead.Schema)
	if found != entity.NoApp {
		next = at
	}
	return found, next, err
}

// oldestResponse returns the time from which the retention of a shard's oldest response, or of a
// generation of details, is measured. k and value belong to the header of either.
func oldestResponse(v *storage.View, app entity.AppID, k, value []byte) (int64, error) {
	if bytes.Equal(k, tables.DetailsHead.In(app).Key(v.Partition())) {
		head, _, err := tables.DetailsHead.In(app).Get(v)
		return head.Started, err
	}
	shard, head, err := tables.Decode(tables.ResponseShards.In(app), k, value)
	if err != nil {
		return math.MaxInt64, err
	}
	if head.First == head.Next {
		return math.MaxInt64, nil
	}
	oldest, ok, err := tables.ResponseRefs.In(app).Of(shard).Get(v, head.First)
	if err != nil {
		return oldest.Time, err
	}
	if !ok {
		return oldest.Time, fault.New(fault.Corrupt, "partition %d: stored response %d of application %d has no position record", v.Partition(), head.First, app)
	}
	return oldest.Time, nil
}
