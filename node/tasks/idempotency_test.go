package tasks

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestExpiredResponsesAreDeleted verifies that responses stored for idempotency keys are retained
// for a day and then deleted, even if that takes several steps.
func TestExpiredResponsesAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		// Backdate the requests, because advancing the fake clock by a full day would slow the test
		// by several seconds.
		age := 22 * time.Hour
		request := func(app entity.AppID, n int) command.Command {
			id := command.RequestID{byte(n), byte(n >> 8), 1}
			return command.Command{Request: id, Time: time.Now().Add(-age).UnixMilli(), App: app, Idempotent: &command.Idempotent{Key: id, Fingerprint: id}, Op: command.CreateCollections{Names: []string{"a"}}}
		}
		const many = command.MaxForgotten + 300
		for n := range many {
			w.Apply(appPartition, request(16, n))
			if n < 3 {
				w.Apply(appPartition, request(18, n))
			}
		}
		none := w.countKeys(17)
		before := w.countKeys(16)
		_, stop := w.run(pollRarely, ExpireResponses())
		waittest.Pass(time.Hour)
		age = 0
		if n := w.countKeys(16); n != before || none != 0 {
			t.Errorf("%d of %d keys are left within a day", n, before)
		}
		if _, err := w.ProposeIn(t.Context(), appPartition, request(18, 3)); err != nil {
			t.Error(err)
		}
		waittest.Pass(2 * time.Hour)
		if n, others := before-w.countKeys(16), w.countKeys(18); n != 2*many || others != w.countKeys(16)+2 {
			t.Errorf("%d keys were deleted, want two for each of %d responses; the other application has %d keys", n, many, others)
		}
		stop()
		w.Close()
	})
}

func TestExpiredDetailsAreDeleted(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates hours of background tasks")
	}
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		id, started := entity.ID{1}, time.Now().Add(-23*time.Hour).UnixMilli()
		w.Apply(appPartition, command.Command{App: 16, Op: command.CreateEntities{
			Rules: command.Rules{Collection: "items", Type: "item"}, Items: []command.NewEntity{{ID: id, JSON: []byte("{}")}},
		}})
		w.Apply(appPartition, command.Command{Request: command.RequestID{1}, Time: started, App: 16, Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: id}}})
		before := w.countKeys(16)
		_, stop := w.run(pollRarely, ExpireResponses())
		waittest.Pass(2 * time.Hour)
		if n := w.countKeys(16); n != before {
			t.Errorf("%d of %d keys are left in the previous generation", n, before)
		}
		waittest.Pass(25 * time.Hour)
		if n := w.countKeys(16); n != before-2 {
			t.Errorf("%d of %d keys are left, want neither the details nor their header", n, before)
		}
		stop()
		w.Close()
	})
}
