package extensions_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestScaleOutRoutes(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: resttest.SuspendFirstMove})
		request := func(method, path string, body any) apitest.Call {
			return apitest.Call{Method: method, Path: "/system/cluster/" + path, Token: w.Super, Body: body}
		}
		move := func(app string, to any) apitest.Call {
			return request("POST", "moves", apitest.Object{"application": app, "to": to})
		}
		for _, body := range []apitest.Object{{"partitions": 0}, {"partitions": 1}, {"partitions": 1025}, {"partitions": 3, "replicas": 3}} {
			w.Rejected("400 illegal_argument", request("PUT", "settings", body))
		}
		for range 2 {
			w.OK(request("PUT", "settings", apitest.Object{"partitions": 3}))
		}
		w.OK(apitest.Call{Path: "/system/applications?partition=3", Token: w.Super})

		for _, to := range []any{nil, 0, 4, 1.5, "3", node.NewPartition} {
			w.Rejected("400 illegal_argument", move("acme/sandbox", to))
		}
		w.Rejected("400 illegal_argument", move("sandbox", 3))
		w.Rejected("404 entity_not_found", move("acme/unknown", 3))
		w.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/other/apps/shop?confirm_application_identifier=shop", Token: w.Super})
		w.Rejected("409 conflict", move("other/shop", "new"))

		w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/items", Body: apitest.Object{"name": "milk"}})
		if a := w.Request(move("acme/sandbox", 3)); a.Status != 202 || a.Str("data", "state") != "copying" {
			t.Fatalf("got %d %s", a.Status, a.Text)
		}
		if waittest.Pass(time.Second); w.Metric(t, "trellis_move_age_seconds") < 1 {
			t.Error("the metrics omit the move")
		}
		w.Rejected("409 conflict", move("acme/sandbox", "new"))
		w.Rejected("400 illegal_argument", request("DELETE", "moves/one", nil))
		if a := w.OK(request("DELETE", "moves/1", nil)); a.Str("data", "state") != "aborted" {
			t.Errorf("got %s", a.Text)
		}
		if w.Metric(t, "trellis_move_last_abort_timestamp_seconds") != 0 {
			t.Error("a cancellation counts as an abort")
		}
		w.Request(move("acme/sandbox", "new"))
		waittest.Until(t, "the move is done", func() bool { return w.OK(request("GET", "moves", nil)).Str("data", 1, "state") == "done" })
		w.Rejected("409 conflict", request("DELETE", "moves/2", nil))
		w.OK(apitest.Call{Path: "/acme/sandbox/items/milk"})
		if a := w.OK(apitest.Call{Path: "/system/audit", Token: w.Super}); !strings.Contains(a.Text, "application=acme/sandbox move=2 from=1 to=4") {
			t.Errorf("the audit log lacks the move: %s", a.Text)
		}
	})
}

func TestScaleOutRequestsAreIdempotent(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: resttest.SuspendFirstMove})
		keyed := func(key, method, path string, body any) apitest.Call {
			return apitest.Call{Method: method, Path: "/system/cluster/" + path, Token: w.Super, Body: body, Header: map[string]string{"Idempotency-Key": "0123456789abcdef" + key}}
		}
		move := func(state string) {
			t.Helper()
			a := w.Request(keyed("move", "POST", "moves", apitest.Object{"application": "other/shop", "to": "new"}))
			if got := fmt.Sprint(a.Status, a.Get("data", "id"), w.Node.Cluster().Partitions); got != "202 1 4" || a.Str("data", "state") != state {
				t.Fatalf("got status, move and partitions %s, want 202 1 4 in state %s: %s", got, state, a.Text)
			}
		}
		for range 2 {
			if a := w.OK(keyed("add", "PUT", "settings", apitest.Object{"partitions": 3})); a.Get("data", "partitions") == nil {
				t.Errorf("got %s", a.Text)
			}
			move("copying")
		}
		for range 2 {
			w.OK(keyed("cancel", "DELETE", "moves/1", nil))
		}
		move("aborted")
		w.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/other/apps/shop?confirm_application_identifier=shop", Token: w.Super})
		move("aborted")
	})
}

