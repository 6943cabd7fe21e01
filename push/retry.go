package push

import (
	"time"

	"github.com/trellisdb/trellis/push/provider"
)

// Retry policy for deliveries.
const (
	maxAttempts   = 5
	retryBase     = time.Second
	retryLifetime = time.Hour // maximum time between queuing a delivery and its last attempt
)

// nextAttempt returns the time at which to retry a delivery that failed with the result r. It
// returns false if no attempts remain, or if the delivery would have outlived retryLifetime or its
// notification would have expired by then.
//
// Attempts are numbered from 1. The backoff never exceeds the limit argument, unless the push
// service requests a longer delay. The jitter must be in [0, 1).
func nextAttempt(r provider.Result, attempt int, limit time.Duration, now, queuedAt, expires time.Time, jitter float64) (time.Time, bool) {
	if attempt >= maxAttempts {
		return time.Time{}, false
	}
	wait := retryBase
	if r.Backoff > 0 {
		wait = r.Backoff
	}
	wait = min(wait<<(attempt-1), limit)
	wait = max(r.RetryAfter, time.Duration(float64(max(wait, r.RetryAfter))*(0.8+0.4*jitter)))
	// Round up to a whole millisecond, so that storing the time in milliseconds does not shorten
	// the delay.
	at := now.Add(wait + time.Millisecond - 1).Truncate(time.Millisecond)
	if at.After(queuedAt.Add(retryLifetime)) || (!expires.IsZero() && !at.Before(expires)) {
		return time.Time{}, false
	}
	return at, true
}
