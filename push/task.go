package push

import (
	"context"
	"errors"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits and intervals for task steps.
const (
	startTolerance    = 250 * time.Millisecond // a notification that is due within this interval starts immediately
	abortBatchSize    = 200                    // maximum number of open deliveries aborted per step
	abortPollInterval = 100 * time.Millisecond // polling interval while waiting for in-flight deliveries to finish
	receiptBatchSize  = 200                    // maximum number of a deleted notification's receipts removed per step
	// maxUncaught is the number of times that a notification's background task is retried after an
	// unexpected error before the notification is marked as failed. It is well below the task
	// runner's own retry limit.
	maxUncaught = 4
	maxPosition = entity.MaxTaskBody - 1<<10
)

// stepper executes one step of a notification's task.
type stepper struct {
	*Engine
	ctx     context.Context
	task    Task
	state   progress
	queue   *appQueue
	notif   *storedNotification // nil if the notification has been deleted
	renames entity.Renames      // as of the latest view
}

// Step runs the next step of a notification's task. It must be called on the leader of the task's
// partition. Repeating a step is safe.
func (e *Engine) Step(ctx context.Context, t Task) (Step, error) {
	at, err := decodeProgress(t.Body)
	if err != nil {
		return Step{}, err
	}
	s := stepper{Engine: e, ctx: ctx, task: t, state: at, queue: e.queueFor(t.Partition, t.App)}
	if s.queue == nil {
		return Step{}, fault.New(fault.Stopping, "node is shutting down")
	}
	if err := s.read(); err != nil {
		return Step{}, err
	}
	switch {
	case s.notif == nil:
		return s.cleanUpDeleted()
	case at.phase == phaseNew:
		return s.startNotification()
	case at.phase == phaseResolve:
		return s.resolve()
	case at.phase == phaseEnd:
		return s.finalize(string(at.rest))
	}
	return s.awaitDeliveries()
}

func (s *stepper) view(f func(v *storage.View) error) error {
	v, err := s.queue.view()
	if err != nil {
		return err
	}
	s.renames, err = v.Renames(s.task.App)
	if err == nil {
		err = f(v)
	}
	return errors.Join(err, v.Close())
}

func (s *stepper) read() error {
	return s.view(func(v *storage.View) (err error) {
		s.notif, err = notificationByID(v, s.task.App, s.state.notification)
		return err
	})
}

// update applies the patch built by f to the stored notification, and then reloads the
// notification.
func (s *stepper) update(f func(n *storedNotification, patch map[string]any)) error {
	_, err := s.revise(s.queue, notifications.In(s.renames), s.state.notification, func(e *entity.Entity) ([]byte, error) {
		n, err := parseNotification(e)
		if err != nil {
			return nil, err
		}
		return s.patch(n, f), nil
	})
	if err != nil {
		return err
	}
	return s.read()
}

// patch returns a JSON patch for the notification n. It calls f to add properties to the patch, and
// then adds the notification's "state" property. It returns nil if f adds no properties.
func (s *stepper) patch(n *storedNotification, f func(n *storedNotification, patch map[string]any)) []byte {
	patch := map[string]any{}
	f(n, patch)
	if len(patch) == 0 {
		return nil
	}
	patch["state"] = entity.NotificationState(n.facts, s.now())
	return provider.Marshal(patch)
}

func (s *stepper) now() int64 { return s.task.Now.UnixMilli() }

// nextStep returns a Step that tells the task runner to apply the given operation, save the task's
// progress, and run the task again after the given delay.
func (s *stepper) nextStep(effect command.Op, after time.Duration) Step {
	step := Step{Effect: effect, Body: s.state.append(nil)}
	if after > 0 {
		step.NotBefore = s.task.Now.Add(after)
	}
	return step
}

// startNotification starts the notification if it is due, and otherwise reschedules the task.
func (s *stepper) startNotification() (Step, error) {
	s.state.number = s.notif.number
	stats, err := s.deliveryStats(s.queue, s.state.number)
	if err != nil {
		return Step{}, err
	}
	if stats.Open > 0 { // Abort deliveries left over from an earlier attempt to send this notification.
		return s.abortDeliveries(false)
	}
	s.queue.forget(s.state.number)
	s.state.cursor, s.state.waits = 0, 0
	if stats.Total() > 0 {
		return s.nextStep(command.ClearDeliveries{Number: s.state.number}, 0), nil
	}
	f := s.notif.facts
	if f.Canceled || f.Error || f.Finished != 0 {
		return s.finalize("")
	}
	if f.Started == 0 {
		switch {
		case s.notif.expired(s.task.Now):
			return s.expire()
		case f.Deliver > s.now()+startTolerance.Milliseconds():
			due := f.Deliver
			if f.Expire != 0 {
				due = min(due, f.Expire)
			}
			return Step{Body: s.state.append(nil), NotBefore: time.UnixMilli(due)}, nil
		}
	}
	err = s.update(func(n *storedNotification, patch map[string]any) {
		// If a client has rescheduled the notification in the meantime, the next step decides.
		if n.facts.Started == 0 && n.facts.Deliver == f.Deliver {
			n.facts.Started = s.now()
			patch["started"] = n.facts.Started
		}
	})
	if err != nil {
		return s.nextStep(nil, 0), err
	}
	if s.notif == nil || s.notif.facts.Started == 0 {
		return s.nextStep(nil, 0), nil
	}
	s.state.phase = phaseResolve
	return s.resolve()
}

// expire finishes a notification that expired before it started.
func (s *stepper) expire() (Step, error) {
	patch := s.patch(s.notif, func(_ *storedNotification, patch map[string]any) { setZeroStatistics(patch) })
	return Step{Effect: s.revision(patch), Finish: true}, nil
}

func setZeroStatistics(patch map[string]any) {
	patch["statistics"] = map[string]any{"sent": 0, "errors": 0}
	patch["deviceProcessedCount"], patch["expectedCount"] = 0, 0
}

func (s *stepper) revision(patch []byte) command.Op {
	return command.ReviseEntity{Rules: notifications.In(s.renames), ID: s.notif.id, Rev: s.notif.rev, Patch: patch}
}

// resolve queues deliveries for the next page of target devices.
func (s *stepper) resolve() (Step, error) {
	if s.shouldStop() {
		s.state.phase, s.state.rest = phaseSend, nil
		return s.awaitDeliveries()
	}
	items, next, err := s.page()
	switch {
	case err != nil && s.isTransient(err):
		return Step{}, err
	case err != nil:
		if fault.CodeOf(err) == fault.Corrupt || fault.CodeOf(err) == fault.Uncaught {
			s.log.Error("failed to resolve notification target", "application", s.task.App, "notification", s.state.notification, "error", err)
		}
		if err = s.fail(err); err != nil {
			return s.nextStep(nil, 0), err
		}
		if s.notif == nil {
			return s.nextStep(nil, 0), nil
		}
		next = nil
	}
	s.state.rest = next
	if next == nil {
		s.state.phase = phaseSend
		if len(items) == 0 {
			return s.awaitDeliveries()
		}
	}
	var effect command.Op
	if len(items) > 0 {
		effect = command.QueueDeliveries{
			Rules: notifications, Notification: s.notif.id, Number: s.notif.number, Items: items,
			ByToken: protocol.TokenDeliveries.In(s.host.Protocol()),
		}
	}
	return s.nextStep(effect, 0), nil
}

// isTransient reports whether the step should be retried after err instead of failing the
// notification. Cluster availability errors are always retried, and unexpected errors are retried
// up to maxUncaught times.
func (s *stepper) isTransient(err error) bool {
	switch fault.CodeOf(err) {
	case fault.NoQuorum, fault.Timeout, fault.Overloaded, fault.DiskFull, fault.NoReplica, fault.Stopping:
		return true
	case fault.Uncaught:
		return s.task.Attempts < maxUncaught || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	}
	return false
}

// fail marks the notification as failed because its target could not be resolved.
func (s *stepper) fail(cause error) error {
	message := "internal server error"
	var f *fault.Error
	if errors.As(cause, &f) && f.Code != fault.Corrupt { // Hide the details of data corruption from clients.
		message = f.Message
	}
	return s.update(func(n *storedNotification, patch map[string]any) {
		if !n.facts.Error {
			n.facts.Error = true
			patch["errorMessage"], patch["processingFinished"] = "the target cannot be resolved: "+message, -1
		}
	})
}

// shouldStop reports whether the notification has been canceled, has failed or has expired.
func (s *stepper) shouldStop() bool {
	f := s.notif.facts
	return f.Canceled || f.Error || s.notif.expired(s.task.Now)
}

// awaitDeliveries finishes the notification if it has no open deliveries, and otherwise schedules
// another check.
func (s *stepper) awaitDeliveries() (Step, error) {
	// Ask to be woken before reading the delivery counts, so that the completion of the last
	// delivery cannot be missed: either the counts already reflect it, or the pool wakes this task
	// later.
	s.queue.await(s.state.number)
	stats, err := s.deliveryStats(s.queue, s.state.number)
	if err != nil {
		return Step{}, err
	}
	if stats.Open == 0 {
		return s.finish(&stats)
	}
	if !s.notif.processed {
		if err := s.update(s.markResolved); err != nil {
			return s.nextStep(nil, 0), err
		}
		if s.notif == nil {
			return s.nextStep(nil, 0), nil
		}
	}
	switch {
	case s.notif.facts.Canceled:
		return s.abortDeliveries(false)
	case s.notif.expired(s.task.Now):
		return s.abortDeliveries(true)
	}
	if err := s.wake(s.task.Partition, s.task.App); err != nil {
		return Step{}, err
	}
	wait := min(s.cfg.Wait<<min(s.state.waits, 16), s.cfg.MaxWait)
	s.state.waits++
	if x := s.notif.facts.Expire; x != 0 {
		wait = max(time.Millisecond, min(wait, time.UnixMilli(x).Sub(s.task.Now)))
	}
	return s.nextStep(nil, wait), nil
}

// markResolved records that all target devices have been resolved.
func (s *stepper) markResolved(n *storedNotification, patch map[string]any) {
	if !n.processed {
		n.processed = true
		patch["processingFinished"] = s.now()
	}
	if n.facts.Queued == 0 && n.facts.Started != 0 {
		n.facts.Queued = s.now()
		patch["queued"] = n.facts.Queued
	}
}

// finish completes a notification whose deliveries have all finished. It marks the notification as
// failed if every delivery was rejected because of a problem with the notifier.
func (s *stepper) finish(stats *entity.Deliveries) (Step, error) {
	reason := ""
	if stats.Rejected > 0 && stats.Sent == 0 && stats.Failed == 0 {
		reason = s.queue.rejection(s.state.number)
		if reason == "" {
			reason = "no delivery was possible; see the receipts for details"
		} else {
			reason = "no delivery was possible; last error: " + reason
		}
	}
	if stats.Total() == 0 {
		return s.finalize(reason)
	}
	s.state.phase, s.state.rest = phaseEnd, []byte(reason)
	return s.nextStep(command.ClearDeliveries{Number: s.state.number}, 0), nil
}

// finalize marks the notification as finished and completes the task. A nonempty reason marks the
// notification as failed.
func (s *stepper) finalize(reason string) (Step, error) {
	patch := s.patch(s.notif, func(n *storedNotification, patch map[string]any) {
		if n.facts.Finished == 0 {
			n.facts.Finished = s.now()
			patch["finished"] = n.facts.Finished
		}
		s.markResolved(n, patch)
		if !n.hasStatistics {
			setZeroStatistics(patch)
		}
		if reason != "" && !n.facts.Error && !n.facts.Canceled {
			n.facts.Error = true
			patch["errorMessage"] = reason
		}
	})
	s.queue.forget(s.state.number)
	step := Step{Finish: true}
	if patch != nil {
		step.Effect = s.revision(patch)
	}
	return step, nil
}

// cleanUpDeleted removes the deliveries and receipts of a deleted notification.
func (s *stepper) cleanUpDeleted() (Step, error) {
	if s.state.number != 0 {
		stats, err := s.deliveryStats(s.queue, s.state.number)
		switch {
		case err != nil:
			return Step{}, err
		case stats.Open > 0:
			return s.abortDeliveries(false)
		case stats.Total() > 0:
			return s.nextStep(command.ClearDeliveries{Number: s.state.number}, 0), nil
		}
		s.queue.forget(s.state.number)
	}
	var ids []entity.ID
	err := s.view(func(v *storage.View) (err error) {
		ids, err = findReceipts(v, s.task.App, s.state.notification, receiptBatchSize)
		return err
	})
	if err != nil {
		return Step{}, err
	}
	if len(ids) == 0 {
		return Step{Finish: true}, nil
	}
	return s.nextStep(command.DeleteEntities{Collection: s.renames.NameOf(receipts.Collection), IDs: ids}, 0), nil
}
