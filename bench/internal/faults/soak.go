package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/history"
	"github.com/trellisdb/trellis/bench/internal/plan"
)

// soaker implements the soak command. It runs random fault schedules under load and verifies the
// cluster after each schedule.
type soaker struct {
	*harness.TestCluster
	schedules       int
	first           int
	duration        time.Duration
	only            []string // names of the faults to inject; empty means all
	wipe            bool
	clients         int
	think           time.Duration
	checkTimeout    time.Duration // time limit of the linearizability checker for each key
	convergeTimeout time.Duration
	keepGoing       bool
	strict          bool
	single          bool
	restores        int // number of random times to restore in each round; 0 disables archiving
	moveEvery       int // number of schedules after which the moves must finish; 0 disables moves

	requestedMoves, doneMoves int
	cleanedMoves              int // ID up to which the current cluster's moves are known to have left no copy

	archive       *restoreCheck // nil unless a round is in progress
	deployed      bool          // whether history.FunctionsModule is deployed to the applications
	partitions    []int         // partition of each application
	gaps          gapTable
	total         history.Counts
	keys          int
	undecidedKeys int // number of keys on which the checker timed out
	pairs         int // number of replica pairs compared by digest
}

func (s *soaker) Flags(f *pflag.FlagSet) {
	f.IntVar(&s.schedules, "schedules", 20, "number of fault schedules to run")
	f.IntVar(&s.first, "first", 0, "index of the first schedule; combine with --schedules 1 and --seed to reproduce one schedule")
	f.DurationVar(&s.duration, "duration", 20*time.Second, "duration of each schedule, excluding verification")
	f.StringSliceVar(&s.only, "faults", nil, "inject only these faults, such as kill-leader,pause-leader")
	f.BoolVar(&s.wipe, "wipe", false, "also inject faults that delete a node's data directory")
	f.IntVar(&s.NumApps, "apps", 2, "number of applications")
	f.IntVar(&s.clients, "clients", 9, "number of concurrent clients")
	f.DurationVar(&s.think, "think", 6*time.Millisecond, "maximum client delay between operations, which leaves CPU time for the nodes")
	f.DurationVar(&s.checkTimeout, "decide", 20*time.Second, "time limit of the linearizability checker for each key")
	f.DurationVar(&s.convergeTimeout, "agree", 30*time.Second, "timeout for the nodes to converge and accept writes after the last fault is healed")
	f.Float64Var(&s.CPUs, "cpus", 0, "limit each node to this number of cores, and fail if it rejects a peer; implies --single and --faults kill-all (requires root)")
	f.BoolVar(&s.keepGoing, "keep-going", false, "continue after a schedule fails")
	f.BoolVar(&s.single, "single", false, "run only single-entity operations, without row-level rules, batches, change feeds or functions")
	f.IntVar(&s.restores, "restores", 20, fmt.Sprintf("number of random times to restore from the log archive, after every %d schedules and after the last; 0 and --single disable archiving", schedulesPerRound))
	f.IntVar(&s.moveEvery, "move-every", 2, "move each application about once in this many schedules, and then wait for the cleanup; 0 and --single disable moves and new partitions")
	f.BoolVar(&s.strict, "strict", false, "fail if a period without acknowledged writes exceeds its goal")
	f.DurationVar(&s.VerifyEvery, "verify-every", 10*time.Second, "interval at which the cluster compares its replicas; any mismatch fails the run")
}

