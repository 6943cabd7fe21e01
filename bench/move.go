package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

const (
	neighborRate = 100 // writes per second of an application that is not moved
	floodBatch   = 100 // entities per request of a flood
	moveTimeout  = time.Hour
)

// moveBench implements the move command.
type moveBench struct {
	driver
	entities, smallEntities int
	flood                   bool
}

// traffic is the load on one application.
type traffic struct {
	name        string
	app         client.Target
	connections int
	rate        float64 // 0 for a closed loop
	next        func(connection, sent int) request
}

// trafficResult is the measurement of one [traffic].
type trafficResult struct {
	report.Row
	gap time.Duration // longest period without a successful request
}

func (m *moveBench) flags(f *pflag.FlagSet) {
	m.measureFlags(f, 10*time.Second, time.Second, 60)
	f.IntVar(&m.nodes, "nodes", m.nodes, "number of nodes")
	f.IntVar(&m.entities, "entities", 1_000_000, "number of entities in the large application")
	f.IntVar(&m.smallEntities, "small-entities", 10_000, "number of entities in the small application")
	f.BoolVar(&m.flood, "flood", false, "instead move an application to a new partition while it is flooded with batches")
}

func (m *moveBench) prepare(context.Context) error {
	return m.validate(between("nodes", m.nodes, 3, cluster.MaxNodes), atLeast("entities", m.entities, 1), atLeast("small-entities", m.smallEntities, 1),
		checkFlag("connections", m.connections, len(m.connections) == 1, "one number"))
}

func (m *moveBench) run(ctx context.Context) error {
	m.table.Head = m.head("nodes", m.nodes)
	routes, err := m.routes(ctx)
	if err != nil {
		return err
	}
	// Each application starts in its own partition. Make the third one a neighbor of the first.
	if _, err := m.move(ctx, m.apps[2], routes[qualifiedName(m.apps[0])]); err != nil {
		return err
	}
	if m.flood {
		err = m.measureFlood(ctx)
	} else {
		err = m.measureSizes(ctx, routes[qualifiedName(m.apps[3])])
	}
	return errors.Join(err, m.writeReport(&m.table))
}

// measureSizes moves the small and the large application to a partition, and then kills its leader.
func (m *moveBench) measureSizes(ctx context.Context, to int) error {
	_, small, err := m.measureMove(ctx, 1, m.smallEntities, to)
	if err != nil {
		return err
	}
	writes, large, err := m.measureMove(ctx, 0, m.entities, to, m.neighbor("source neighbor", 2), m.neighbor("target neighbor", 3))
	if err != nil {
		return err
	}
	killed, err := m.measureDuring(ctx, "leader killed", func(ctx context.Context) error {
		leader, known := cluster.FindLeader(m.cluster.Replicas(), to)
		if !known {
			return fmt.Errorf("partition %d has no leader", to)
		}
		return errors.Join(m.cluster.Kill(leader), m.wait(ctx))
	}, writes)
	if err == nil {
		m.note("longest wait", "%.2f × the gap of %d ms after a leader's death (goal: at most 1), %.2f × that with %d entities (goal: at most 2)",
			large.Latency.Max/float64(killed[0].gap.Microseconds()), killed[0].gap.Milliseconds(), large.Latency.Max/small.Latency.Max, m.smallEntities)
	}
	return err
}

// measureMove loads an application, and moves it at half of its highest write rate. It returns that
// traffic and its result.
func (m *moveBench) measureMove(ctx context.Context, app, entities, to int, neighbors ...traffic) (writes traffic, result trafficResult, err error) {
	start := time.Now()
	if err := m.items().Fill(ctx, m.application(app), entities, nil); err != nil {
		return writes, result, err
	}
	loaded := time.Since(start)
	writes = traffic{fmt.Sprintf("%d entities", entities), m.apps[app], m.connections[0], 0, m.updates(app, entities)}
	highest, err := m.measureDuring(ctx, "highest rate", m.wait, append([]traffic{writes}, neighbors...)...)
	if err != nil {
		return writes, result, err
	}
	// Without more connections, requests would queue in the client as soon as the latency doubles.
	writes.rate, writes.connections = max(1, highest[0].Throughput/2), 4*writes.connections
	all := append([]traffic{writes}, neighbors...)
	before, err := m.measureDuring(ctx, "before", m.wait, all...)
	if err != nil {
		return writes, result, err
	}
	during, took, err := m.measureMoving(ctx, to, all...)
	if err != nil {
		return writes, result, err
	}
	m.note(writes.name+", duration", "%.2f × the bulk load of %.1f s (goal: at most 2)", took.Seconds()/loaded.Seconds(), loaded.Seconds())
	for i, n := range neighbors {
		m.note(n.name, "p99 %.2f × that before the move (goal: at most 3)", during[i+1].Latency.P99/before[i+1].Latency.P99)
	}
	return writes, during[0], nil
}

