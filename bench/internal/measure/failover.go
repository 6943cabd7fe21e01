package measure

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/plan"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// failover implements the failover command. It injects faults at fixed times under a steady load
// and measures how long clients go without a successful request.
type failover struct {
	runner
	faults        []string
	faultDuration time.Duration

	injections []plan.Injection
}

func (f *failover) Flags(s *pflag.FlagSet) {
	f.measureFlags(s, 40*time.Second, 2*time.Second, 16)
	s.StringSliceVar(&f.faults, "faults", []string{"kill-leader@10s"}, "faults to inject and their offsets into the measurement, such as kill-leader@10s,rolling-restart@40s")
	s.DurationVar(&f.faultDuration, "lasting", 10*time.Second, "duration of each fault; a killed node is restarted afterward")
	s.StringSliceVar(&f.workloads, "workloads", []string{"get-id", "list", "update", "create"}, "workloads to run concurrently, each over its own connections")
	s.Float64Var(&f.rate, "rate", 100, "operations per second for each workload")
	s.IntVar(&f.entities, "entities", 20000, "number of entities in the collection that is read and updated")
	s.IntVar(&f.pageSize, "page", 100, "page size of the list workload")
}

func (f *failover) Prepare(context.Context) (err error) {
	switch {
	case f.rate <= 0:
		return fmt.Errorf("--rate must be positive (got %v)", f.rate)
	case f.duration <= 0:
		return fmt.Errorf("--duration must be positive (got %s)", f.duration)
	case len(f.connections) != 1:
		return fmt.Errorf("--connections must be a single number (got %v)", f.connections)
	}
	f.injections, err = plan.Schedule(f.faults, f.faultDuration, plan.Config{Nodes: f.Nodes, Duration: f.duration, Network: f.Netns, Wipe: true, Disks: f.Disks, Clock: f.Clock})
	return errors.Join(err, f.selectWorkloads())
}

func (f *failover) Run(ctx context.Context) error {
	r := &report.Failover{Head: f.head("nodes", strconv.Itoa(f.Nodes), "entities", strconv.Itoa(f.entities))}
	var err error
	if f.set, err = f.fill(ctx, f.TestCluster); err != nil {
		return err
	}
	partition, err := f.FindPartition(f.Apps[0])
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var startTime time.Time
	var warm, loads sync.WaitGroup
	warm.Add(len(f.kinds))
	start := sync.OnceFunc(func() { startTime = time.Now() })
	rows := make([]report.Row, len(f.kinds))
	times := make([]successLog, len(f.kinds))
	for i, kind := range f.kinds {
		p := f.plan(f.connections[0])
		p.Rate = f.rate
		warmed := sync.OnceFunc(warm.Done)
		loads.Go(func() {
			defer warmed() // Signal the end of the warm-up even on failure, because the other workloads are waiting for it.
			result, err := load.Run(ctx, p, func(connection int) (load.Worker, error) {
				return f.worker(kind, connection, &times[i]), nil
			}, func() {
				warmed()
				warm.Wait() // Start measuring all workloads at the same time.
				start()
			})
			if err != nil {
				stop(fmt.Errorf("run workload %s: %w", kind, err))
				return
			}
			rows[i] = report.NewRow(string(kind), p, result)
		})
	}
	warm.Wait()
	start()
	for _, injection := range f.injections {
		fault, err := f.inject(ctx, injection, partition, startTime)
		if err != nil {
			stop(fmt.Errorf("inject fault %s: %w", injection, err))
			break
		}
		r.Faults = append(r.Faults, fault)
	}
	loads.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	r.Rows = rows
	for i := range r.Faults {
		to := f.duration
		if i+1 < len(r.Faults) {
			to = seconds(r.Faults[i+1].At)
		}
		for k := range f.kinds {
			r.Faults[i].Gaps = append(r.Faults[i].Gaps, times[k].gap(startTime, seconds(r.Faults[i].At), to).Seconds())
		}
	}
	return f.writeReport(r)
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// inject waits until a fault is due and injects it. Leader faults target the leader of the
// application's partition.
func (f *failover) inject(ctx context.Context, s plan.Injection, partition int, startTime time.Time) (report.Fault, error) {
	if err := client.Sleep(ctx, s.At-time.Since(startTime)); err != nil {
		return report.Fault{}, err
	}
	v := s.ChooseTargets(f.Cluster.Replicas(), partition)
	fault := report.Fault{Name: s.Describe(v), At: time.Since(startTime).Seconds()}
	err := s.Run(ctx, f.Cluster, v)
	fault.Healed = time.Since(startTime).Seconds()
	return fault, errors.Join(err, f.ExitError())
}

// worker returns a client that switches to the next node after a failure, like a client that is
// configured with all nodes or connects through a proxy.
func (f *failover) worker(kind workload.Kind, connection int, times *successLog) load.Worker {
	r := &failoverWorker{current: connection % f.Nodes, times: times}
	for _, addr := range f.Cluster.Addrs() {
		r.nodes = append(r.nodes, f.set.Worker(addr, kind, connection))
	}
	return r
}

// failoverWorker sends requests to one node and switches to the next after a transport error or a
// 5xx response.
type failoverWorker struct {
	nodes   []load.Worker
	current int
	times   *successLog
}

// Do implements load.Worker.
func (r *failoverWorker) Do() load.Outcome {
	o := r.nodes[r.current].Do()
	switch {
	case o.Class() == "":
		r.times.add(time.Now())
	case o.Status == 0, o.Status >= 500:
		r.current = (r.current + 1) % len(r.nodes)
	}
	return o
}

// Close implements load.Worker.
func (r *failoverWorker) Close() error {
	var err error
	for _, w := range r.nodes {
		err = errors.Join(err, w.Close())
	}
	return err
}

// successLog records the times of successful operations in ascending order.
type successLog struct {
	mu  sync.Mutex
	all []time.Time
}

func (s *successLog) add(at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.all); n > 0 && at.Before(s.all[n-1]) {
		at = s.all[n-1]
	}
	s.all = append(s.all, at)
}

// gap returns the longest period without a successful operation in the interval [from, to], which
// is relative to startTime.
func (s *successLog) gap(startTime time.Time, from, to time.Duration) time.Duration {
	last, longest := from, time.Duration(0)
	for _, at := range s.all {
		if after := at.Sub(startTime); after > last {
			longest = max(longest, min(after, to)-last)
			last = after
		}
		if last >= to {
			return longest
		}
	}
	return max(longest, to-last)
}
