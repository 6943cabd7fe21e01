package directory

import (
	"context"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// lockFunc waits for the lock of a key, and returns the function that releases it, or nil if ctx is
// canceled first. It hides a [fairshare.Locks], whose methods every package that can reach a
// [Directory] would otherwise compile again.
type lockFunc[K comparable] func(ctx context.Context, client fairshare.Client, key K) (release func())

// newLockFunc returns a lockFunc that has its own table of locks.
func newLockFunc[K comparable]() lockFunc[K] {
	var locks fairshare.Locks[K]
	return func(ctx context.Context, client fairshare.Client, key K) func() {
		ticket := locks.Acquire(ctx, client, []K{key})
		if ticket == nil {
			return nil
		}
		return ticket.Release
	}
}