// TestSaturatedPartitionIsReported sends bulk writes whose apply time alone is below the threshold.
// The neighbor sends more requests, but causes less work.
func TestSaturatedPartitionIsReported(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.Node.Partitions = 1
			c.Node.BeforeCommand = func(cmd *command.Command) {
				if op, ok := cmd.Op.(command.CreateEntities); ok && op.Rules.Collection == "loads" {
					time.Sleep(time.Second)
				}
			}
		}})
		for range 11 {
			w.OK(apitest.Call{Method: "POST", Path: "/other/sandbox/loads", Body: slices.Repeat([]apitest.Object{{"a": 1, "b": "two"}}, 300)})
			for range 2 {
				w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/items", Body: apitest.Object{"n": 1}})
				waittest.Pass(time.Second)
			}
		}
		status := apitest.Call{Path: "/system/cluster", Token: w.Super}
		if a := w.OK(status); a.Get("data", "partitions", 1, "saturated") != true || w.Metric(t, "trellis_partition_utilization") < 0.5 ||
			a.Str("data", "partitions", 1, "heaviest", 0, "application") != "other/sandbox" {
			t.Errorf("the status or the metrics omit the load: %s", a.Text)
		}
		waittest.Pass(30 * time.Second)
		if a := w.OK(status); a.Get("data", "partitions", 1, "saturated") != false {
			t.Errorf("the idle partition is saturated: %s", a.Text)
		}
	})
}

// BenchmarkCreateApplication reports the CPU time of the whole process, by the number of existing
// applications. Run it with a small count, such as -benchtime 200x.
func BenchmarkCreateApplication(b *testing.B) {
	for _, existing := range []int{100, 100_000} {
		b.Run(fmt.Sprint(existing), func(b *testing.B) {
			s := apitest.StartWith(b, apitest.Options{Config: func(c *server.Config) { c.Node.Speedup, c.Management.MaxApplications = 1, 10_000 }})
			addApplications(b, s.Node, existing)
			create := func() {
				if a, err := s.Do("POST", "/management/orgs/acme/apps", s.Admin, fmt.Sprintf(`{"name":"a%s"}`, entity.NewID())); err != nil || a.Status != 200 {
					b.Fatal(err, a.Body)
				}
			}
			create()                     // The first request counts all applications.
			time.Sleep(10 * time.Second) // Let the compactions finish.
			var before, after syscall.Rusage
			syscall.Getrusage(syscall.RUSAGE_SELF, &before)
			for b.Loop() {
				create()
			}
			syscall.Getrusage(syscall.RUSAGE_SELF, &after)
			b.ReportMetric(float64(after.Utime.Nano()+after.Stime.Nano()-before.Utime.Nano()-before.Stime.Nano())/float64(b.N), "cpu-ns/op")
		})
	}
}

// addApplications creates applications in 100 new organizations.
func addApplications(b *testing.B, n *node.Node, count int) {
	propose := func(op command.Op) {
		if out, err := n.Propose(b.Context(), entity.Management, command.Command{Op: op}); err != nil || out.Fault != nil {
			b.Error(err, out.Fault)
		}
	}
	var wg sync.WaitGroup
	for i := range 100 {
		wg.Go(func() {
			org := command.NewEntity{ID: entity.NewID(), JSON: fmt.Appendf(nil, `{"name":"org%d","username":"admin%[1]d"}`, i)}
			propose(command.CreateOrganization{Organization: org, Owner: &command.NewEntity{ID: entity.NewID(), JSON: org.JSON}})
			for j := 0; j < count/100 && !b.Failed(); j++ {
				propose(command.CreateApplication{Organization: org.ID, Application: command.NewApplication{ID: entity.NewID(), Name: fmt.Sprint("app", j), Partition: 1}})
			}
		})
	}
	wg.Wait()
}
