package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// liveBench implements the live command. It measures the cost of writes while clients subscribe to
// live queries, and the latency with which subscribers receive changes.
type liveBench struct {
	driver
	streams    []int
	conditions int
	rate       float64
	slow       int

	target client.Application
	report *report.Report
	last   atomic.Int64 // number of the most recently created entity
	// baseCPU is the server's CPU time per write, measured at a fixed write rate with the fewest
	// open streams. It is the baseline for measurements with more streams.
	baseCPU time.Duration
}

func (l *liveBench) flags(f *pflag.FlagSet) {
	l.measureFlags(f, 10*time.Second, 2*time.Second, 16)
	f.IntVar(&l.nodes, "nodes", l.nodes, "number of nodes; streams are distributed across them, and writes go to the first")
	f.IntSliceVar(&l.streams, "streams", []int{0, 1000}, "numbers of open streams to measure")
	f.IntVar(&l.conditions, "conditions", 10, "number of distinct query conditions among the streams; each write matches one")
	f.Float64Var(&l.rate, "rate", 100, "writes per second during the latency measurement")
	f.IntVar(&l.slow, "slow", 0, "percentage of streams that read only 1 KiB/s during the latency measurement")
}

func (l *liveBench) prepare(context.Context) error {
	slices.Sort(l.streams)
	switch {
	case l.conditions < 1:
		return fmt.Errorf("--conditions must be at least 1 (got %d)", l.conditions)
	case l.rate <= 0:
		return fmt.Errorf("--rate must be positive (got %v)", l.rate)
	case len(l.streams) == 0:
		return errors.New("--streams must not be empty")
	case slices.Min(l.streams) < 0:
		return fmt.Errorf("--streams must not contain negative counts (got %v)", l.streams)
	case l.slow < 0 || l.slow > 100:
		return fmt.Errorf("--slow must be between 0 and 100 (got %d)", l.slow)
	}
	return l.validate()
}

func (l *liveBench) run(ctx context.Context) error {
	l.target = l.application(0)
	// Use the sandbox application, which needs no token. With a shared token, the server would
	// count all streams as belonging to one client.
	l.target.App, l.target.Token = "sandbox", ""
	l.report = &report.Report{Head: l.head("conditions", strconv.Itoa(l.conditions))}
	for _, n := range l.streams {
		if err := l.measureStreams(ctx, n); err != nil {
			return fmt.Errorf("run benchmark with %d streams: %w", n, err)
		}
	}
	return l.writeReport(l.report)
}

// measureStreams measures writes with the given number of open streams, first at a fixed rate and
// then at maximum throughput.
func (l *liveBench) measureStreams(ctx context.Context, streams int) error {
	collection := fmt.Sprintf("told%d", streams)
	if err := l.target.Caller(0).Call(ctx, http.MethodPost, l.target.Path(collection), []byte(`{"kind":-1,"number":0}`), "", nil); err != nil {
		return err
	}
	a := newSubscriberGroup()
	defer a.close()
	before := l.firstNodeUsage()
	for i := range streams {
		node := i % len(l.target.Nodes)
		path := l.target.Path(collection, "_changes") + "?ql=" + url.QueryEscape(fmt.Sprint("kind = ", i%l.conditions))
		if err := a.open(l.target.At(l.target.Nodes[node]), node, path, i/l.conditions%100 < l.slow); err != nil {
			return fmt.Errorf("open stream %d: %w", i+1, err)
		}
	}
	if after := l.firstNodeUsage(); streams > 0 && len(before) > 0 && len(after) > 0 {
		bytes := after[0].ResidentBytes - before[0].ResidentBytes
		l.note(streams, "idle streams", "%.1f MiB of resident memory on the first node, %.1f KiB per stream", float64(bytes)/(1<<20), float64(bytes)/1024/float64(streams/l.nodes))
	}
	if err := l.measureLatency(ctx, collection, a); err != nil {
		return err
	}
	for _, connections := range l.connections {
		for _, matching := range []bool{true, false} {
			name := fmt.Sprintf("write, %d streams", streams)
			if !matching {
				name += ", none matching"
			}
			if !matching && streams == 0 {
				continue
			}
			row, _, err := l.measureWrites(ctx, name, collection, l.plan(connections), a, matching)
			if err != nil {
				return err
			}
			first := fmt.Sprintf("write, %d streams", l.streams[0])
			if other, found := l.report.FindClosedLoop(first, connections); found {
				row.CompareWithLimit(report.Limit{Name: first, Connections: connections, Throughput: other.Throughput})
			}
			l.report.Rows = append(l.report.Rows, row)
		}
		if err := l.measureUpdates(ctx, collection, connections, streams); err != nil {
			return err
		}
	}
	return l.measureShutdown(ctx, streams)
}

