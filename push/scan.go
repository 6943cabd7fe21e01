package push

import (
	"cmp"
	"maps"
	"math"
	"sync"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// scanState records how far a worker pool has read through the unfinished deliveries of one
// notification. Resuming from that position avoids iterating again over the tombstones that
// finished deliveries leave in storage.
type scanState struct {
	from    keys.Due // last key scanned; valid only if started is true
	started bool
	queued  bool  // whether the notification is waiting in the scan queue
	requeue bool  // whether to enqueue the notification again after its next scan
	next    int64 // earliest future due time, in Unix milliseconds; 0 if no delivery is scheduled
}

// scanQueue holds a pool's scan states and schedules them in round-robin order.
type scanQueue struct {
	states map[entity.Seq]*scanState
	order  []entity.Seq
	// needsDiscovery is true if storage may contain unfinished deliveries that the queue does not
	// track.
	needsDiscovery bool
	discoverCursor *storage.PendingNotification // resume position for discover; nil starts at the beginning
	// rediscoverAt is the time, in Unix milliseconds, at which to look for the notifications for
	// which the queue had no room. It is 0 if there are none.
	rediscoverAt int64
}

// trim discards the states that are not queued if there are more than maxScanStates. It schedules a
// discovery for their next due delivery, but not before the given time.
func (w *scanQueue) trim(notBefore int64) {
	if len(w.states) <= maxScanStates {
		return
	}
	if next := w.nextDue(); next != w.rediscoverAt {
		w.rediscoverAt = min(max(next, notBefore), cmp.Or(w.rediscoverAt, math.MaxInt64))
	}
	maps.DeleteFunc(w.states, func(_ entity.Seq, state *scanState) bool { return !state.queued })
}

// restart schedules a scan of the notification from its first delivery.
func (w *scanQueue) restart(notification entity.Seq) {
	w.enqueue(notification)
	w.states[notification].started = false
}

// enqueue adds the notification to the back of the queue, keeping its scan position.
func (w *scanQueue) enqueue(notification entity.Seq) {
	state := w.states[notification]
	if state == nil {
		state = &scanState{}
		w.states[notification] = state
	}
	if state.queued {
		state.requeue = true
		return
	}
	state.queued = true
	w.order = append(w.order, notification)
}

// pop removes and returns the notification at the front of the queue. It returns a nil state if the
// queue is empty.
func (w *scanQueue) pop() (entity.Seq, *scanState) {
	for len(w.order) > 0 {
		number := w.order[0]
		w.order = w.order[1:]
		if len(w.order) == 0 {
			w.order = nil
		}
		if state := w.states[number]; state != nil && state.queued {
			state.queued = false
			if state.requeue {
				state.requeue = false
				w.enqueue(number)
			}
			return number, state
		}
	}
	return 0, nil
}

// drop discards the scan state of a notification.
func (w *scanQueue) drop(notification entity.Seq) { delete(w.states, notification) }

// enqueueDue enqueues the notifications that have a scheduled delivery due at or before now.
func (w *scanQueue) enqueueDue(now int64) {
	// A discovery in progress must finish first, because it may have passed the notifications.
	if w.rediscoverAt != 0 && w.rediscoverAt <= now && !w.needsDiscovery {
		w.rediscoverAt, w.needsDiscovery = 0, true
	}
	for number, state := range w.states {
		if state.next != 0 && state.next <= now {
			state.next = 0
			w.enqueue(number)
		}
	}
}

// nextDue returns the earliest due time of any scheduled delivery, in Unix milliseconds, or 0 if no
// delivery is scheduled.
func (w *scanQueue) nextDue() (first int64) {
	first = w.rediscoverAt
	for _, state := range w.states {
		if state.next != 0 && (first == 0 || state.next < first) {
			first = state.next
		}
	}
	return first
}

// idle reports whether no scan or discovery is pending.
func (w *scanQueue) idle() bool { return len(w.order) == 0 && !w.needsDiscovery }

// discover reads the next batch of notifications that have unfinished deliveries, and schedules
// each notification to be scanned from its first delivery. After the last batch, it discards the
// scan state of every notification that has no remaining work. The load argument maps each
// notification to the number of its deliveries that the pool is currently processing.
func (w *scanQueue) discover(v *storage.View, app entity.AppID, notifier entity.Seq, load map[entity.Seq]int) error {
	if w.discoverCursor == nil {
		w.discoverCursor = &storage.PendingNotification{Notifier: notifier}
	}
	list, err := storage.PendingNotifications(v, app, w.discoverCursor, maxScanNotifications)
	if err != nil {
		return err
	}
	for i := range list {
		if list[i].Notifier != notifier {
			list = list[:i]
			break
		}
		w.restart(list[i].Notification)
	}
	if len(list) == maxScanNotifications {
		w.discoverCursor = &list[maxScanNotifications-1]
		return nil
	}
	w.needsDiscovery, w.discoverCursor = false, nil
	for number, state := range w.states {
		if !state.queued && state.next == 0 && load[number] == 0 {
			w.drop(number)
		}
	}
	return nil
}

// scanRequests collects the notifications that a pool has been asked to scan. It is safe for
// concurrent use.
type scanRequests struct {
	mu            sync.Mutex
	notifications map[entity.Seq]bool
	any           bool
}

// add requests a scan of the given notification, or of all notifications if the argument is 0.
func (a *scanRequests) add(notification entity.Seq) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if notification == 0 || len(a.notifications) >= maxScanNotifications {
		a.any = true
		return
	}
	if a.notifications == nil {
		a.notifications = map[entity.Seq]bool{}
	}
	a.notifications[notification] = true
}

// drainTo moves the pending requests to the scan queue.
func (a *scanRequests) drainTo(w *scanQueue) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for number := range a.notifications {
		if len(w.order) >= maxScanNotifications {
			w.rediscoverAt = 1 // as soon as possible
			break
		}
		w.enqueue(number)
	}
	if a.any && w.discoverCursor != nil {
		w.rediscoverAt = 1
	}
	w.needsDiscovery = w.needsDiscovery || a.any
	a.notifications, a.any = nil, false
}
