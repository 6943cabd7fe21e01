package node_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	if err := initCompression(); err != nil {
		panic(err)
	}
	leaktest.Exit(m.Run())
}

func testConfig(t testing.TB, dir string) node.Config {
	cfg := node.DefaultConfig(dir)
	cfg.Partitions = 2
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Halt = func(err error) { t.Errorf("halt: %v", err) }
	return cfg
}

func start(t testing.TB, dir string) *node.Node {
	t.Helper()
	return startWith(t, testConfig(t, dir))
}

func startInMemory(t testing.TB) *node.Node {
	t.Helper()
	cfg := testConfig(t, storagetest.Dir)
	cfg.Storage.FS = storagetest.NewDisk()
	return startWith(t, cfg)
}

func startWith(t testing.TB, cfg node.Config) *node.Node {
	t.Helper()
	n, err := node.Start(context.Background(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func stop(t testing.TB, n *node.Node) {
	t.Helper()
	if err := n.Close(context.Background()); err != nil {
		t.Errorf("close: %v", err)
	}
}

var items = command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}

func create(name string) command.Command {
	id := entity.NewID()
	ms, _ := id.Time()
	return command.Command{Op: command.CreateEntities{Rules: items, Items: []command.NewEntity{{
		ID: id, Created: ms, Modified: ms, JSON: fmt.Appendf(nil, `{"name":%q}`, name),
	}}}}
}

// newApp creates an organization with one application and returns the application's ID.
func newApp(t testing.TB, n *node.Node, name string) entity.AppID {
	t.Helper()
	p, err := n.ChoosePartition(true)
	if err != nil {
		t.Fatal(err)
	}
	return newAppIn(t, n, name, p)
}

// newAppIn is like newApp, but stores the application in partition p.
func newAppIn(t testing.TB, n *node.Node, name string, p entity.Partition) entity.AppID {
	t.Helper()
	out, err := n.Propose(t.Context(), entity.Management, command.Command{Op: command.CreateOrganization{
		Name:         name,
		Organization: command.NewEntity{ID: entity.NewID(), JSON: fmt.Appendf(nil, `{"name":%q}`, name)},
		Owner:        &command.NewEntity{ID: entity.NewID(), JSON: fmt.Appendf(nil, `{"username":%q,"email":"%s@example.org"}`, name, name)},
		Application:  &command.NewApplication{ID: entity.NewID(), Name: "sandbox", Partition: p, Secret: "secret", Open: true},
	}})
	if err != nil || out.Fault != nil {
		t.Fatalf("create organization: %v %v", err, out.Fault)
	}
	var number entity.AppID
	if _, err := fmt.Sscanf(between(string(out.Entities[2].JSON), `"number":`), "%d", &number); err != nil {
		t.Fatalf("application record %s: %v", out.Entities[2].JSON, err)
	}
	return number
}

// TestOrganizationLookup verifies that a node can look up the organization that owns an
// application. The task runner needs this lookup to divide its workers among organizations.
func TestOrganizationLookup(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		if id := n.Organization(4711); !id.IsZero() {
			t.Errorf("an application that does not exist belongs to %s", id)
		}
		a, b := n.Organization(newApp(t, n, "acme")), n.Organization(newApp(t, n, "bolt"))
		if a.IsZero() || b.IsZero() || a == b {
			t.Errorf("two applications belong to %s and %s", a, b)
		}
	})
}

func between(s, after string) string {
	for i := range s {
		if len(s[i:]) > len(after) && s[i:i+len(after)] == after {
			return s[i+len(after):]
		}
	}
	return ""
}

func count(t testing.TB, n *node.Node, app entity.AppID) uint64 {
	t.Helper()
	return countWithin(t.Context(), t, n, app)
}

// countWithin is like the count helper, but its read uses the freshness requirement stored in ctx.
func countWithin(ctx context.Context, t testing.TB, n *node.Node, app entity.AppID) uint64 {
	t.Helper()
	var view *storage.View
	waittest.Until(t, "a leader responds", func() (ok bool) { // The partition may be temporarily leaderless.
		var err error
		view, err = n.View(ctx, app)
		return err == nil
	})
	defer func() {
		if err := view.Close(); err != nil {
			t.Error(err)
		}
	}()
	collection, _, err := storage.ReadCollection(view, app, "items")
	if err != nil {
		t.Fatal(err)
	}
	return collection.Count
}

func TestAcknowledgedWritesAreVisibleAndDurable(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		dir := t.TempDir()
		n := start(t, dir)
		id, cluster := n.ID(), n.Cluster()
		var apps []entity.AppID
		for i := range 4 {
			apps = append(apps, newApp(t, n, fmt.Sprintf("org%d", i)))
		}
		for i := range 20 {
			for _, app := range apps {
				out, err := n.Propose(t.Context(), app, create(fmt.Sprint("thing", i)))
				if err != nil || out.Fault != nil {
					t.Fatalf("create: %v %v", err, out.Fault)
				}
				if got := count(t, n, app); got != uint64(i+1) {
					t.Fatalf("after %d creates, a view has %d entities", i+1, got)
				}
			}
		}
		stop(t, n)
		n = start(t, dir)
		if n.ID() != id || n.Cluster() != cluster {
			t.Errorf("restarted as node %s of cluster %s, was %s of %s", n.ID(), n.Cluster().ID, id, cluster.ID)
		}
		for _, app := range apps {
			stale := entity.WithFreshness(t.Context(), entity.Freshness{Stale: true})
			for _, ctx := range []context.Context{t.Context(), stale} {
				if got := countWithin(ctx, t, n, app); got != 20 {
					t.Errorf("application %d has %d entities after a restart, want 20", app, got)
				}
			}
			view, age, err := n.StaleView(t.Context(), app)
			if err != nil || age != 0 {
				t.Errorf("stale view of application %d has age %v (error %v), want 0 on the leader", app, age, err)
			}
			if err == nil {
				err = view.Close()
			}
			if err != nil {
				t.Error(err)
			}
		}
	})
}

