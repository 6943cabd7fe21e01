package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// These constants define the nodes' memory limit, and the memory and latency goals that the nodes
// must meet under attack.
const (
	attackMemoryLimit = "GOMEMLIMIT=1600MiB"
	maxResidentBytes  = 1_500_000_000
	maxVictimP99      = 500 * time.Millisecond
)

const (
	// maxAddresses is the number of source addresses from 127.0.0.2 to 127.0.0.254.
	maxAddresses = 253
	// baselineDuration is the length of the measurement that precedes the attack. It exceeds the 10
	// seconds after which a new cluster rebalances its leaders, so that those leader changes are
	// not attributed to the attack.
	baselineDuration = 12 * time.Second
)

// attack implements the attack command. It measures the latency of one tenant, the victim, first on
// an idle cluster and then while clients attack another tenant's applications in the same
// partition.
type attack struct {
	*harness.TestCluster
	names     []string
	clients   int
	addresses int
	nice      int
	duration  time.Duration

	cases []attackCase // attacks selected by --attacks
}

// attackReport contains the measurements of the attack command.
type attackReport struct {
	names     []string
	attacks   []attackResult // result of each attack, parallel to the names field
	baseline  []report.Row   // results before the attack, in the order of victimOperations
	attacked  []report.Row   // results during the attack, in the order of victimOperations
	nodes     []nodeResult
	elections uint64 // number of elections, measured as the total increase in all partitions' Raft terms
	emails    int
}

// nodeResult contains the measurements of one node.
type nodeResult struct {
	peakBytes int64 // peak resident memory, in bytes
	exited    bool
}

func (a *attack) Flags(f *pflag.FlagSet) {
	names := make([]string, len(attackCases))
	for i, c := range attackCases {
		names[i] = c.name
	}
	var usage strings.Builder
	usage.WriteString("attacks to run concurrently:\n")
	for _, c := range attackCases {
		fmt.Fprintf(&usage, "  %s: %s\n", c.name, c.description)
	}
	f.StringSliceVar(&a.names, "attacks", names, usage.String())
	f.IntVar(&a.clients, "attackers", 30, "number of attacking clients, among which the attacks are divided")
	f.IntVar(&a.addresses, "addresses", 30, "number of loopback source addresses that the attackers share")
	f.IntVar(&a.nice, "nice", 19, "nice level of the attacker process")
	f.IntVar(&a.Nodes, "nodes", a.Nodes, "number of nodes")
	f.Int64Var(&a.MemoryMB, "memory-mb", 0, "run each node in a cgroup with this memory limit, in MiB, instead of setting GOMEMLIMIT (requires root)")
	f.DurationVar(&a.duration, "duration", time.Minute, "duration of the attack")
}

// prepare validates the flags and configures the nodes to use a single application partition, run
// under a memory limit and write their emails to a directory.
func (a *attack) Prepare(context.Context) error {
	switch {
	case a.clients < 1:
		return fmt.Errorf("--attackers must be at least 1 (got %d)", a.clients)
	case a.duration <= 0:
		return fmt.Errorf("--duration must be positive (got %s)", a.duration)
	case a.MemoryMB < 0:
		return fmt.Errorf("--memory-mb must not be negative (got %d)", a.MemoryMB)
	case len(a.names) == 0:
		return errors.New("--attacks must not be empty")
	case a.addresses < 1 || a.addresses > maxAddresses:
		return fmt.Errorf("--addresses must be between 1 and %d (got %d)", maxAddresses, a.addresses)
	}
	for _, name := range a.names {
		i := slices.IndexFunc(attackCases, func(c attackCase) bool { return c.name == name })
		if i < 0 {
			return fmt.Errorf("unknown attack %q; --help lists the attacks", name)
		}
		a.cases = append(a.cases, attackCases[i])
		a.TLS = a.TLS || strings.HasPrefix(name, http2AttackPrefix)
	}
	if a.TLS {
		args, err := a.TLSArguments()
		if err != nil {
			return err
		}
		a.Args = append(a.Args, args...)
	}
	memoryLimit := attackMemoryLimit
	if a.MemoryMB != 0 {
		memoryLimit = "GOMEMLIMIT=" // The nodes must derive their budget from the cgroup.
	}
	a.Args = append(a.Args, "--partitions", "1", "--base-url", "http://127.0.0.1")
	a.Env = []string{memoryLimit, "TRELLIS_MAIL_SPOOL=" + a.mailDir(), "TRELLIS_MAIL_FROM=bench@example.com"}
	return os.MkdirAll(a.mailDir(), 0o700)
}

func (a *attack) mailDir() string { return filepath.Join(a.Scratch, "mail") }