func (s *soaker) Prepare(context.Context) (err error) {
	switch {
	case s.schedules < 1:
		return fmt.Errorf("--schedules must be at least 1 (got %d)", s.schedules)
	case s.first < 0:
		return fmt.Errorf("--first must not be negative (got %d)", s.first)
	case s.duration <= 0:
		return fmt.Errorf("--duration must be positive (got %s)", s.duration)
	case s.NumApps < 1:
		return fmt.Errorf("--apps must be at least 1 (got %d)", s.NumApps)
	case s.clients < 1:
		return fmt.Errorf("--clients must be at least 1 (got %d)", s.clients)
	case s.restores < 0:
		return fmt.Errorf("--restores must not be negative (got %d)", s.restores)
	case s.moveEvery < 0:
		return fmt.Errorf("--move-every must not be negative (got %d)", s.moveEvery)
	}
	if err := s.prepareCPULimit(); err != nil {
		return err
	}
	if s.single {
		s.moveEvery, s.restores = 0, 0
	}
	if s.restores > 0 {
		// Retain the backups of more than one round, because a round restores only its own history.
		s.Args = append([]string{"--backup-to=" + storeDir(s.TestCluster), "--backup-log-every=1s",
			"--backup-every=" + max(time.Minute, s.duration).String(), fmt.Sprintf("--backup-keep=%d", 3*schedulesPerRound)}, s.Args...)
	}
	s.only, err = plan.Parse(s.only)
	return err
}

func (s *soaker) Run(ctx context.Context) error {
	fmt.Fprintf(s.Out, "seed %d\n", s.Seed)
	if err := errors.Join(s.findPartitions(), s.deployFunctions(ctx)); err != nil {
		return err
	}
	var failures error
	for i := s.first; i < s.first+s.schedules; i++ {
		err := s.startRound(ctx, i)
		if err == nil {
			err = s.runSchedule(ctx, i)
		}
		done := i + 1 - s.first
		endsRound := done%schedulesPerRound == 0 || done == s.schedules
		if err == nil && endsRound {
			err = s.finishRound(ctx, i)
		}
		if err == nil {
			continue
		}
		failures = errors.Join(failures, fmt.Errorf("run fault schedule %d (reproduce with --seed %d --first %d --schedules 1): %w", i, s.Seed, i, err))
		if !s.keepGoing || ctx.Err() != nil {
			break
		}
		fmt.Fprintf(s.Out, "schedule %d FAILED: %v\n", i, err)
		s.archive, s.cleanedMoves = nil, 0
		if err := errors.Join(s.retireStore(), s.RecreateCluster(ctx), s.findPartitions(), s.deployFunctions(ctx)); err != nil {
			failures = errors.Join(failures, err)
			break
		}
	}
	s.printTotals()
	if s.strict {
		failures = errors.Join(failures, s.gaps.checkGoals(s.Nodes))
	}
	return failures
}

// schedulesPerRound is the maximum number of schedules in a round. At the end of a round, the soak
// test restores the cluster to random times within that round.
const schedulesPerRound = 20

// startRound starts a round before the given schedule, unless one is in progress or archiving is
// disabled.
func (s *soaker) startRound(ctx context.Context, schedule int) (err error) {
	if s.restores > 0 && s.archive == nil {
		s.archive, err = newRestoreCheck(ctx, s.TestCluster, s.Binary, fmt.Sprintf("ledger%ds", schedule))
	}
	return err
}

// finishRound grows and shrinks the cluster if possible, and then verifies the round's restores.
func (s *soaker) finishRound(ctx context.Context, schedule int) error {
	if s.archive == nil {
		return nil
	}
	defer func() { s.archive = nil }()
	if s.Nodes >= 3 && s.Nodes < grownNodes && !s.Netns {
		if err := s.archive.runWhile(ctx, func() error { return s.growAndShrink(ctx) }); err != nil {
			return fmt.Errorf("grow and shrink the cluster: %w", err)
		}
	}
	if err := s.checkpoint(ctx); err != nil {
		return err
	}
	return s.archive.verify(ctx, rand.New(rand.NewPCG(uint64(schedule), s.Seed)), s.restores, nil)
}

// retireStore kills the cluster and moves its store into the cluster's directory, so that the next
// cluster starts with an empty store.
func (s *soaker) retireStore() error {
	if s.restores == 0 {
		return nil
	}
	return errors.Join(s.Cluster.KillAll(), os.Rename(storeDir(s.TestCluster), filepath.Join(s.Dir(), "store")))
}

// findPartitions determines the partition of each application.
func (s *soaker) findPartitions() error {
	s.partitions = nil
	for _, app := range s.Apps {
		p, err := s.FindPartition(app)
		if err != nil {
			return err
		}
		s.partitions = append(s.partitions, p)
	}
	return nil
}

