package webhooks

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// restorePollInterval is the interval at which a webhook of a deleted application checks
	// whether the application has been restored.
	restorePollInterval = time.Minute
	// busyDelay is the delay of a webhook whose organization has used its share of memory.
	busyDelay = time.Second
	// maxFailureDuration is the period of continuous failures after which delivery to a receiver
	// stops.
	maxFailureDuration = 3 * 24 * time.Hour
	// maxRequestedDelay caps a receiver's Retry-After.
	maxRequestedDelay = time.Hour
)

// Tasks returns the kind of task that delivers a webhook. It has no retry limit, because only
// problems in the cluster can make it fail. An error from the receiver is not a failure of the
// task.
func (s *Service) Tasks() []background.Kind {
	return []background.Kind{{Name: entity.TaskWebhook, Run: s.deliver, MaxAttempts: math.MaxInt, Reseal: s.reseal}}
}

// idleWaiter represents an idle webhook that is waiting to be woken by the next data change.
type idleWaiter struct {
	id           entity.ID
	cancel, wake func()
}

// deliver runs the next step of a webhook's background task, posting a message if one is pending.
// Before it waits for the receiver's response, deliver frees the task's worker. If
// there is nothing to post, deliver arranges for the task to be woken when the next data change
// arrives.
//
// Each message is delivered at least once. It is posted again if the result of the step that posted
// it is not committed.
func (s *Service) deliver(ctx context.Context, t *entity.Task, host background.Host) (background.Step, error) {
	h, err := decodeHook(t)
	if err != nil {
		return background.Step{}, err
	}
	now := time.Now()
	if h.stopped() {
		return h.step(t, time.UnixMilli(never))
	}
	app, err := s.Directory.ApplicationByID(ctx, h.Application)
	if fault.Is(err, fault.OrganizationApplicationNotFound) {
		return background.Step{Idle: true, NotBefore: now.Add(restorePollInterval)}, nil
	}
	if err != nil {
		return background.Step{}, err
	}
	// The listener reads with the same freshness, so both share one read index.
	renames, err := cluster.Renames(entity.WithFreshness(ctx, entity.Freshness{Since: now}), s.Cluster, app.Number)
	if err != nil {
		return background.Step{}, err
	}
	listener, err := s.Feeds.Listen(app.Detached, renames, h.Collection, h.Condition)
	if err != nil {
		return background.Step{}, err
	}
	defer listener.Close()
	listener.SetLimit(h.limits())
	// Read linearizably, because a deposed leader could otherwise deliver stale data.
	next, err := listener.Next(ctx, h.Position, now)
	if fault.Is(err, fault.Overloaded) {
		return background.Step{Idle: true, NotBefore: now.Add(busyDelay)}, nil
	}
	if err != nil {
		return background.Step{}, err
	}
	if next.Empty && (next.More || !h.Partial) {
		if !next.More && now.Sub(time.UnixMilli(h.PositionSavedAt)) < s.refresh {
			return background.Step{Idle: true, NotBefore: now.Add(s.wakeOnChange(app.Number, t.ID, listener, host.Waker()))}, nil
		}
	} else {
		// The message may contain changes that followed an edit, which must govern their delivery.
		if current, err := isCurrent(host, t); err != nil || !current {
			return background.Step{Idle: true, NotBefore: now}, err
		}
		host.Release()
		if err := s.send(ctx, t.ID, &h, &next); err != nil {
			if h.shrink(&next, err) {
				return h.step(t, time.Time{})
			}
			return h.step(t, s.recordFailure(&h, explainOversized(&next, err)))
		}
		t.Done++
		h.grow(&next)
		h.Delivered = time.Now().UnixMilli()
		h.Partial = next.More
		h.Failures = 0
		h.FailingSince = 0
	}
	h.Position, h.PositionSavedAt = next.Position, now.UnixMilli()
	return h.step(t, time.Time{})
}