func (a *attack) Run(ctx context.Context) error {
	victim, err := a.NewTenant(ctx, "victim")
	if err == nil {
		err = createVictimData(ctx, victim.User)
	}
	if err != nil {
		return fmt.Errorf("set up victim tenant: %w", err)
	}
	r := &attackReport{names: a.names}
	if r.baseline, err = measureVictim(ctx, victim.User, baselineDuration, "idle"); err != nil {
		return err
	}
	// The setup follows the baseline, because it leaves background work, such as triggers.
	env, job, err := a.setUpAttacks(ctx)
	if err != nil {
		return err
	}
	if err := a.measureAttack(ctx, job, victim.User, r); err != nil {
		return err
	}
	fmt.Fprint(a.Out, r)
	missed := append(r.missedGoals(), a.ExitError())
	if a.ExitError() == nil {
		for _, check := range env.checks {
			missed = append(missed, check())
		}
	}
	if err := errors.Join(missed...); err != nil {
		return fmt.Errorf("benchmark missed its goals:\n%w", err)
	}
	fmt.Fprintln(a.Out, "\nAll goals are met.")
	return nil
}

// setUpAttacks creates the attackers' organization and the data of the selected attacks.
func (a *attack) setUpAttacks(ctx context.Context) (*attackEnv, *attackJob, error) {
	t, err := a.NewTenant(ctx, "attackers")
	if err != nil {
		return nil, nil, fmt.Errorf("set up attackers: %w", err)
	}
	env := &attackEnv{Tenant: t, testCluster: a.TestCluster, sandbox: t.User}
	env.sandbox.App, env.sandbox.Token = "sandbox", ""
	job := &attackJob{Nodes: a.Cluster.Addrs(), Clients: a.clients, Addresses: a.addresses}
	failures := env.allowLargeEntities(ctx)
	for _, c := range a.cases {
		plan, err := c.setUp(ctx, env)
		if err == nil {
			err = plan.verify(ctx, t.User.Addr)
		}
		if exited := a.ExitError(); exited != nil {
			return nil, nil, fmt.Errorf("set up attack %s: %w", c.name, exited)
		}
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("set up attack %s: %w", c.name, err))
		}
		job.Plans = append(job.Plans, plan)
	}
	return env, job, failures
}

// measureAttack runs the given attack job. While the attack runs, it measures the victim's latency
// and monitors the nodes. It stores the results in r.
func (a *attack) measureAttack(ctx context.Context, job *attackJob, victim client.Application, r *attackReport) error {
	termsBefore, err := a.sumOfTerms(ctx)
	if err != nil {
		return err
	}
	emailsBefore, err := os.ReadDir(a.mailDir())
	if err != nil {
		return err
	}
	stop, err := startAttacker(ctx, job, a.nice)
	if err != nil {
		return err
	}
	// Sample the nodes throughout the attack, because a node's peak memory use can no longer be
	// read if the node exits.
	r.nodes = make([]nodeResult, a.Nodes)
	sampleCtx, stopSampling := context.WithCancel(ctx)
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for client.Sleep(sampleCtx, 200*time.Millisecond) == nil {
			a.sampleNodes(r.nodes)
		}
	})
	var measureErr error
	r.attacked, measureErr = measureVictim(ctx, victim, a.duration, "attacked")
	r.attacks, err = stop()
	stopSampling()
	sampling.Wait()
	if err := errors.Join(measureErr, err); err != nil {
		return err
	}
	termsAfter, termsErr := a.sumOfTerms(ctx)
	a.sampleNodes(r.nodes)
	if termsErr != nil && a.ExitError() == nil {
		return termsErr
	}
	r.elections = max(termsAfter, termsBefore) - termsBefore
	emailsAfter, err := os.ReadDir(a.mailDir())
	r.emails = len(emailsAfter) - len(emailsBefore)
	return err
}

// sampleNodes updates the peak memory and the exit status of each node.
func (a *attack) sampleNodes(nodes []nodeResult) {
	for i := range nodes {
		if usage, err := a.Cluster.Usage(i, ""); err == nil { // Usage fails if the node has exited.
			nodes[i].peakBytes = max(nodes[i].peakBytes, usage.PeakBytes)
		}
		nodes[i].exited = a.Cluster.Died(i)
	}
}

// sumOfTerms adds up the latest Raft term of each partition, as reported by all running nodes.
// Every change of leader increases the sum.
func (a *attack) sumOfTerms(ctx context.Context) (sum uint64, err error) {
	terms := map[int]uint64{}
	err = client.Retry(ctx, a.Ready, func() (err error) {
		for i, replicas := range a.Cluster.Replicas() {
			if len(replicas) == 0 && !a.Cluster.Died(i) {
				err = fmt.Errorf("node %d does not report its partitions", i)
			}
			for _, r := range replicas {
				terms[r.Partition] = max(terms[r.Partition], r.Term)
			}
		}
		return err
	})
	for _, term := range terms {
		sum += term
	}
	return sum, err
}

