package webhooks

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestWaitersOfDeletedWebhooksAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, canceled, woken := New(Parts{}), 0, new(atomic.Int64)
		for range 3 * MaxHooks {
			s.addWaiter(16, &idleWaiter{entity.NewID(), func() { canceled++ }, func() { woken.Add(1) }})
		}
		if woken.Load() != 0 {
			t.Error("an evicted waiter was woken immediately")
		}
		<-time.After(time.Minute)
		if canceled != MaxHooks || woken.Load() != MaxHooks {
			t.Errorf("canceled %d waiters and woke %d, want %d", canceled, woken.Load(), MaxHooks)
		}
	})
}
