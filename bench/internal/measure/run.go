package measure

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// runner implements the run command. It measures every workload and the machine baselines at each
// connection count, and optionally repeats the measurements on a multi-node cluster. With
// --against, it compares two builds instead.
type runner struct {
	driver
	workloads        []string
	rate             float64
	openLoopFraction float64
	entities         int
	pageSize         int
	limits           bool
	mixFile          string
	withTLS          bool
	clusterNodes     int
	against          string
	rounds           int

	kinds []workload.Kind
	mixes []workload.Mix
	set   *workload.Set
}

func (r *runner) Flags(f *pflag.FlagSet) {
	r.measureFlags(f, 5*time.Second, 2*time.Second, 1, 16, 64)
	f.StringSliceVar(&r.workloads, "workloads", nil, fmt.Sprintf("workloads to run, from %v and %s (default: all but the last)", workload.Kinds(), workload.GetIDStale))
	f.StringVar(&r.mixFile, "mixes", "", "YAML file with custom workloads, which run after those selected by --workloads, or instead of the default workloads")
	f.BoolVar(&r.withTLS, "tls", false, "also measure each built-in workload over TLS, with HTTP/1.1 and with HTTP/2")
	f.Uint64Var(&r.operations, "operations", 0, "stop each measurement after this many operations; 0 means no limit")
	f.Float64Var(&r.rate, "rate", 0, "operations per second for an open loop; 0 runs a closed loop")
	f.Float64Var(&r.openLoopFraction, "open", 0, "after each closed loop, run an open loop at this fraction of its throughput; 0 disables it")
	f.IntVar(&r.entities, "entities", 20000, "number of entities in the collection that is read and updated")
	f.IntVar(&r.pageSize, "page", 100, "page size of the list workload")
	f.BoolVar(&r.limits, "limits", true, "also measure the machine baselines at each connection count")
	f.IntVar(&r.clusterNodes, "nodes", 1, fmt.Sprintf("also measure a cluster with this many nodes, at most %d; 1 measures only the single node", cluster.MaxNodes))
	f.StringVar(&r.against, "against", "", "compare the server with this binary instead of the machine baselines; each gets a cluster of --nodes")
	f.IntVar(&r.rounds, "rounds", 8, "with --against, the number of times both builds are started and measured; a confidence interval requires at least 6")
}

func (r *runner) Prepare(context.Context) error {
	switch n := r.clusterNodes; {
	case n > 1 && r.URL != "":
		return fmt.Errorf("--nodes must be 1 when --url is set (got %d)", n)
	case r.withTLS && r.URL != "":
		return errors.New("--tls cannot be combined with --url")
	case r.against != "" && (r.URL != "" || r.withTLS || r.mixFile != "" || r.rate > 0 || r.openLoopFraction > 0):
		return errors.New("--against cannot be combined with --url, --tls, --mixes, --rate or --open")
	}
	if r.against != "" {
		r.Nodes = r.clusterNodes
	}
	return errors.Join(between("nodes", r.clusterNodes, 1, cluster.MaxNodes), atLeast("rounds", r.rounds, 1), r.selectWorkloads())
}

// selectWorkloads resolves the requested workloads and validates the measurement flags.
func (r *runner) selectWorkloads() (err error) {
	if r.mixFile != "" {
		if r.mixes, err = workload.ReadMixes(r.mixFile); err != nil {
			return err
		}
	}
	r.kinds = workload.Kinds()
	if len(r.workloads) > 0 || len(r.mixes) > 0 {
		r.kinds = nil
	}
	for _, name := range r.workloads {
		k, err := workload.ParseKind(name)
		if err != nil {
			return err
		}
		r.kinds = append(r.kinds, k)
	}
	return r.validate()
}