// deployFunctions deploys the functions that the clients call, unless --single is set.
func (s *soaker) deployFunctions(ctx context.Context) error {
	if s.single {
		return nil
	}
	for _, app := range s.Apps {
		if err := s.Functions(app).Deploy(ctx, history.FunctionsModule, s.Ready); err != nil {
			return fmt.Errorf("deploy functions: %w", err)
		}
	}
	s.deployed = true
	return nil
}

// warmUpFunctions calls a query through every node, because a node compiles the engine on first
// use. It returns the elapsed time.
func (s *soaker) warmUpFunctions(ctx context.Context) (time.Duration, error) {
	if !s.deployed {
		return 0, nil
	}
	start, app := time.Now(), s.Application(0)
	err := app.Each(ctx, s.Nodes, func(ctx context.Context, c *client.Caller, _ int) error {
		return c.Call(ctx, http.MethodPost, app.Path("_functions", "read"), map[string]string{"collection": "probes", "name": "probe"}, "", nil)
	})
	return time.Since(start), err
}

// historyConfig returns the configuration of the clients for one collection.
func (s *soaker) historyConfig(collection string, seed uint64) history.Config {
	cfg := history.DefaultConfig()
	cfg.Apps = s.Apps
	cfg.Nodes = s.Cluster.Addrs()
	cfg.Clients = s.clients
	cfg.Seed = seed
	cfg.Think = s.think
	cfg.Collection = collection
	if s.deployed {
		cfg.FunctionClients = s.Nodes
	}
	return cfg
}

// settle waits for the background work that the workloads have caused, and lets them check its
// effects. The cluster must be healthy.
func (s *soaker) settle(ctx context.Context, others []sideWorkload) error {
	for _, o := range others {
		if effects, ok := o.(*history.EffectWorkload); ok {
			return effects.Settle(ctx, s.convergeTimeout, func() error { return s.Functions(s.Apps[0]).WaitForQueue(ctx, s.convergeTimeout) })
		}
	}
	return nil
}

// runSchedule runs one fault schedule under load and then verifies the cluster.
func (s *soaker) runSchedule(ctx context.Context, number int) error {
	rng := rand.New(rand.NewPCG(s.Seed, uint64(number)))
	injections, err := plan.Generate(rng, plan.Config{Nodes: s.Nodes, Duration: s.duration, Network: s.Netns, Wipe: s.wipe,
		Disks: s.Disks, Clock: s.Clock, Only: s.only})
	if err != nil {
		return err
	}
	// Request each node's status now, because the first status request is slow and would otherwise
	// delay the first fault.
	s.Cluster.Replicas()
	warmUp, err := s.warmUpFunctions(ctx)
	if err != nil {
		return fmt.Errorf("call a function before the first fault: %w", err)
	}
	cfg := s.historyConfig(fmt.Sprintf("schedule%ds", number), rng.Uint64())
	recorder, err := history.NewRecorder(cfg)
	if err != nil {
		return err
	}
	others, err := s.sideWorkloads(ctx, cfg)
	if err != nil {
		return err
	}
	var times recovery
	if err := runWithWorkloads(ctx, others, func() error {
		return s.archive.runWhile(ctx, func() (err error) {
			times, err = s.runFaults(ctx, recorder, injections, s.duration-warmUp)
			return err
		})
	}); err != nil {
		return err
	}
	if err := errors.Join(s.checkNoRejections(), recorder.AwaitAbandoned(ctx)); err != nil {
		return err
	}
	if err := s.settle(ctx, others); err != nil {
		return err
	}
	var listings []history.Listing
	if err := client.Retry(ctx, s.convergeTimeout, func() (err error) {
		listings, err = s.compareNodes(recorder)
		return err
	}); err != nil {
		return err
	}
	h := recorder.History()
	if err := s.checkHistories(h, others, number); err != nil {
		return err
	}
	if err := s.checkpoint(ctx); err != nil {
		return err
	}
	check := s.CheckStopped
	if s.moveEvery > 0 && ((number+1)%s.moveEvery == 0 || number+1 == s.first+s.schedules) {
		check = s.finishMoves
	}
	pairs, err := check(ctx)
	s.pairs += pairs
	if err != nil {
		return err
	}
	if err := s.Start(ctx); err != nil {
		return err
	}
	if err := s.verifyAfterRestart(recorder, listings, number); err != nil {
		return fmt.Errorf("verify after a restart of all nodes: %w", err)
	}
	n := h.Counts
	s.total.Add(n)
	fmt.Fprintf(s.Out, "schedule %d: %d operations, %d acknowledged writes, %d unknown, %d retried, %d stale reads, %d other 5xx; all nodes ready after %s, writable after %s\n",
		number, n.Operations, len(h.Acks), n.Unknown, n.Retried, n.Stale, n.ServerErrors, times.ready.Round(time.Millisecond), times.writing.Round(time.Millisecond))
	for _, serverErr := range h.ErrorSamples {
		fmt.Fprintf(s.Out, "  5xx: %s\n", serverErr)
	}
	return nil
}

