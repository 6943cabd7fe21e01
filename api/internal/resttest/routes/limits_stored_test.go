package routes_test

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// TestLargeStoredData is the opposite of [TestAmplification]. It sends the small example of each
// route of an application concurrently, while the user, the team and the entity have almost the
// maximum size, and checks the live heap. Without the build tag e2e, it tests only a few routes.
func TestLargeStoredData(t *testing.T) {
	if testing.Short() {
		t.Skip("sends 48 concurrent requests for entities of the maximum size")
	}
	if os.Getenv("GODEBUG") != stopTheWorld {
		rerunWithStopTheWorld(t)
		return
	}
	const (
		requests = 48 // One copy for each request takes 228 MiB.
		maxHeap  = 160 << 20
	)
	sample := []string{
		"GET " + route.InApp + "/users/{who}", "POST " + route.User + "/setpin", "GET " + route.InApp + "/_teams/{team}/members",
		"PUT " + route.InApp + "/{collection}/_settings",
	}
	routes := slices.DeleteFunc(append(allRoutes(t), builtinOperations()...), func(e *route.Entry) bool {
		return !strings.Contains(e.Path, "{app") || !testscale.Pick(slices.Contains(sample, routeName(e)), true)
	})
	if len(routes) < len(sample) {
		t.Fatalf("only %d of the routes %q exist", len(routes), sample)
	}
	opts := apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.MemoryBytes, c.API.RequestTimeout = 128<<20, time.Minute
		// Without cgo, the memtables and the block cache grow on the heap, but are not in the pool.
		c.Node.Storage.StateMemtableBytes, c.Node.Storage.LogMemtableBytes = 1<<20, 1<<20
		c.Node.Storage.CacheBytes = 1 << 20
		// An idle push connection and a call that waits for its next attempt hold memory.
		c.Push.IdleTimeout, c.Node.Tasks.Backoff = time.Second, min(c.Node.Tasks.Backoff, 5*time.Second)
	}}
	access := readAccessMatrix(t)
	forEachRoute(t, routes, opts, func(rt *routeTest) {
		rt.prepare()
		caller, row := "super", access[routeName(rt.entry)]
		for i, c := range slices.Backward(callerKinds) {
			if row != nil && row[i] == succeeded && c.name != "func" && caller != "ann" {
				caller = c.name
			}
		}
		var all []*http.Request
		for range requests {
			all = append(all, rt.httpRequest(caller, rt.request))
		}
		rt.enlargeEntities()
		var statuses []int
		growth := heapGrowth(func() { statuses = rt.sendConcurrently(all) })
		rt.t.Logf("as %s: %d MiB, statuses %v", caller, growth>>20, statuses)
		if growth > maxHeap {
			rt.t.Errorf("the live heap grew by %d MiB, want at most %d", growth>>20, maxHeap>>20)
		}
		if slices.Contains(statuses, http.StatusInternalServerError) || slices.Contains(row, succeeded) && statuses[0] >= 400 {
			rt.t.Errorf("got the statuses %v, want a success and no internal error", statuses)
		}
		waittest.Until(rt.t, "all memory is returned", func() bool { return rt.Resources.Memory.Used() == 0 })
	})
}

// manyCollections returns a body that creates 1,000 collections with long names.
func manyCollections() string {
	var names []string
	for i := range 1000 {
		names = append(names, fmt.Sprintf(`"c%0243ds":{}`, i))
	}
	return `{"metadata":{"collections":{` + strings.Join(names, ",") + `}}}`
}

// paddedCounters returns a path whose response has about 6 MiB.
func paddedCounters() string {
	parts := []string{"/counters?pad=true&resolution=minute&start_time=1600000000000"}
	for i := range 150 {
		parts = append(parts, fmt.Sprint("counter=application.entities:::", i))
	}
	return strings.Join(parts, "&")
}

// This test measures the whole process, so it must not run in parallel with other tests.
func TestListsStopGrowingWithoutMemory(t *testing.T) {
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.MemoryBytes = 2 << 20 }})
	r := (&apitest.Rest{T: t, Server: s}).As(s.Admin)
	r.OK("POST", "/notes", `{"n":1}`)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r.Fails("GET", paddedCounters(), "", http.StatusBadRequest, "query_too_costly")
	runtime.ReadMemStats(&after)
	if n := (after.TotalAlloc - before.TotalAlloc) >> 20; n > 16 {
		t.Errorf("the rejected request allocated %d MiB, want at most 16", n)
	}

	// The collections are created, but cannot be listed.
	r.Fails("PUT", "", manyCollections(), http.StatusServiceUnavailable, "timeout")
}