func TestConcurrentCreatesOfSameNameHaveOneWinner(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		app := newApp(t, n, "acme")
		for round := range 5 {
			results := make(chan fault.Code, 32)
			var wg sync.WaitGroup
			for range cap(results) {
				wg.Go(func() {
					out, err := n.Propose(t.Context(), app, create(fmt.Sprint("name", round)))
					if err != nil {
						t.Errorf("propose: %v", err)
					}
					if out.Fault != nil {
						results <- out.Fault.Code
					} else {
						results <- ""
					}
				})
			}
			wg.Wait()
			close(results)
			got := map[fault.Code]int{}
			for code := range results {
				got[code]++
			}
			if got[""] != 1 || got[fault.Duplicate] != 31 {
				t.Fatalf("round %d: outcomes %v, want one success and 31 duplicates", round, got)
			}
		}
	})
}

// TestRetryWithSameRequestIDIsAppliedOnce verifies that a retried request is applied once and
// returns the original outcome.
func TestRetryWithSameRequestIDIsAppliedOnce(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		app := newApp(t, n, "acme")
		cmd := create("milk")
		cmd.Request = command.RequestID(entity.NewID())
		for range 3 {
			out, err := n.Propose(t.Context(), app, cmd)
			if err != nil || out.Fault != nil || len(out.Entities) != 1 {
				t.Fatalf("create: %v %+v", err, out)
			}
		}
		if got := count(t, n, app); got != 1 {
			t.Errorf("%d entities after three sends of one request", got)
		}
	})
}

func TestUndecodableCommandIsNotProposed(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		app := newApp(t, n, "acme")
		nested := command.Batch{Ops: []command.Op{command.Batch{}}}
		if _, err := n.Propose(t.Context(), app, command.Command{Op: nested}); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("propose a nested batch: %v", err)
		}
		if out, err := n.Propose(t.Context(), app, create("milk")); err != nil || out.Fault != nil {
			t.Errorf("next write: %v %v", err, out.Fault)
		}
	})
}

func TestStoppedNodeRejectsRequests(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		app := newApp(t, n, "acme")
		stop(t, n)
		if _, err := n.Propose(t.Context(), app, create("late")); fault.CodeOf(err) != fault.Stopping {
			t.Errorf("propose after close: %v", err)
		}
	})
}

func TestUnknownApplicationIsRejected(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		if _, err := n.Propose(t.Context(), 4711, create("x")); fault.CodeOf(err) != fault.NotFound {
			t.Errorf("propose: %v", err)
		}
		if _, err := n.View(t.Context(), 4711); fault.CodeOf(err) != fault.NotFound {
			t.Errorf("view: %v", err)
		}
	})
}

// TestFullDiskRejectsOnlyWrites verifies that a node with a nearly full disk rejects writes but
// serves reads, and accepts writes again once space is freed.
func TestFullDiskRejectsOnlyWrites(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var free atomic.Uint64
		free.Store(1 << 40)
		cfg := testConfig(t, "/data")
		cfg.Storage.FS = storagetest.WithFreeSpace(storagetest.NewDisk(), &free)
		n, err := node.Start(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer stop(t, n)
		app := newApp(t, n, "acme")
		write := func(name string) fault.Code {
			out, err := n.Propose(t.Context(), app, create(name))
			if err == nil && out.Fault != nil {
				t.Fatalf("create: %v", out.Fault)
			}
			return fault.CodeOf(err)
		}
		if code := write("before"); code != "" {
			t.Fatalf("write with free disk space: %s", code)
		}
		i := 0
		until := func(what string, want fault.Code) {
			t.Helper()
			waittest.Until(t, what, func() bool { i++; return write(fmt.Sprint("item", i)) == want })
		}
		free.Store(1 << 20)
		until("writes are rejected", fault.DiskFull)
		if got := count(t, n, app); got == 0 {
			t.Error("read on a full disk returned no entities")
		}
		if _, err := n.Backup(t.Context()); !fault.Is(err, fault.DiskFull) {
			t.Errorf("start of a backup on a full disk: got %v, want disk_full", err)
		}
		free.Store(1 << 40)
		until("writes are accepted again", "")
	})
}

func TestNewNodeReportsASize(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		waittest.Until(t, "the replicas are measured", func() bool { return len(n.Report().Loads) > 0 })
		if n.Report().Loads[entity.System].Bytes == 0 {
			t.Error("the size of the system partition is 0")
		}
	})
}

func BenchmarkPropose(b *testing.B) {
	n := start(b, b.TempDir())
	app := newApp(b, n, "acme")
	b.ReportAllocs()
	b.SetParallelism(32)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			out, err := n.Propose(context.Background(), app, create(entity.NewID().String()))
			if err != nil || out.Fault != nil {
				b.Errorf("create: %v %v", err, out.Fault)
				return
			}
		}
	})
}