func (r *runner) Run(ctx context.Context) (err error) {
	if r.against != "" {
		return r.compareBuilds(ctx)
	}
	r.table.Head = r.head("entities", fmt.Sprintf("%d of %d bytes", r.entities, data.EntityBytes), "page", r.pageSize, "seed", r.Seed)
	startTime := time.Now()
	if r.set, err = r.fill(ctx, r.TestCluster); err != nil {
		return err
	}
	if err := r.recordFootprint("filled", time.Since(startTime)); err != nil {
		return err
	}
	var encrypted *deployment
	if r.withTLS {
		if encrypted, err = r.startWithTLS(ctx); err != nil {
			return fmt.Errorf("start server with TLS: %w", err)
		}
	}
	var multiNode *clusterBench
	if r.clusterNodes > 1 { // Start this cluster last, because startCluster also stops it.
		if multiNode, err = r.startCluster(ctx); err != nil {
			return fmt.Errorf("start %d-node cluster: %w", r.clusterNodes, err)
		}
	}
	for _, n := range r.connections {
		limits, err := r.measureLimits(ctx, n)
		if err != nil {
			return err
		}
		for _, m := range r.measurements(n, limits, encrypted) {
			if err := r.runLoops(ctx, m, r.record); err != nil {
				return err
			}
		}
		if multiNode != nil {
			if err := multiNode.measureAll(ctx, n, limits); err != nil {
				return fmt.Errorf("measure %d-node cluster: %w", r.clusterNodes, err)
			}
		}
	}
	if err := r.restart(ctx); err != nil {
		return err
	}
	return r.writeReport(&r.table)
}

// measurements lists the measurements of single nodes at one connection count. The server with TLS
// may be nil.
func (r *runner) measurements(connections int, limits map[workload.Kind]report.Limit, encrypted *deployment) (list []measurement) {
	plan := r.plan(connections)
	for _, kind := range r.kinds {
		list = append(list, measurement{name: string(kind), plan: plan, worker: workers(r.set, kind, r.Apps[0].Addr), baseline: limits[kind]})
		if encrypted != nil {
			list = append(list, protocolMeasurements(encrypted, kind, plan)...)
		}
	}
	for _, mix := range r.mixes {
		plan.Rate = mix.Rate
		list = append(list, measurement{name: mix.Name, plan: plan, worker: func(i int) load.Worker { return r.set.MixWorker(&mix, i) }})
	}
	return list
}

// workers returns a constructor for the workers of a built-in workload, which distributes them
// across the given addresses.
func workers(set *workload.Set, kind workload.Kind, addrs ...string) func(int) load.Worker {
	return func(i int) load.Worker { return set.Worker(addrs[i%len(addrs)], kind, i) }
}

// deployment is a cluster with the data of the built-in workloads.
type deployment struct {
	*harness.TestCluster
	set *workload.Set
}

// deploy starts another cluster with [harness.TestCluster.StartSibling], and populates it.
func (r *runner) deploy(ctx context.Context, dir string, configure func(*harness.TestCluster)) (*deployment, error) {
	sibling, err := r.StartSibling(ctx, dir, configure)
	if err != nil {
		return nil, err
	}
	set, err := r.fill(ctx, sibling)
	return &deployment{sibling, set}, err
}

// fill populates the benchmark collection on a single node or a cluster.
func (r *runner) fill(ctx context.Context, b *harness.TestCluster) (*workload.Set, error) {
	return workload.Prepare(ctx, b.Application(0), workload.Config{Seed: r.Seed, Entities: r.entities, PageSize: r.pageSize,
		Progress: fillProgress()})
}

// restart restarts the server and records its memory and disk usage before and after. It does
// nothing if the harness did not start the server.
func (r *runner) restart(ctx context.Context) error {
	if r.Cluster == nil {
		return nil
	}
	if err := errors.Join(r.recordFootprint("at the end", time.Since(r.table.Started)), r.Cluster.StopAll()); err != nil {
		return err
	}
	startTime := time.Now()
	if err := r.Start(ctx); err != nil {
		return err
	}
	return r.recordFootprint("restarted", time.Since(startTime))
}