// recovery records how long the cluster took to recover after the last fault ended. The ready field
// is the time until all nodes were ready, and the writing field is the time until all nodes
// accepted writes.
type recovery struct{ ready, writing time.Duration }

// runFaults injects the faults while the clients run, and waits until all nodes serve requests
// again. The clients run for at least the given duration. It records the periods without an
// acknowledged write in s.gaps.
func (s *soaker) runFaults(ctx context.Context, recorder *history.Recorder, injections []plan.Injection, duration time.Duration) (times recovery, err error) {
	var windows []faultWindow
	var end time.Duration
	err = recorder.RunWhile(ctx, func() (err error) {
		defer func() { end = recorder.Now() }()
		if windows, err = s.injectFaults(ctx, recorder, injections); err == nil {
			err = client.Sleep(ctx, duration-recorder.Now())
		}
		if err == nil {
			times, err = s.waitForRecovery(ctx)
		}
		return err
	})
	h := recorder.History()
	for _, w := range windows {
		w.to = min(w.to, end)
		fmt.Fprintf(s.Out, "  %6.2fs to %6.2fs  %-36s longest write gap %s\n",
			w.injected.Seconds(), w.healed.Seconds(), w.description, s.gaps.add(h, w, len(s.Apps)))
	}
	return times, err
}

// injectFaults injects each fault at its scheduled time and returns the time window of each.
func (s *soaker) injectFaults(ctx context.Context, recorder *history.Recorder, injections []plan.Injection) ([]faultWindow, error) {
	var windows []faultWindow
	for i, injection := range injections {
		if err := client.Sleep(ctx, max(injection.At-recorder.Now(), s.duration/20)); err != nil {
			return windows, err
		}
		if i == 0 {
			windows = append(windows, faultWindow{Fault: noFault(), description: noFault().String(), from: warmUpEnd(recorder.Now()), to: recorder.Now(), healed: recorder.Now()})
		} else {
			windows[len(windows)-1].to = recorder.Now()
		}
		replicas := s.Cluster.Replicas() // This can take longer than a move.
		partition, err := s.startMoves(ctx, injection.Seed, len(injections)-i)
		if err != nil {
			return windows, fmt.Errorf("start moves: %w", err)
		}
		w := faultWindow{Fault: injection.Fault, injected: recorder.Now(), to: 1<<63 - 1}
		v := injection.ChooseTargets(replicas, partition)
		switch injection.Victim {
		case plan.Leader:
			w.led = s.ledBy(replicas, v.Leader)
		case plan.Follower:
			w.led = s.ledBy(replicas, v.Follower)
		}
		err = injection.Run(ctx, s.Cluster, v)
		w.description = injection.Describe(v)
		w.healed = recorder.Now()
		w.from = w.injected
		if partition != cluster.AnyPartition {
			w.Fault = faultDuringMove()
			w.description += " during a move"
		}
		if injection.FromEnd {
			w.from = w.healed
		}
		windows = append(windows, w)
		if err := errors.Join(err, s.ExitError()); err != nil {
			return windows, fmt.Errorf("inject fault %s: %w", injection, err)
		}
		if err := s.Cluster.WaitAllReady(ctx); err != nil { // Wait for recovery so that faults do not overlap.
			return windows, fmt.Errorf("wait for recovery after %s: %w", injection, err)
		}
	}
	return windows, nil
}

