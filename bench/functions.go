package main

import (
	"bytes"
	"context"
	_ "embed" // for benchmarkModule
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

//go:embed functions.js
var benchmarkModule string

// drainTimeout limits the wait for the triggers that a measurement has queued.
const drainTimeout = 10 * time.Minute

// functionWorkload is a workload of "run --functions". In its path and body, %[1]d is the number of
// the connection and %[2]d is a value that no other request uses.
type functionWorkload struct {
	name               string
	baseline           string // name of an earlier workload with which this one is compared
	method, path, body string
	mustContain        string // substring of a correct response
	oneConnection      bool
}

// functionWorkloads lists the workloads in execution order. Each connection has its own entities,
// so only the increments conflict.
var functionWorkloads = []functionWorkload{
	{name: "plain-get", method: http.MethodGet, path: "/gauges/a%[1]d", mustContain: `"value"`},
	{name: "query", baseline: "plain-get", method: http.MethodPost, path: "/_functions/read", body: `{"name":"a%[1]d"}`, mustContain: `"value"`},
	{
		name: "batch", method: http.MethodPost, path: "/_batch", mustContain: `"uuid"`,
		body: `{"operations":[{"method":"GET","path":"/gauges/a%[1]d"},{"method":"PUT","path":"/gauges/b%[1]d","body":{"value":%[2]d}},{"method":"PUT","path":"/gauges/c%[1]d","body":{"value":%[2]d}}]}`,
	},
	{name: "mutation", baseline: "batch", method: http.MethodPost, path: "/_functions/readAndWrite", body: `{"names":["a%[1]d","b%[1]d","c%[1]d"],"value":%[2]d}`, mustContain: `"uuid"`},
	{name: "serial-put", oneConnection: true, method: http.MethodPut, path: "/gauges/a0", body: `{"value":%[2]d}`, mustContain: `"value"`},
	{name: "increment", baseline: "serial-put", method: http.MethodPost, path: "/_functions/increment", body: `{"name":"a0"}`, mustContain: `"value"`},
	{name: "plain-put", method: http.MethodPut, path: "/gauges/a%[1]d", body: `{"value":%[2]d}`, mustContain: `"value"`},
	{name: "hooked-put", baseline: "plain-put", method: http.MethodPut, path: "/hookedgauges/a%[1]d", body: `{"value":%[2]d}`, mustContain: `"checked"`},
	{name: "triggered-put", baseline: "plain-put", method: http.MethodPut, path: "/triggeredgauges/a%[1]d", body: `{"value":%[2]d}`, mustContain: `"value"`},
}

// expand fills in the placeholders of a path or a body.
func expand(template string, connection int, value int64) []byte {
	if !strings.Contains(template, "%") {
		return []byte(template)
	}
	return fmt.Appendf(nil, template, connection, value)
}

// functions returns the management interface for the functions of an application.
func (b *testCluster) functions(app client.Target) client.Functions {
	return client.Functions{App: app, Authorization: client.Basic(b.superuser, b.password)}
}

// measureFunctions deploys benchmarkModule and measures every function workload at each connection
// count.
func (r *runner) measureFunctions(ctx context.Context) error {
	app := r.application(0)
	if err := r.functions(app.Target).Deploy(ctx, benchmarkModule, r.ready); err != nil {
		return fmt.Errorf("deploy functions: %w", err)
	}
	if err := app.Each(ctx, 3*slices.Max(r.connections), func(ctx context.Context, c *client.Caller, i int) error {
		return c.Call(ctx, http.MethodPut, app.Path("gauges", fmt.Sprintf("%c%d", 'a'+i%3, i/3)), map[string]int{"value": 0}, "", nil)
	}); err != nil {
		return err
	}
	var values atomic.Int64
	for _, n := range r.connections {
		baselines := map[string]report.Limit{}
		for _, w := range functionWorkloads {
			plan := r.plan(n)
			if w.oneConnection {
				plan.Connections = 1
			}
			worker := func(i int) load.Worker { return w.worker(app.Target, i, &values) }
			row, err := r.record(ctx, measurement{name: w.name, plan: plan, worker: worker, baseline: baselines[w.baseline]})
			if err != nil {
				return err
			}
			// Record n even for oneConnection, because only equal connection counts are compared.
			baselines[w.name] = report.Limit{Name: w.name, Connections: n, Throughput: row.Throughput}
		}
		start := time.Now()
		if err := r.functions(app.Target).WaitForQueue(ctx, drainTimeout); err != nil {
			return err
		}
		r.note(fmt.Sprintf("trigger backlog at %d connections", n), "drained in %s", time.Since(start).Round(time.Millisecond))
	}
	return nil
}

func (w functionWorkload) worker(app client.Target, connection int, values *atomic.Int64) load.Worker {
	path := app.Path() + string(expand(w.path, connection, 0))
	return workload.NewWorker(app.Addr, func() []byte {
		if w.body == "" {
			return app.Request(w.method, path, nil)
		}
		return app.Request(w.method, path, expand(w.body, connection, values.Add(1)))
	}, func(resp []byte) error {
		if !bytes.Contains(resp, []byte(w.mustContain)) {
			return fmt.Errorf("response does not contain %s: %.200s", w.mustContain, resp)
		}
		return nil
	})
}
