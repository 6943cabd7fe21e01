// Package backoff computes the delays of an exponential backoff. Callers add their own jitter.
package backoff

import (
	"context"
	"time"
)

// Delay returns the delay before retry n, counting from 0. The delay starts at initial and doubles
// with each retry, up to limit. The computation does not overflow. The arguments must not be
// negative.
func Delay(initial, limit time.Duration, n int) time.Duration {
	if initial > limit>>n {
		return limit
	}
	return initial << n
}

// Sleep waits for d and returns true, or returns false as soon as ctx is canceled.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