// ledBy reports, for each application, whether the node is currently the leader of the
// application's partition.
func (s *soaker) ledBy(replicas [][]cluster.Replica, node int) []bool {
	led := make([]bool, len(s.partitions))
	for app, partition := range s.partitions {
		leader, known := cluster.FindLeader(replicas, partition)
		led[app] = known && leader == node
	}
	return led
}

// warmUpEnd returns the time at which the warm-up ends, given the time of the first fault. The
// warm-up is not measured, because clients spend it opening connections and creating the
// collection.
func warmUpEnd(until time.Duration) time.Duration { return until / 4 }

// waitForRecovery waits until all nodes are ready and accept writes. All faults must already be
// healed.
func (s *soaker) waitForRecovery(ctx context.Context) (recovery, error) {
	startTime := time.Now()
	if err := s.Start(ctx); err != nil {
		return recovery{}, fmt.Errorf("start cluster after the last fault: %w", err)
	}
	times := recovery{ready: time.Since(startTime)}
	for i, addr := range s.Cluster.Addrs() {
		if err := client.Retry(ctx, s.convergeTimeout-time.Since(startTime), func() error { return s.writeThrough(addr) }); err != nil {
			return times, fmt.Errorf("node %d does not accept writes %s after the last fault: %w", i, s.convergeTimeout, err)
		}
	}
	times.writing = time.Since(startTime)
	return times, s.ExitError()
}

// writeThrough sends one write for each application to the node at addr.
func (s *soaker) writeThrough(addr string) error {
	conn := client.NewConn(addr, 2*time.Second)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	for _, app := range s.Apps {
		t := app.At(addr)
		if err := t.Call(conn, "PUT", t.Path("probes", "probe"), map[string]int64{"at": time.Now().UnixNano()}, nil); err != nil {
			return err
		}
	}
	return nil
}

// compareNodes scans every application through every node and returns an error if the results
// differ.
func (s *soaker) compareNodes(recorder *history.Recorder) ([]history.Listing, error) {
	listings := make([]history.Listing, len(s.Apps))
	for app := range listings {
		for node := range s.Nodes {
			l, err := recorder.Verify(app, node)
			if err != nil {
				return nil, err
			}
			if node == 0 {
				listings[app] = l
			}
			for _, d := range history.Differences(listings[app], l) {
				return nil, fmt.Errorf("nodes 0 and %d returned different data for application %d: %s", node, app, d)
			}
		}
	}
	return listings, nil
}

type checker interface {
	Check(limit time.Duration, dir string) (history.CheckResult, error)
}

// sideWorkload is a group of clients that runs concurrently with the soak test's main clients and
// records a separate history. The main clients operate on individual entities.
type sideWorkload interface {
	checker
	RunWhile(ctx context.Context, do func() error) error
	Violations() []string
	Summary() string
}

// runWithWorkloads runs the workloads in the background while it calls the given function, and
// stops them when the function returns.
func runWithWorkloads(ctx context.Context, others []sideWorkload, do func() error) error {
	for _, o := range others {
		inner := do
		do = func() error { return o.RunWhile(ctx, inner) }
	}
	return do()
}

// sideWorkloads returns the additional workloads that run during a fault schedule. They test
// row-level rules, transfers between accounts and, once they are deployed, functions. It returns
// nil if --single is set.
func (s *soaker) sideWorkloads(ctx context.Context, cfg history.Config) ([]sideWorkload, error) {
	if s.single {
		return nil, nil
	}
	ruled, err := history.NewRuleWorkload(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("create users for the row-level rule workload: %w", err)
	}
	transfers, err := history.NewTransferWorkload(cfg)
	if err != nil {
		return []sideWorkload{ruled, transfers}, err
	}
	if !s.deployed {
		return []sideWorkload{ruled, transfers}, nil
	}
	constraints, err := history.NewConstraintWorkload(cfg)
	if err != nil {
		return nil, err
	}
	effects, err := history.NewEffectWorkload(cfg)
	return []sideWorkload{ruled, transfers, constraints, effects}, err
}

