package push

import (
	"time"

	"github.com/trellisdb/trellis/push/provider"
)

// Retry policy for deliveries.
const (
	retryBase    = time.Second
	maxDoublings = 16 // keeps the backoff from overflowing
	// retryLifetime is the time after queuing for which a delivery is retried if its notification
	// does not expire.
	retryLifetime = time.Hour
	// lastAttemptLead is the time between the last attempt and the end of the retries.
	lastAttemptLead = time.Second
)

// nextAttempt returns the time at which to retry a delivery that failed with the result r. It
// returns false if no attempt is possible before the notification expires, or within retryLifetime
// if it has no expiration time.
//
// Attempts are numbered from 1. The backoff never exceeds the limit argument, unless the push
// service requests a longer delay. The jitter must be in [0, 1), and varies it by a fifth.
func nextAttempt(r provider.Result, attempt int, limit time.Duration, now, queuedAt, expires time.Time, jitter float64) (time.Time, bool) {
	if expires.IsZero() {
		expires = queuedAt.Add(retryLifetime)
	}
	remaining := expires.Sub(now) - lastAttemptLead
	if remaining < max(r.RetryAfter, lastAttemptLead) {
		return time.Time{}, false
	}
	wait := retryBase
	if r.Backoff > 0 {
		wait = r.Backoff
	}
	wait = min(wait<<min(attempt-1, maxDoublings), limit)
	wait = max(r.RetryAfter, time.Duration(float64(max(wait, r.RetryAfter))*(0.8+0.4*jitter)))
	// The attempts become more frequent toward the end, so that a service that has recovered
	// shortly before it does not get all of its messages in the last second.
	wait = min(wait, max(remaining/2, r.RetryAfter, lastAttemptLead), remaining)
	// Round up to a whole millisecond, so that storing the time in milliseconds does not shorten
	// the delay.
	return now.Add(wait + time.Millisecond - 1).Truncate(time.Millisecond), true
}

// isOverdue reports whether the item has outlived retryLifetime, and has no expiration time that
// would end it.
func (it *item) isOverdue(now time.Time) bool {
	return it.notif.expires().IsZero() && now.Sub(it.queuedAt) >= retryLifetime
}
