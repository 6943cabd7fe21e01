package requests

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics/metricstest"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

// fakeCluster sums the counts in the proposed commands, applying each request ID only once.
type fakeCluster struct {
	mu       sync.Mutex
	seen     map[command.RequestID]bool
	sums     map[entity.AppID]map[string]int64
	minutes  map[int64]int64
	commands int
	// fails is a hook that returns the error for a proposal. If it also returns lost == true, the
	// command is dropped; otherwise the command is applied despite the error.
	fails func(n int, app entity.AppID) (lost bool, err error)
}

func newFakeCluster() *fakeCluster {
	return &fakeCluster{seen: map[command.RequestID]bool{}, sums: map[entity.AppID]map[string]int64{}, minutes: map[int64]int64{}}
}

func (*fakeCluster) FirstPartition(context.Context, entity.AppID) entity.Partition { return 1 }

func (c *fakeCluster) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() != nil {
		return command.Outcome{}, context.Cause(ctx)
	}
	c.commands++
	var err error
	if c.fails != nil {
		var lost bool
		if lost, err = c.fails(c.commands, app); lost {
			return command.Outcome{}, err
		}
	}
	if !c.seen[cmd.Request] {
		c.seen[cmd.Request] = true
		for _, t := range cmd.Op.(command.Count).Deltas {
			for _, inc := range t.Increments {
				if c.sums[app] == nil {
					c.sums[app] = map[string]int64{}
				}
				c.sums[app][strings.TrimPrefix(inc.Name, "application.requests.")] += inc.By
				c.minutes[t.Time] += inc.By
			}
		}
	}
	return command.Outcome{}, err
}

func (c *fakeCluster) sum(app entity.AppID, method string) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sums[app][method]
}

func start(t testing.TB, cfg Config, c Cluster) *Counter {
	t.Helper()
	counter, err := Start(cfg, c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return counter
}

func mustClose(t testing.TB, counter *Counter) {
	t.Helper()
	if err := counter.Close(context.Background()); err != nil {
		t.Error(err)
	}
}

const app = entity.FirstApp

// TestCountsAreBatchedAndFlushedOnClose verifies that each application has one write per interval
// regardless of the number of requests, and that Close writes the remaining counts.
func TestCountsAreBatchedAndFlushedOnClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster()
		counter := start(t, DefaultConfig(), c)
		for range 3 {
			for range 1000 {
				counter.count(app, time.Now().UnixMilli(), methodIndex("GET"), 1)
				counter.count(app, time.Now().UnixMilli(), methodIndex("DELETE"), 1)
				counter.count(app+1, time.Now().UnixMilli(), methodIndex("PUT"), 1)
			}
			if got := counter.pendingCount(); got != 2 {
				t.Errorf("%d applications have pending counts, want 2", got)
			}
			waittest.Pass(DefaultConfig().Interval)
		}
		if c.commands != 6 || c.sum(app, "get") != 3000 || c.sum(app, "delete") != 3000 || c.sum(app+1, "put") != 3000 {
			t.Errorf("%d commands, sums %v", c.commands, c.sums)
		}
		waittest.Pass(2 * DefaultConfig().Interval)
		if c.commands != 6 || counter.pendingCount() != 0 {
			t.Errorf("got %d commands after an idle period, want 6 and no pending counts", c.commands)
		}
		counter.count(app, time.Now().UnixMilli(), methodIndex("POST"), 1)
		mustClose(t, counter)
		mustClose(t, counter)
		if c.sum(app, "post") != 1 || metricstest.Count(counter.written) != 7 {
			t.Errorf("Close did not flush the last request: %v", c.sums)
		}
	})
}

// TestEachRequestCountsOnce verifies that writes that are lost or time out are retried with the
// same request ID.
func TestEachRequestCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster()
		c.fails = func(n int, _ entity.AppID) (bool, error) {
			switch n % 4 {
			case 0:
				return true, fault.New(fault.NoQuorum, "no leader")
			case 1:
				return false, fault.New(fault.Timeout, "timed out")
			case 2:
				return true, errors.New("torn connection")
			}
			return false, nil
		}
		counter := start(t, DefaultConfig(), c)
		for n := range int64(50) {
			for range n {
				counter.count(app, time.Now().UnixMilli(), methodIndex("GET"), 1)
			}
			waittest.Pass(DefaultConfig().Interval)
		}
		for range 4 {
			if counter.Flush(t.Context(), app) == nil {
				break
			}
		}
		if got := c.sum(app, "get"); got != 50*49/2 {
			t.Errorf("counted %d, want %d", got, 50*49/2)
		}
		if metricstest.Count(counter.failed) == 0 {
			t.Error("no failed write was recorded")
		}
		c.fails = nil
		mustClose(t, counter)
	})
}

