package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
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
	return l.validate(atLeast("conditions", l.conditions, 1), checkFlag("rate", l.rate, l.rate > 0, "positive"),
		checkCounts("streams", l.streams), between("slow", l.slow, 0, 100))
}

func (l *liveBench) run(ctx context.Context) error {
	l.target = l.application(0)
	// Use the sandbox application, which needs no token. With a shared token, the server would
	// count all streams as belonging to one client.
	l.target.App, l.target.Token = "sandbox", ""
	l.table.Head = l.head("conditions", l.conditions)
	for _, n := range l.streams {
		if err := l.measureStreams(ctx, n); err != nil {
			return fmt.Errorf("run benchmark with %d streams: %w", n, err)
		}
	}
	return l.writeReport(&l.table)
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
		l.note(fmt.Sprintf("%d idle streams", streams), "%.1f MiB of resident memory on the first node, %.1f KiB per stream", float64(bytes)/(1<<20), float64(bytes)/1024/float64(streams/l.nodes))
	}
	if err := l.measureLatency(ctx, collection, a); err != nil {
		return err
	}
	// Updates that match no live query still have a cost, because the change journal stores the
	// previous version of each entity while any stream is open.
	updates := sending(l.target.Target, func(connection, sent int) request {
		return request{http.MethodPut, l.target.Path(collection, fmt.Sprintf("e%d-%d", connection, sent%10)), fmt.Sprintf(`{"turn":%d}`, sent)}
	})
	first := fmt.Sprintf("write, %d streams", l.streams[0])
	for _, connections := range l.connections {
		for _, w := range []struct {
			name, against string
			worker        func(int) load.Worker
			skip          bool
		}{
			{name: "write, %d streams", against: first, worker: l.creators(collection, "kind", a)},
			{name: "write, %d streams, none matching", against: first, worker: l.creators(collection, "sort", a), skip: streams == 0},
			{name: "update, %d streams, none matching", worker: updates},
		} {
			if w.skip {
				continue
			}
			m := measurement{name: fmt.Sprintf(w.name, streams), plan: l.plan(connections), worker: w.worker, baseline: l.recorded(w.against, connections)}
			if _, err := l.record(ctx, m); err != nil {
				return err
			}
		}
	}
	return l.measureShutdown(ctx, streams)
}

// measureLatency writes at a fixed rate and measures the delay until subscribers receive each
// change.
func (l *liveBench) measureLatency(ctx context.Context, collection string, a *subscriberGroup) error {
	streams, from := len(a.streams), l.last.Load()
	plan := l.plan(4)
	plan.Rate = l.rate
	a.recording.Store(true)
	row, s, err := l.measure(ctx, measurement{name: fmt.Sprintf("write at fixed rate, %d streams", streams), plan: plan, worker: l.creators(collection, "kind", a)})
	a.recording.Store(false)
	if err != nil {
		return err
	}
	l.table.Rows = append(l.table.Rows, row)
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
		l.note(fmt.Sprintf("%d streams, node %d, delivery latency", streams, node), "p50 %s, p99 %s after the write response", at(0.5), at(0.99))
	}
	if delivered > 0 && streams > l.streams[0] && l.nodes == 1 {
		// The number of delivered changes includes the warm-up period, but the measured CPU time
		// does not. Scale up the CPU time so that both cover the same period.
		seconds := (plan.WarmUp + plan.Duration).Seconds() / plan.Duration.Seconds()
		l.note(fmt.Sprintf("%d streams", streams), "%.1f µs of server CPU time per delivered change", float64((used-l.baseCPU*time.Duration(row.Succeeded)).Microseconds())/float64(delivered)*seconds)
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
	l.note(fmt.Sprintf("%d streams, slow clients", streams), "%d of %d eventually received all changes", slow-late, slow)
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
	l.note(fmt.Sprintf("%d streams, server shutdown", streams), "took %s", time.Since(startTime).Round(time.Millisecond))
	return l.start(ctx)
}

// creators returns a constructor for workers that create entities with the given property. An
// entity matches one condition of the live queries if the property is "kind", and otherwise none.
func (l *liveBench) creators(collection, property string, a *subscriberGroup) func(int) load.Worker {
	path := l.target.Path(collection)
	return func(int) load.Worker {
		var n int64
		return workload.NewWorker(l.target.Addr, func() []byte {
			n = l.last.Add(1)
			return l.target.Request(http.MethodPost, path, fmt.Appendf(nil, `{%q:%d,"number":%d}`, property, n%int64(l.conditions), n))
		}, func([]byte) error { a.ackTime(n).Store(time.Now().UnixNano()); return nil })
	}
}
