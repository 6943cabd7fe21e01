package query

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics/metricstest"
)

func TestStatsCountQueries(t *testing.T) {
	k := books(t)
	for _, text := range []string{"", "year > 1970"} {
		req, err := k.request(text, 100)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := k.w.page(req); err != nil {
			t.Fatal(err)
		}
	}
	c, count := k.w.engine.counts, metricstest.Count
	if count(c.queries) != 2 || count(c.rows) != 15 || count(c.examined) < 15 || count(c.rejected) != 0 {
		t.Errorf("%d queries, %d rows, %d keys examined, %d rejected", count(c.queries), count(c.rows), count(c.examined), count(c.rejected))
	}
	k.w.engine.cfg.MaxKeys = 0
	req, err := k.request("year > 1970", 100)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := k.w.page(req); !fault.Is(err, fault.QueryTooCostly) {
		t.Errorf("query over the key limit: unexpected result %v", err)
	}
	if n := count(c.rejected); n != 1 {
		t.Errorf("%d queries rejected, want 1", n)
	}
}
