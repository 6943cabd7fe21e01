package fairshare_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/internal/fairshare"
)

func TestCanceledWaitKeepsTheOrderOfALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var locks fairshare.Locks[string]
		var order []int
		enqueue := func(ctx context.Context, number int) {
			go func() {
				if ticket := locks.Acquire(ctx, shop, []string{"a"}); ticket != nil {
					order = append(order, number)
					ticket.Release()
				}
			}()
			synctest.Wait()
		}
		owner := locks.Acquire(t.Context(), shop, []string{"a"})
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for i, ctx := range []context.Context{t.Context(), t.Context(), canceled, t.Context()} {
			enqueue(ctx, i)
		}
		owner.Release()
		if synctest.Wait(); !slices.Equal(order, []int{0, 1, 3}) || locks.Len() != 0 {
			t.Errorf("got the order %v, and %d locks remain", order, locks.Len())
		}
	})
}

func TestReleasedTicketDoesNotAffectTheNextOwner(t *testing.T) {
	var locks fairshare.Locks[string]
	former := locks.Acquire(t.Context(), shop, []string{"a", "b"})
	former.Release()
	owner := locks.Acquire(t.Context(), shop, []string{"a"})
	former.Release()
	if former.CountUse(1) || !locks.InUse("a") || locks.InUse("b") {
		t.Error("a released ticket still has an effect")
	}
	for use := 1; use <= 4; use++ {
		if got := owner.CountUse(2); got != (use%2 == 0) {
			t.Errorf("use %d: CountUse returned %t", use, got)
		}
	}
}

func TestEarlierPositionIsServedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var locks fairshare.Locks[string]
		owner := locks.AcquireInOrder(t.Context(), 5, []string{"a"})
		var order []uint64
		for _, position := range []uint64{7, 9, 2, 8} {
			go func() {
				ticket := locks.AcquireInOrder(t.Context(), position, []string{"a", "b"})
				order = append(order, position)
				ticket.Release()
			}()
			synctest.Wait()
		}
		owner.Release()
		if synctest.Wait(); !slices.Equal(order, []uint64{2, 7, 8, 9}) || locks.Len() != 0 {
			t.Errorf("got order %v and %d locks", order, locks.Len())
		}
	})
}