// checkHistories checks all histories of a schedule for consistency violations.
func (s *soaker) checkHistories(h *history.History, others []sideWorkload, number int) error {
	dir := filepath.Join(s.Scratch, fmt.Sprintf("schedule%d", number))
	v, err := checkHistory(h, append(h.Violations, h.CheckStale()...), s.checkTimeout, dir)
	for _, o := range others {
		fmt.Fprintf(s.Out, "  %s\n", o.Summary())
		more, wrong := checkHistory(o, o.Violations(), s.checkTimeout, dir)
		v.Keys += more.Keys
		v.TimedOut = append(v.TimedOut, more.TimedOut...)
		err = errors.Join(err, wrong)
	}
	s.keys += v.Keys
	s.undecidedKeys += len(v.TimedOut)
	for _, key := range v.TimedOut {
		fmt.Fprintf(s.Out, "  checker timed out on %s after %s\n", key, s.checkTimeout)
	}
	return err
}

// checkHistory checks the history h for linearizability and writes a visualization of each
// violation to dir. The caller also passes descriptions of any violations that it has already
// found. The returned error lists both sets of violations.
func checkHistory(h checker, wrong []string, limit time.Duration, dir string) (history.CheckResult, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return history.CheckResult{}, fmt.Errorf("create directory for visualizations: %w", err)
	}
	v, err := h.Check(limit, dir)
	for i, key := range v.Illegal {
		err = errors.Join(err, fmt.Errorf("history of %s is not linearizable; see %s", key, v.Files[i]))
	}
	return v, errors.Join(err, joinViolations(wrong))
}

// joinViolations returns an error that lists the first ten violations, or nil if there are none.
func joinViolations(wrong []string) error {
	const maxReported = 10
	var err error
	for _, w := range wrong[:min(maxReported, len(wrong))] {
		err = errors.Join(err, errors.New(w))
	}
	if len(wrong) > maxReported {
		err = errors.Join(err, fmt.Errorf("%d more violations omitted", len(wrong)-maxReported))
	}
	return err
}

// verifyAfterRestart checks that, after a restart of the whole cluster, every node returns the same
// entities as before. A write with an unknown outcome may have committed since the earlier scan, so
// its key may differ, provided that the history is still linearizable with the new reads.
func (s *soaker) verifyAfterRestart(recorder *history.Recorder, before []history.Listing, number int) error {
	after, err := s.compareNodes(recorder)
	if err != nil {
		return err
	}
	h := recorder.History()
	for app := range before {
		if err := joinViolations(history.Differences(h.Settled(app, before[app]), h.Settled(app, after[app]))); err != nil {
			return fmt.Errorf("application %d has changed: %w", app, err)
		}
	}
	if slices.EqualFunc(before, after, slices.Equal) {
		return joinViolations(h.Violations)
	}
	fmt.Fprintln(s.Out, "  a key with a write of unknown outcome changed after the final scan; checking the history again")
	return s.checkHistories(h, nil, number)
}

// printTotals prints the totals of all fault schedules, and a table of the periods in which no
// write was acknowledged.
func (s *soaker) printTotals() {
	fmt.Fprintf(s.Out, "\n%d operations on %d keys (checker timed out on %d), %d unknown, %d retried, %d stale reads, %d other 5xx; %d replica pairs had matching digests\n",
		s.total.Operations, s.keys, s.undecidedKeys, s.total.Unknown, s.total.Retried, s.total.Stale, s.total.ServerErrors, s.pairs)
	fmt.Fprintf(s.Out, "%d moves finished and left no copy\n", s.doneMoves)
	s.gaps.writeMarkdown(s.Out, s.Nodes)
}