// measureUpdates measures updates that match no live query. Such updates still have a cost, because
// the change journal stores the previous version of each entity while any stream is open.
func (l *liveBench) measureUpdates(ctx context.Context, collection string, connections, streams int) error {
	name := fmt.Sprintf("update, %d streams, none matching", streams)
	row, _, err := measure(ctx, name, l.plan(connections), l.firstNodeUsage, func(connection int) (load.Worker, error) {
		n := 0
		return workload.NewWorker(l.target.Addr, func() []byte {
			n++
			return l.target.Request(http.MethodPut, l.target.Path(collection, fmt.Sprintf("e%d-%d", connection, n%10)), fmt.Appendf(nil, `{"turn":%d}`, n))
		}, func([]byte) error { return nil }), nil
	})
	l.report.Rows = append(l.report.Rows, row)
	return err
}

// note adds a line of text to the settings section at the top of the report.
func (l *liveBench) note(streams int, about, format string, args ...any) {
	l.report.Settings[fmt.Sprintf("%d %s", streams, about)] = fmt.Sprintf(format, args...)
}

// measureLatency writes at a fixed rate and measures the delay until subscribers receive each
// change.
func (l *liveBench) measureLatency(ctx context.Context, collection string, a *subscriberGroup) error {
	streams, from := len(a.streams), l.last.Load()
	plan := l.plan(4)
	plan.Rate = l.rate
	a.recording.Store(true)
	row, s, err := l.measureWrites(ctx, fmt.Sprintf("write at fixed rate, %d streams", streams), collection, plan, a, true)
	a.recording.Store(false)
	if err != nil {
		return err
	}
	l.report.Rows = append(l.report.Rows, row)
	used := time.Duration(0)
	if len(s.before) == 1 && len(s.after) == 1 {
		used = s.after[0].CPU - s.before[0].CPU
	}
	if l.baseCPU == 0 {
		l.baseCPU = used / time.Duration(max(1, row.Succeeded))
	}
	delivered := 0
	for node := range l.target.Nodes {
		took := a.takeLatencies(node)
		if delivered += len(took); len(took) == 0 {
			continue
		}
		at := func(q float64) time.Duration { return took[int(q*float64(len(took)-1))].Round(10 * time.Microsecond) }
		l.note(streams, fmt.Sprintf("streams, node %d, delivery latency", node), "p50 %s, p99 %s after the write response", at(0.5), at(0.99))
	}
	if delivered > 0 && streams > l.streams[0] && l.nodes == 1 {
		// The number of delivered changes includes the warm-up period, but the measured CPU time
		// does not. Scale up the CPU time so that both cover the same period.
		seconds := (plan.WarmUp + plan.Duration).Seconds() / plan.Duration.Seconds()
		l.note(streams, "streams", "%.1f µs of server CPU time per delivered change", float64((used-l.baseCPU*time.Duration(row.Succeeded)).Microseconds())/float64(delivered)*seconds)
	}
	if l.slow == 0 || streams == 0 {
		return nil
	}
	written := l.last.Load()
	slow, late := a.catchUp(time.Minute, func(stream int) (n int) {
		for i := from + 1; i <= written; i++ {
			if i%int64(l.conditions) == int64(stream%l.conditions) && a.ackTime(i).Load() != 0 {
				n++
			}
		}
		return n
	})
	l.note(streams, "streams, slow clients", "%d of %d eventually received all changes", slow-late, slow)
	return nil
}

// measureShutdown measures how long a single-node server takes to shut down with the given number
// of open streams, and then restarts it.
func (l *liveBench) measureShutdown(ctx context.Context, streams int) error {
	if l.cluster == nil || l.nodes > 1 {
		return nil
	}
	startTime := time.Now()
	if err := l.cluster.Stop(0); err != nil {
		return err
	}
	l.note(streams, "streams, server shutdown", "took %s", time.Since(startTime).Round(time.Millisecond))
	return l.start(ctx)
}

// measureWrites measures entity creation. The boolean argument selects whether each new entity
// matches exactly one of the live queries (true) or none of them (false).
func (l *liveBench) measureWrites(ctx context.Context, name, collection string, plan load.Plan, a *subscriberGroup, matching bool) (report.Row, usageSpan, error) {
	path, kind := l.target.Path(collection), "kind"
	if !matching {
		kind = "sort"
	}
	row, s, err := measure(ctx, name, plan, func() []server.Usage { return l.firstNodeUsage() }, func(int) (load.Worker, error) {
		var n int64
		return workload.NewWorker(l.target.Addr, func() []byte {
			n = l.last.Add(1)
			return l.target.Request(http.MethodPost, path, fmt.Appendf(nil, `{%q:%d,"number":%d}`, kind, n%int64(l.conditions), n))
		}, func([]byte) error { a.ackTime(n).Store(time.Now().UnixNano()); return nil }), nil
	})
	if err == nil {
		printProgress(row, "")
	}
	return row, s, err
}