// recordFootprint adds the duration of a phase, and the server's memory and disk usage after it, to
// the report.
func (r *runner) recordFootprint(what string, took time.Duration) error {
	used := r.FirstNodeUsage()
	disk := r.DiskBytes()
	if len(used) == 0 || disk < 0 {
		return nil
	}
	entities, err := countEntities(r.Apps[0])
	if err != nil {
		return err
	}
	r.note(what, "in %s; resident %d MB (peak %d MB), disk %d MB = %d bytes per entity for %d entities",
		took.Round(time.Millisecond), used[0].ResidentBytes/1e6, used[0].PeakBytes/1e6, disk/1e6, disk/int64(max(1, entities)), entities)
	return nil
}

// runLoops passes a measurement to record. If its plan or --rate sets a rate, requests are sent at
// that rate (open loop). Otherwise runLoops measures the maximum throughput (closed loop). If the
// --open flag is set, it then runs an open loop at the given fraction of that maximum.
func (r *runner) runLoops(ctx context.Context, m measurement, record func(context.Context, measurement) (report.Row, error)) error {
	m.plan.Rate = cmp.Or(m.plan.Rate, r.rate)
	row, err := record(ctx, m)
	if err != nil {
		return err
	}
	if m.plan.Rate > 0 {
		return nil
	}
	m.plan.Rate = row.Throughput * r.openLoopFraction
	if m.plan.Rate < 1 {
		return nil
	}
	_, err = record(ctx, m)
	return err
}

// measureLimits measures the machine baselines at the given connection count, each in a separate
// process. It returns the baseline for each workload.
func (r *runner) measureLimits(ctx context.Context, connections int) (map[workload.Kind]report.Limit, error) {
	if !r.limits {
		return nil, nil
	}
	bareRow, err := r.measureBareHandler(ctx, connections, "bare handler", r.set.EntityPath())
	if err != nil {
		return nil, err
	}
	pageRow, err := r.measureBareHandler(ctx, connections, "bare page", r.set.PagePath())
	if err != nil {
		return nil, err
	}
	commitRow, err := r.measureCommitLimit(ctx, connections, 1)
	r.table.Rows = append(r.table.Rows, bareRow, pageRow, commitRow)
	bare := bareRow.AsLimit("bare handler")
	page := pageRow.AsLimit("bare page")
	commit := commitRow.AsLimit(commitLimitName(1))
	return map[workload.Kind]report.Limit{
		workload.GetID: bare, workload.GetName: bare, workload.List: page,
		workload.Create: commit, workload.Update: commit, workload.Mixed: report.MixedLimit(workload.MixedReads, bare, commit),
	}, err
}

// measureCommitLimit measures the write baseline: a bare Raft group on Pebble with the given number
// of nodes. Its data is stored next to the server's, so that both use the same disk.
func (r *runner) measureCommitLimit(ctx context.Context, connections, nodes int) (report.Row, error) {
	dir, err := os.MkdirTemp(r.Scratch, "limit-")
	if err != nil {
		return report.Row{}, fmt.Errorf("create baseline directory: %w", err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // temporary data
	plan, err := json.Marshal(r.plan(connections))
	if err != nil {
		return report.Row{}, err
	}
	cmd, out, err := startBaseline(ctx, "raft", dir, strconv.Itoa(nodes), string(plan))
	if err != nil {
		return report.Row{}, err
	}
	var row report.Row
	err = json.NewDecoder(out).Decode(&row)
	if err = errors.Join(cmd.Wait(), err); err != nil {
		return row, fmt.Errorf("measure Raft and Pebble baseline with %d nodes: %w", nodes, err)
	}
	harness.PrintProgress(row, "")
	return row, nil
}

// countEntities returns the number of entities in an application.
func countEntities(app client.Target) (total int, err error) {
	conn := client.NewConn(app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	counts, err := app.Counts(conn)
	for _, n := range counts {
		total += n
	}
	return total, err
}

// fillProgress returns a callback that prints a line for every 100,000 entities stored.
func fillProgress() func(stored int) {
	const interval = 100_000
	var lastReported atomic.Int64
	return func(stored int) {
		if now := int64(stored / interval); now > lastReported.Load() {
			lastReported.Store(now)
			fmt.Fprintf(os.Stderr, "%d entities stored\n", stored)
		}
	}
}