// TestFlushIncludesEarlierCounts verifies that when Flush returns, all requests counted before the
// call have been written, even if many goroutines count and flush concurrently.
func TestFlushIncludesEarlierCounts(t *testing.T) {
	c := newFakeCluster()
	counter := start(t, Config{Interval: time.Hour, Timeout: time.Minute, Writers: 1}, c)
	const readers, each = 16, 50
	var all sync.WaitGroup
	for range readers {
		all.Go(func() {
			for n := range each {
				counter.count(app, 1, 0, 1)
				if err := counter.Flush(t.Context(), app); err != nil {
					t.Error(err)
				}
				if got := c.sum(app, "get"); got < int64(n+1) {
					t.Errorf("read a count of %d, but this reader has already counted %d", got, n+1)
				}
			}
		})
	}
	all.Wait()
	if got := c.sum(app, "get"); got != readers*each {
		t.Errorf("counted %d", got)
	}
	before := c.commands
	if err := counter.Flush(t.Context(), app); err != nil || c.commands != before {
		t.Errorf("Flush without pending counts failed or proposed a command: %v", err)
	}
	mustClose(t, counter)
}

// TestOldMinutesAreMergedDuringOutage verifies that one hour of per-minute buckets is retained and
// that older counts are merged.
func TestOldMinutesAreMergedDuringOutage(t *testing.T) {
	c := newFakeCluster()
	c.fails = func(int, entity.AppID) (bool, error) { return true, fault.New(fault.NoQuorum, "no leader") }
	counter := start(t, Config{Interval: time.Hour, Timeout: time.Minute, Writers: 1}, c)
	const minute, minutes = 60_000, 200
	for n := range int64(minutes) {
		counter.count(app, n*minute+5, 1, 1)
		counter.count(app, n*minute+6, 1, 1)
	}
	c.fails = nil
	mustClose(t, counter)
	if c.sum(app, "post") != 2*minutes || len(c.minutes) != maxMinutes || c.minutes[(minutes-1)*minute] != 2 || c.minutes[(minutes-maxMinutes)*minute] != 2*(minutes-maxMinutes+1) {
		t.Errorf("sums %v in %d minutes %v", c.sums, len(c.minutes), c.minutes)
	}
}

// TestCloseReportsLostCounts verifies that Close reports unwritten counts, except for deleted
// applications.
func TestCloseReportsLostCounts(t *testing.T) {
	c := newFakeCluster()
	c.fails = func(_ int, of entity.AppID) (bool, error) {
		if of == app {
			return true, fault.New(fault.NoQuorum, "no leader")
		}
		return true, fault.New(fault.NotFound, "the application was deleted")
	}
	counter := start(t, Config{Interval: time.Hour, Timeout: time.Minute, Writers: 3}, c)
	for n := range entity.AppID(5) {
		counter.count(app+n, 1, 0, 1)
	}
	if err := counter.Close(t.Context()); err == nil || !strings.Contains(err.Error(), "write request counts of 1 application") {
		t.Errorf("Close returned %v", err)
	}
	if rejected, waiting := metricstest.Count(counter.rejected), counter.pendingCount(); rejected != 4 || waiting != 1 {
		t.Errorf("%d writes rejected and %d applications waiting, want 4 and 1", rejected, waiting)
	}
}

// TestForwardedRequestsAreNotCounted verifies that a forwarded request is not counted locally and
// does not cause a write.
func TestForwardedRequestsAreNotCounted(t *testing.T) {
	c := newFakeCluster()
	counter := start(t, Config{Interval: time.Hour, Timeout: time.Minute, Writers: 1}, c)
	respond := error(nil)
	handle := counter.Counting(func(*wire.Request) (*wire.Response, error) { return nil, respond })
	req := &wire.Request{App: &wire.Application{Number: app}}
	respond = fault.New(fault.NoReplica, "no replica")
	if _, err := handle(req); !fault.Is(err, fault.NoReplica) {
		t.Error(err)
	}
	if err := counter.Flush(t.Context(), app); err != nil || c.commands != 0 {
		t.Errorf("%d commands, %v", c.commands, err)
	}
	respond = fault.New(fault.Unauthorized, "no")
	if _, err := handle(req); !fault.Is(err, fault.Unauthorized) {
		t.Error(err)
	}
	mustClose(t, counter)
	if got := c.sum(app, "delete"); got != 1 { // The test request has an empty method, which is counted as DELETE.
		t.Errorf("counted %v", c.sums)
	}
}

func TestStartRejectsInvalidConfig(t *testing.T) {
	for _, cfg := range []Config{{}, {Interval: 1, Timeout: 1}, {Interval: 1, Writers: 1}, {Timeout: 1, Writers: 1}} {
		if _, err := Start(cfg, newFakeCluster(), slog.New(slog.DiscardHandler)); err == nil {
			t.Errorf("invalid config %+v was accepted", cfg)
		}
	}
}

func TestCountingDoesNotAllocate(t *testing.T) {
	counter := start(t, Config{Interval: time.Hour, Timeout: time.Minute, Writers: 1}, newFakeCluster())
	defer mustClose(t, counter)
	counter.count(app, 1, 0, 1)
	if n := testing.AllocsPerRun(1000, func() { counter.count(app, 1, 0, 1) }); n != 0 {
		t.Errorf("got %v allocations per request, want 0", n)
	}
}

// BenchmarkCount measures the cost of counting a request, both uncontended and with all CPUs
// counting for the same application.
func BenchmarkCount(b *testing.B) {
	counter := start(b, Config{Interval: time.Hour, Timeout: time.Minute, Writers: 1}, newFakeCluster())
	defer mustClose(b, counter)
	b.Run("alone", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			counter.count(app, 1, 0, 1)
		}
	})
	b.Run("contended", func(b *testing.B) {
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				counter.count(app, 1, 0, 1)
			}
		})
	})
}
