package audit

import (
	"strconv"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestFloodsOfOtherOrganizationsDoNotFillTheQueue(t *testing.T) {
	q := newQueue()
	add := func(org byte, n int) (dropped bool) {
		_, dropped = q.add(entry{AuditEvent: entity.AuditEvent{Organization: entity.ID{org}, Pool: entity.AuditAccess, Target: strconv.Itoa(n)}})
		return dropped
	}
	for org := range byte(2 * maxQueued / maxQueuedPerPool) {
		for n := range maxQueuedPerPool {
			add(org, n)
		}
	}
	for n := range reservedPerPool {
		if add(255, n) {
			t.Fatalf("event %d of a quiet organization was dropped", n)
		}
	}
}