// enlargeEntities adds a large property to the user, the groups and the item that the fixture has
// created so far.
func (rt *routeTest) enlargeEntities() {
	for name, collection := range map[string]string{
		"who": "users", "member": "users", "items": "items", "groups": "groups", "team": "groups", route.InApp + "/_teams/{team}": "groups",
	} {
		if id := rt.app[name]; id != "" && rt.app["large "+name] == "" {
			rt.app["large "+name] = id
			rt.do("PUT", route.InApp+"/"+collection+"/_settings", `{"entityBytes":5000000}`)
			a := rt.send("super", exampleRequest{method: "PUT", path: rt.expand(route.InApp) + "/" + collection + "/" + id, body: resttest.LargeBody(command.MaxEntity - 4096)})
			if a.Status != http.StatusOK {
				rt.t.Fatalf("failed to enlarge %s: %d %.200s", name, a.Status, a.Body)
			}
		}
	}
}

// sendConcurrently discards the responses, and returns their distinct statuses in ascending order.
func (rt *routeTest) sendConcurrently(all []*http.Request) []int {
	statuses := make([]int, len(all))
	var wg sync.WaitGroup
	for i, req := range all {
		wg.Go(func() {
			resp, err := rt.RoundTrip(req)
			if err == nil {
				defer resp.Body.Close()
				statuses[i] = resp.StatusCode
				_, err = io.Copy(io.Discard, resp.Body)
			}
			if err != nil {
				rt.t.Error(err)
			}
		})
	}
	wg.Wait()
	slices.Sort(statuses)
	return slices.Compact(statuses)
}

// stopTheWorld is the GODEBUG setting that pauses all goroutines during a garbage collection. A
// concurrent collection counts everything that is allocated while it runs as live, which can be
// hundreds of megabytes on a busy machine. The runtime reads the setting only when it starts.
const stopTheWorld = "gcstoptheworld=1"

// rerunWithStopTheWorld runs a test, or its selected subtests, in a process with [stopTheWorld].
func rerunWithStopTheWorld(t *testing.T) {
	pattern := flag.Lookup("test.run").Value.String()
	if !strings.HasPrefix(pattern, t.Name()+"/") {
		pattern = "^" + t.Name() + "$"
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run="+pattern,
		"-test.timeout="+flag.Lookup("test.timeout").Value.String(), fmt.Sprint("-test.v=", testing.Verbose()))
	cmd.Env = append(os.Environ(), "GODEBUG="+stopTheWorld)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}

// heapGrowth returns the peak growth of the live heap while f runs. It requires [stopTheWorld].
func heapGrowth(f func()) (peak int) {
	live := func() int {
		runtime.GC()
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return int(sample[0].Value.Uint64())
	}
	before, done := live(), make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	for {
		select {
		case <-done:
			return peak
		case <-time.After(20 * time.Millisecond):
		}
		peak = max(peak, live()-before)
	}
}

func TestRequestsWaitForMemory(t *testing.T) {
	t.Parallel()
	const size, pool = 100 << 10, 64 << 20
	g := newGreedyClient(t, func(c *server.Config) { c.MemoryBytes = pool })
	r := (&apitest.Rest{T: t, Server: g.s}).As(g.s.Admin)
	r.OK("POST", "/users", `{"username":"ana"}`)
	for _, name := range []string{"a", "b", "c"} {
		r.OK("PUT", "/notes/"+name, resttest.LargeBody(size))
	}
	for _, tc := range []struct {
		method, path, body string
		entities           int
	}{
		{"GET", "/notes/a", "", 1},
		{"GET", "/notes?ql=direct+a,b,c", "", 3},
		{"PUT", "/notes/a", `{"n":1}`, 1},
		{"PUT", "/notes?ql=select+*", `{"n":2}`, 3},
		{"DELETE", "/notes?ql=n%3D2", "", 3},
	} {
		const denials = `pool_denials_total{pool="memory_bytes"}`
		other, before := g.s.Resources.NewBudget(fairshare.Client{}), g.metric(denials)
		other.Overdraw(pool)
		r.OK("GET", "/users/ana", "") // A small request needs no charge.
		var wg sync.WaitGroup
		wg.Go(func() {
			a, err := r.Do(tc.method, r.App+tc.path, r.Token, tc.body)
			if err != nil || len(a.Entities()) != tc.entities || len(a.Body) < tc.entities*size {
				t.Errorf("%s %s: %v, %d %.300s", tc.method, tc.path, err, a.Status, a.Body)
			}
		})
		waittest.Until(t, "the request lacks memory", func() bool { return g.metric(denials) > before })
		other.Close()
		wg.Wait()
	}
	waittest.Until(t, "all memory is returned", func() bool { return g.memory() == 0 })
}

func TestWriteByQueryLimitsItsGrowth(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/notes", "["+fill(12*8, `{"k":1}`)+"]")
	pages, seen := followCursors(r, "PUT", "/notes?ql=k%3D1", `{"n":1}`+strings.Repeat(" ", 2<<20), nil)
	wantEachOnce(t, "PUT", pages, seen, 12)
}
