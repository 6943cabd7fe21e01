package webhooks

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestWaitersOfDeletedWebhooksAreBounded(t *testing.T) {
	s, canceled, woken := New(Parts{}), 0, 0
	for range 3 * MaxHooks {
		s.addWaiter(16, &idleWaiter{entity.NewID(), func() { canceled++ }, func() { woken++ }})
	}
	if canceled != MaxHooks || woken != MaxHooks {
		t.Errorf("canceled %d waiters and woke %d, want %d", canceled, woken, MaxHooks)
	}
}