// isCurrent reports whether t has been neither edited nor deleted since its step started.
func isCurrent(host background.Host, t *entity.Task) (bool, error) {
	view, err := host.View()
	if err != nil {
		return false, err
	}
	stored, exists, err := tables.Tasks.Get(view, t.ID)
	current := exists && stored.Revision == t.Revision && stored.State == t.State
	return current, errors.Join(err, view.Close())
}

// step returns the step that stores h in its task.
func (h *hook) step(t *entity.Task, notBefore time.Time) (background.Step, error) {
	body, err := json.Marshal(h)
	return background.Step{NotBefore: notBefore, Done: t.Done, Body: body}, err
}

func (s *Service) send(ctx context.Context, id entity.ID, h *hook, m *changes.Update) error {
	headers, err := s.openHeaders(id, h)
	if err != nil {
		return err
	}
	secrets, err := s.secrets(id, h)
	if err != nil {
		return err
	}
	return s.Sender.Send(ctx, Message{URL: h.URL, ID: messageID(id, h, m.Content), Body: m.Body, Secrets: secrets, Headers: headers})
}

// recordFailure records a failed delivery and returns the time of the next attempt. A failed
// delivery does not count as a task failure, because it needs no action from operators.
func (s *Service) recordFailure(h *hook, err error) time.Time {
	now := time.Now()
	h.Failures++
	if h.Failures == 1 {
		h.FailingSince = now.UnixMilli()
	}
	h.LastError = fault.Truncate(err.Error(), entity.MaxTaskError)
	h.Abandoned = statusOf(err) == http.StatusGone || now.Sub(time.UnixMilli(h.FailingSince)) > maxFailureDuration
	delay := backoff.Delay(s.Backoff, s.MaxBackoff, h.Failures-1)
	delay = delay*3/4 + rand.N(delay/2+1)
	delay = max(delay, min(retryAfterOf(err), maxRequestedDelay))
	return time.UnixMilli(h.dueTime(now.Add(delay).UnixMilli()))
}

// messageID returns the ID of a webhook message. A retry with the same content has the same ID. A
// retry that includes further changes gets a new ID, because the receiver would otherwise discard
// it as a duplicate.
func messageID(id entity.ID, h *hook, content []byte) string {
	at := binary.BigEndian.AppendUint64([]byte(h.Position), h.Run)
	return "msg_" + entity.HashID(id[:], at, content).String()
}

// wakeOnChange arranges for the wake callback to be called after the next change. It returns the
// delay after which the webhook must poll even if it has not been woken.
func (s *Service) wakeOnChange(app entity.AppID, id entity.ID, listener *changes.Listener, wake func()) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), s.refresh)
	w := &idleWaiter{id, cancel, wake}
	s.addWaiter(app, w)
	done := func(changed bool) {
		cancel()
		s.mu.Lock()
		s.mu.waits[app] = slices.DeleteFunc(s.mu.waits[app], func(o *idleWaiter) bool { return o == w })
		if len(s.mu.waits[app]) == 0 {
			delete(s.mu.waits, app)
		}
		s.mu.Unlock()
		if changed {
			wake()
		}
	}
	if listener.Await(ctx, done) != nil { // The server is shutting down.
		done(false)
		return time.Second
	}
	return s.refresh
}

// addWaiter registers w in place of its webhook's previous waiter. It limits the waiters of an
// application, because deleting a webhook does not cancel its waiter, which may be on another node.
func (s *Service) addWaiter(app entity.AppID, w *idleWaiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.mu.waits[app]
	i := slices.IndexFunc(list, func(o *idleWaiter) bool { return o.id == w.id })
	if i < 0 && len(list) >= 2*MaxHooks {
		i = 0
		// If the webhook still exists, it waits again and evicts another, so delay the wake.
		time.AfterFunc(5*time.Second, list[i].wake)
	}
	if i >= 0 {
		list[i].cancel()
		list = slices.Delete(list, i, i+1)
	}
	s.mu.waits[app] = append(list, w)
}