// measureFlood compares a flooded application's neighbor with an application in another partition.
func (m *moveBench) measureFlood(ctx context.Context) error {
	flood := traffic{"flood", m.apps[0], m.connections[0], 0, func(int, int) request {
		first := rand.Uint64N(math.MaxInt64)
		return request{http.MethodPost, m.apps[0].Path("items"), string(m.items().AppendBatch(nil, first, first+floodBatch))}
	}}
	all := []traffic{flood, m.neighbor("neighbor", 2), m.neighbor("other partition", 3)}
	before, err := m.measureDuring(ctx, "before", m.wait, all...)
	if err != nil {
		return err
	}
	_, _, moveErr := m.measureMoving(ctx, "new", all...)
	after, err := m.measureDuring(ctx, "after", m.wait, all...)
	if err == nil {
		m.note("neighbor", "p99 %.2f × that in another partition before the move, %.2f × after it (goal: at most 1.2)",
			before[1].Latency.P99/before[2].Latency.P99, after[1].Latency.P99/after[2].Latency.P99)
	}
	return errors.Join(moveErr, err)
}

func (m *moveBench) items() workload.Entities {
	return workload.Entities{Collection: "items", Append: func(dst []byte, n uint64) []byte {
		return fmt.Appendf(dst, `{"name":%q,"price":%d,"stock":%d}`, data.Name("item", m.seed, n), n*7919%100_000, n%100)
	}}
}

// updates returns requests that update or create random entities.
func (m *moveBench) updates(app, entities int) func(int, int) request {
	return func(_, sent int) request {
		return request{http.MethodPut, m.apps[app].Path("items", data.Name("item", m.seed, rand.Uint64N(uint64(entities)))), fmt.Sprintf(`{"stock":%d}`, sent)}
	}
}

func (m *moveBench) neighbor(name string, app int) traffic {
	return traffic{name, m.apps[app], 10 * m.nodes, neighborRate, m.updates(app, 100)}
}

func (m *moveBench) wait(ctx context.Context) error { return client.Sleep(ctx, m.duration) }

// move moves an application and waits for the switch.
func (m *moveBench) move(ctx context.Context, app client.Target, to any) (move, error) {
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	id, err := m.startMove(app, to)
	for err == nil {
		var moves []move
		switch moves, err = m.listMoves(ctx, id-1); {
		case len(moves) == 0 || moves[0].State == "copying":
			err = errors.Join(err, client.Sleep(ctx, 100*time.Millisecond))
		case moves[0].hasSwitched():
			return moves[0], nil
		default:
			err = errors.New(moves[0].Error)
		}
	}
	return move{}, fmt.Errorf("move application %s: %w", app.App, err)
}

// measureMoving measures the traffic while its first application moves, and returns the time until
// the switch. It returns an error if a request of fixed-rate traffic fails.
func (m *moveBench) measureMoving(ctx context.Context, to any, all ...traffic) (results []trafficResult, took time.Duration, err error) {
	var moved move
	results, err = m.measureDuring(ctx, "moving", func(ctx context.Context) (err error) {
		start := time.Now()
		moved, err = m.move(ctx, all[0].app, to)
		took = time.Since(start)
		return errors.Join(err, client.Sleep(ctx, 2*time.Second)) // Include the activation.
	}, all...)
	m.note(all[0].name, "copied %.1f MB in %.1f s; longest wait %.0f ms, longest gap %d ms",
		float64(moved.Bytes)/1e6, took.Seconds(), results[0].Latency.Max/1000, results[0].gap.Milliseconds())
	for _, r := range results {
		if r.Rate > 0 && r.Succeeded < r.Attempts {
			err = errors.Join(err, fmt.Errorf("%s: requests failed: %v", r.Workload, r.Errors))
		}
	}
	return results, took, err
}

// measureDuring sends all traffic through all nodes while it calls do, and adds rows to the table.
func (m *moveBench) measureDuring(ctx context.Context, phase string, do func(context.Context) error, all ...traffic) ([]trafficResult, error) {
	loading, stop := context.WithCancel(ctx)
	defer stop()
	results, times, errs := make([]trafficResult, len(all)), make([]successLog, len(all)), make([]error, len(all))
	var warm, loads sync.WaitGroup
	warm.Add(len(all))
	for i, t := range all {
		plan := load.Plan{Connections: t.connections, Rate: t.rate, WarmUp: m.warmUp, Operations: math.MaxUint64}
		if t.rate > 0 {
			plan.Operations = uint64(t.rate * moveTimeout.Seconds())
		}
		loads.Go(func() {
			result, err := load.Run(loading, plan, func(connection int) (load.Worker, error) {
				w := &failoverWorker{current: connection % m.nodes, times: &times[i]}
				for _, addr := range m.cluster.Addrs() {
					w.nodes = append(w.nodes, sending(t.app.At(addr), t.next)(connection))
				}
				return w, nil
			}, warm.Done)
			if result == nil { // The load has not started.
				errs[i] = err
				warm.Done()
				return
			}
			results[i].Row = report.NewRow(t.name+", "+phase, plan, result)
		})
	}
	warm.Wait()
	start := time.Now()
	err := do(ctx)
	elapsed := time.Since(start)
	stop()
	loads.Wait()
	for i := range results {
		results[i].gap = times[i].gap(start, 0, elapsed)
		m.table.Rows = append(m.table.Rows, results[i].Row)
		printProgress(results[i].Row, "")
	}
	return results, errors.Join(append(errs, err)...)
}