// measureVictim runs all victimOperations concurrently, spreading each across all nodes, and
// returns one report row per operation. Latency is measured from each request's scheduled start
// time.
func measureVictim(ctx context.Context, user client.Application, duration time.Duration, phase string) ([]report.Row, error) {
	rows := make([]report.Row, len(victimOperations))
	errs := make([]error, len(victimOperations))
	var running sync.WaitGroup
	for i, op := range victimOperations {
		running.Go(func() {
			// Open enough connections to sustain the request rate without queuing in the client,
			// provided that the server meets its latency goal.
			connections := max(len(user.Nodes), int(op.rate*maxVictimP99.Seconds())+1)
			plan := load.Plan{Connections: connections, Rate: op.rate, Duration: duration, Grace: 10 * time.Second}
			rows[i], _, errs[i] = harness.Measure(ctx, op.name, plan, func() []server.Usage { return nil }, func(worker int) (load.Worker, error) {
				return op.newWorker(user.At(user.Nodes[worker%len(user.Nodes)])), nil
			})
			harness.PrintProgress(rows[i], phase)
		})
	}
	running.Wait()
	return rows, errors.Join(errs...)
}

// p99 returns the 99th percentile of a row's latency.
func p99(row *report.Row) time.Duration {
	return time.Duration(row.Latency.P99 * float64(time.Microsecond)).Round(100 * time.Microsecond)
}

// missedGoals returns one error for each goal that the measurements miss.
func (r *attackReport) missedGoals() (missed []error) {
	for i, result := range r.attacks {
		if result.Sent == 0 {
			missed = append(missed, fmt.Errorf("attack %s sent no request", r.names[i]))
		} else if result.Reached == 0 {
			missed = append(missed, fmt.Errorf("attack %s did not reach its target (outcomes: %s)", r.names[i], formatCounts(result.Outcomes)))
		}
	}
	for i, n := range r.nodes {
		if n.exited {
			missed = append(missed, fmt.Errorf("node %d exited", i))
		}
		if n.peakBytes >= maxResidentBytes {
			missed = append(missed, fmt.Errorf("node %d used %d MB of memory, want less than %d MB", i, n.peakBytes/1e6, int(maxResidentBytes/1e6)))
		}
	}
	if r.elections > 0 {
		missed = append(missed, fmt.Errorf("%d unexpected leader elections occurred", r.elections))
	}
	for i := range r.attacked {
		row := &r.attacked[i]
		if len(row.Errors) > 0 {
			first := cmp.Or(row.FirstError, "all connections were waiting for responses")
			missed = append(missed, fmt.Errorf("workload %s failed (error counts: %s): %s", row.Workload, formatCounts(row.Errors), first))
		}
		if !victimOperations[i].slow && p99(row) >= maxVictimP99 {
			missed = append(missed, fmt.Errorf("%s has a p99 latency of %s, want less than %s", row.Workload, p99(row), maxVictimP99))
		}
	}
	return missed
}

// String returns the report as Markdown.
func (r *attackReport) String() string {
	var b strings.Builder
	fmt.Fprint(&b, "| attack | connections | requests | outcomes | slowest |\n|---|---|---|---|---|\n")
	for i, a := range r.attacks {
		fmt.Fprintf(&b, "| %s | %d | %d | %s | %s |\n", r.names[i], a.Connections, a.Sent, formatCounts(a.Outcomes), a.Slowest.Round(time.Millisecond))
	}
	fmt.Fprint(&b, "\n| victim | p99 idle | p99 attacked | succeeded | errors |\n|---|---|---|---|---|\n")
	for i := range r.attacked {
		row := &r.attacked[i]
		fmt.Fprintf(&b, "| %s | %s | %s | %d | %s |\n", row.Workload, p99(&r.baseline[i]), p99(row), row.Succeeded, formatCounts(row.Errors))
	}
	fmt.Fprint(&b, "\n| node | peak resident memory | exited |\n|---|---|---|\n")
	for i, n := range r.nodes {
		fmt.Fprintf(&b, "| %d | %d MB | %t |\n", i, n.peakBytes/1e6, n.exited)
	}
	fmt.Fprintf(&b, "\nElections: %d. Emails sent: %d.\n", r.elections, r.emails)
	return b.String()
}

// formatCounts formats counts as a comma-separated list sorted by key.
func formatCounts[N int | uint64](counts map[string]N) string {
	if len(counts) == 0 {
		return "none"
	}
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d × %s", counts[key], key))
	}
	return strings.Join(parts, ", ")
}
