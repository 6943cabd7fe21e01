package functions

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// A clock that is ahead moves the time of a cron schedule into the future, and the state machine
// never lets that time decrease. The due time of the schedule's call can change, however. Until the
// real time has caught up, each run therefore advances the schedule by only one millisecond, and
// the leader then moves the queued call to the next real cron time.

// clockMargin is the largest difference between two clocks that both agree with the majority.
const clockMargin = 2 * entity.MaxClockSkew

// nextScheduleTime returns the first time of a schedule after both now and previous. If that would
// skip a time because previous is far in the future, it returns the placeholder previous+1.
func nextScheduleTime(cron string, previous int64) (int64, error) {
	now := time.Now()
	next, err := nextCron(cron, now.UnixMilli())
	switch {
	case err != nil || next > previous:
		return next, err
	case previous > now.Add(clockMargin).UnixMilli():
		return previous + 1, nil
	}
	return nextCron(cron, previous)
}

// findLateCronCalls returns the changes that correct the cron calls that a wrong clock has delayed.
func (s *Service) findLateCronCalls(v *storage.View, app entity.AppID, now time.Time) ([]command.ChangeCall, error) {
	schedules, err := tables.Values(v, tables.Schedules.In(app))
	if err != nil {
		return nil, err
	}
	var changes []command.ChangeCall
	for _, schedule := range schedules {
		call, _, err := tables.Calls.In(app).Get(v, schedule.Call)
		if err != nil {
			return nil, err
		}
		due, err := s.correctDueTime(&schedule, &call, now)
		if err != nil {
			return nil, err
		}
		if due < call.Due {
			ref := command.CallRef{ID: call.ID, Revision: call.Revision}
			changes = append(changes, command.ChangeCall{Call: ref, Change: command.PostponeCall, Due: due})
		}
	}
	return changes, nil
}

// correctDueTime returns the time at which the queued call of a schedule should be due. It does not
// undo the deletion of a call, with which an administrator skips a time.
func (s *Service) correctDueTime(schedule *entity.Schedule, call *entity.Call, now time.Time) (int64, error) {
	future := now.Add(clockMargin).UnixMilli()
	switch {
	case call.Due > schedule.Time && call.Due > future+s.parts.MaxBackoff.Milliseconds():
		return now.UnixMilli(), nil // A wrong clock has delayed a retry.
	case call.Due != schedule.Time:
		return call.Due, nil
	case call.Created > future:
		return nextCron(call.Cron, now.UnixMilli())
	case schedule.Time == schedule.Previous+1:
		// The previous run may have been started by a leader with a slightly faster clock.
		return nextCron(call.Cron, max(now.UnixMilli(), call.Created))
	}
	return call.Due, nil
}

// recoverCronCalls applies the results of findLateCronCalls. The next full scan repeats a change
// that has failed.
func (q *callQueue) recoverCronCalls(ctx context.Context, changes []command.ChangeCall) {
	for _, change := range changes {
		if _, err := cluster.Do(ctx, q.service.parts.Cluster, command.Unrestricted(), q.app, change); err != nil {
			q.service.warnUnlessTransient(ctx, "failed to reschedule cron job; retrying", q.app, err)
		}
	}
}
