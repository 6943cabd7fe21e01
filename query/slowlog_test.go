package query

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestSlowQueriesDoNotFloodTheLog verifies that at most one slow query is logged per second, and
// that each message counts the suppressed messages.
func TestSlowQueriesDoNotFloodTheLog(t *testing.T) {
	var l slowLog
	at := time.Unix(1000, 0)
	if skipped, ok := l.allow(at); !ok || skipped != 0 {
		t.Errorf("first call to allow = %d, %v; want 0, true", skipped, ok)
	}
	for range 3 {
		if _, ok := l.allow(at.Add(slowInterval - 1)); ok {
			t.Error("allow returned true before the interval elapsed")
		}
	}
	if skipped, ok := l.allow(at.Add(slowInterval)); !ok || skipped != 3 {
		t.Errorf("allow after the interval = %d, %v; want 3, true", skipped, ok)
	}
}

// TestQueryBecomesSlowWhileCheckingUnindexedEntities covers a query that crosses the slow query
// threshold during its last step, the evaluation of partially indexed entities. A query starts
// recording its plan only once it is slow, so that step must not assume that a plan has been
// recorded.
func TestQueryBecomesSlowWhileCheckingUnindexedEntities(t *testing.T) {
	w := newFixture(t).withSmallLimits(true)
	k := w.addCollection("things", "thing")
	cfg := &w.engine.cfg
	cfg.Log, w.engine.tune.maxUnindexed = slog.New(slog.DiscardHandler), 1000
	w.commit(func(b *storage.Batch) {
		for i := range 600 {
			k.add(b, entity.ID{1, byte(i), byte(i >> 8)}, 1, 1, `{"data":"`+strings.Repeat("long ", 100)+`"}`)
		}
	})
	// Repeat the query, making it become slow at a different yield each time.
	for slowAt, yields := 1, 1; slowAt <= yields; slowAt++ {
		yields, cfg.SlowAfter = 0, time.Hour
		budget := &testBudget{}
		cfg.Budget = budget.get
		budget.onYield = func() {
			if yields++; yields == slowAt {
				cfg.SlowAfter = time.Nanosecond
			}
		}
		if _, err := w.page(&Request{From: k.source(), Limit: 10, Query: mustParse(t, "data contains 'nothing'")}); err != nil {
			t.Fatalf("slow from yield %d: %v", slowAt, err)
		}
	}
}
