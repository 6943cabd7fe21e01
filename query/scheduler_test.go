package query

import (
	"context"
	"errors"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

// countingScheduler is a [Scheduler] that counts the calls to its methods.
type countingScheduler struct {
	entered, yielded, left int
	enterErr               error
}

func (t *countingScheduler) Enter(context.Context, entity.AppID) error {
	t.entered++
	return t.enterErr
}
func (t *countingScheduler) Yield(context.Context, entity.AppID) { t.yielded++ }
func (t *countingScheduler) Leave(context.Context, entity.AppID) { t.left++ }

// TestLongSearchesYield verifies that a query enters the scheduler once, and that a long query
// yields periodically.
func TestLongSearchesYield(t *testing.T) {
	k := sampleCollection(t, 3000)
	for text, least := range map[string]int{"": 0, "title = '*nothing*'": 3000/checkEvery - 1} {
		scheduler := &countingScheduler{}
		k.w.engine.cfg.Scheduler = scheduler
		req, err := k.request(text, 10)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := k.w.page(req); err != nil {
			t.Fatal(err)
		}
		if scheduler.entered != 1 || scheduler.left != 1 || scheduler.yielded < least || least == 0 && scheduler.yielded > 0 {
			t.Errorf("%q: %+v, want %d at least", text, scheduler, least)
		}
	}
	scheduler := &countingScheduler{enterErr: errors.New("full")}
	k.w.engine.cfg.Scheduler = scheduler
	req, _ := k.request("", 10)
	if _, err := k.w.page(req); !errors.Is(err, scheduler.enterErr) || scheduler.left != 0 {
		t.Errorf("rejected query: error %v, scheduler %+v", err, scheduler)
	}
}
