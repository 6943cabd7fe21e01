//go:build unix

package raftfsm

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
)

var (
	costSearch    = flag.Duration("cost-search", 0, "how long BenchmarkCostPerUnit searches for the most underpriced command")
	costWorkloads = flag.String("cost-workloads", "", "comma-separated workloads that BenchmarkCostPerUnit measures instead of its own")
)

const (
	maxCostRatio    = 5 // highest allowed CPU time per unit, relative to an ordinary create
	costAttempts    = 4 // number of measurements that must all exceed maxCostRatio
	baselineSamples = 5
)

// cost is the measured cost of applying and committing the command of a workload.
type cost struct {
	workload  workload
	units     work.Units
	cpu       time.Duration   // CPU time of the applying thread
	allocated uint64          // bytes allocated
	rejection string          // message of the first error; empty if the command succeeded
	kinds     []command.Kind  // kinds of the command and of its nested operations
	policies  map[string]bool // names of the policies of its writes
	ratio     float64         // nanosPerUnit relative to an ordinary create
}

// nanosPerUnit returns the CPU time per work unit, in nanoseconds. It adds a constant to the number
// of units so that the overhead of committing a log entry does not dominate the result for cheap
// commands.
func (c cost) nanosPerUnit() float64 { return float64(c.cpu) / float64(c.units+work.Millisecond) }

func threadCPU(t testing.TB) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts); err != nil {
		t.Fatal(err)
	}
	return time.Duration(ts.Nano())
}

// cleanupScope collects cleanup functions, so that a search can close each database after use.
type cleanupScope struct {
	testing.TB
	cleanups []func()
}

func (s *cleanupScope) Cleanup(f func()) { s.cleanups = append(s.cleanups, f) }

func (s *cleanupScope) close() {
	for _, f := range slices.Backward(s.cleanups) {
		f()
	}
}

// measure applies the command of a workload, and checks its work, its allocations and the number of
// keys that it writes. The work is below the ceiling, so the others are below a multiple of it.
func (w workload) measure(t testing.TB) cost {
	scope := &cleanupScope{TB: t}
	defer scope.close()
	f, cmd := w.prepare(scope)
	return measureCommand(f, w, cmd)
}

// measureCommand applies the command that a workload has prepared.
func measureCommand(f *fixture, w workload, cmd command.Command) cost {
	t := f.t
	c := cost{workload: w, policies: map[string]bool{}}
	f.machine.tx.Writer.OnWrite = func(p write.Policy) { c.policies[p.Name] = true }
	for op := range command.All(commandtest.At(protocol.Newest, cmd).Op) {
		c.kinds = append(c.kinds, command.KindOf(op))
	}
	keysBefore := f.machine.tx.Batch.Writes()
	f.index++
	entry := entryOf(f.index, cmd)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	start := threadCPU(t)
	outcomes, ok := f.machine.Apply(entry).([]command.Outcome)
	cpu := threadCPU(t) - start
	runtime.ReadMemStats(&after)
	if !ok {
		t.Fatalf("%v: halted: %v", w, f.halted)
	}
	c.units = outcomes[0].Work
	c.cpu = cpu
	c.allocated = after.TotalAlloc - before.TotalAlloc
	if out := outcomes[0]; out.Fault != nil {
		c.rejection = out.Fault.Message
	} else if len(out.Errors) > 0 {
		c.rejection = out.Errors[0].Message
	}
	// Allow a margin, because reads and small writes are charged only after they happen and can
	// overshoot the budget.
	if c.units > allowedWork(&cmd)+command.Slice(cmd.Budget) {
		t.Errorf("%v: used %d units of a budget of %d", w, c.units, cmd.Budget)
	}
	// Allow an extra 48 MiB for memtables and compactions, which allocate concurrently.
	if most := 2*uint64(c.units) + 48<<20; c.allocated > most {
		t.Errorf("%v: allocated %d bytes for %d units", w, c.allocated, c.units)
	}
	// A key costs PriceSet. An entity also has a few unmetered keys, such as its journal entry, and an
	// entry has those of the counters and the deduplication window.
	keys := f.machine.tx.Batch.Writes() - keysBefore
	if work.Units(keys) > 2*c.units/txn.PriceSet+100 {
		t.Errorf("%v: wrote %d keys for %d units", w, keys, c.units)
	}
	return c
}

// allowedWork returns the limit of the largest allowance that a command can use to write an entity.
// The deletion of an entity has no such limit, but costs about as much as the write that stored it.
func allowedWork(cmd *command.Command) work.Units {
	switch cmd.Kind() {
	case command.KindReindexStep, command.KindImportEntities, command.KindRestoreEntities:
		return 2*cmd.Budget + command.Slice(cmd.Budget) // work.LargeEntity
	case command.KindBuildStep, command.KindCascade, command.KindDropEdges:
		return 3 * cmd.Budget // work.Rewrite
	case command.KindChangeAccount:
		return 3 * cmd.Budget // work.Account
	default:
		return cmd.Budget
	}
}

// hostileWorkloads lists known attacks and the workloads with the highest measured cost per unit.
var hostileWorkloads = []string{
	"steal owner members short-names zeros 1MB x500",
	"create composites cube short-names integers 10B x500",
	"update composites cube short-names words 10B x8",
	"create default members short-names han 250kB x1",
	"create default array short-names subnormals 1MB x1",
	"create fields objects short-names zeros 1MB x1",
	"create default deep short-names blobs 5MB x1",
	"batch-add unindexed members escaped-names zeros 30kB x8",
	"batch-check wide-rules array short-names uuids 250kB x500",
	"events default members short-names zeros 1kB x1",
	"create search string short-names han 250kB x8",
	"update search string short-names thai 30kB x8",
	"create keys string short-names han 1MB x1",
	"update keys members escaped-names zeros 30kB x8",
	"create references members short-names zeros 250kB x8",
	"cold-update referrers members short-names zeros 10B x8",
	"cold-update references members short-names zeros 10B x60",
	"commit-queries default array short-names subnormals 1kB x8",
	"commit-settings fields members short-names zeros 10B x500",
	"configure referrers members short-names zeros 10B x60",
	"update any array short-names empty-objects 250kB x8",
	"create any array short-names points 250kB x8",
	"create coordinates array short-names empty-objects 250kB x8",
	"create coordinates array short-names points 250kB x8",
	"convert-times default array short-names zeros 1MB x1",
	"settings heirs members short-names zeros 10B x60",
	"configure heirs members short-names zeros 10B x60",
	"hook default members short-names zeros 250kB x1",
	"team-member default string short-names blobs 5MB x1",
	"site-deploy default string short-names blobs 1MB x1",
	"recover-account default members short-names zeros 250kB x500",
	"recover-account default string short-names blobs 1MB x1",
	"batch-add composites cube short-names integers 1MB x500 move unindexed",
	"clear-references references objects escaped-names blobs 5MB x60 cascade unindexed",
	"clear-references any nested long-names blobs 5MB x8 build keys",
	"follow-ups default nested long-names strings 5MB x8",
}

// FuzzCostPerUnit searches for commands that exceed their work budget or allocate more memory than
// they are charged for. BenchmarkCostPerUnit performs a similar search for excessive CPU time.
func FuzzCostPerUnit(f *testing.F) {
	for _, s := range hostileWorkloads[:testscale.Pick(2, len(hostileWorkloads))] {
		w := parseWorkload(s)
		f.Add(w[:])
	}
	f.Fuzz(func(t *testing.T, genes []byte) {
		var w workload
		copy(w[:], genes)
		w.measure(t)
	})
}

// typicalWorkloads returns a workload for every operation, and an update under all settings.
func typicalWorkloads(shape string) (list []workload) {
	for _, op := range workloadOps {
		list = append(list, parseWorkload(op.name+" default "+shape))
	}
	for _, settings := range workloadSettings[1:] {
		list = append(list, parseWorkload("update "+settings.name+" "+shape))
	}
	return list
}

// TestCostPerUnit verifies that BenchmarkCostPerUnit covers every kind of command that is not
// listed in unsearchedKinds, and that its commands succeed unless they are too large.
func TestCostPerUnit(t *testing.T) {
	covered := map[command.Kind]bool{}
	for _, w := range typicalWorkloads("members short-names strings 10B x1") {
		c := w.measure(t)
		if c.rejection != "" {
			t.Errorf("%v: %s", w, c.rejection)
		}
		for _, kind := range c.kinds {
			covered[kind] = true
		}
	}
	for reason, kinds := range unsearchedKinds {
		for _, kind := range kinds {
			if covered[kind] {
				t.Errorf("kind %d is already covered; remove it from %q", kind, reason)
			}
			covered[kind] = true
		}
	}
	for i := range 256 {
		if kind := command.Kind(i); kind.Protocol() != 0 && !covered[kind] {
			t.Errorf("kind %d needs a workload in featureOps or a reason in unsearchedKinds", kind)
		}
	}
}

// BenchmarkCostPerUnit fails if a command takes more than maxCostRatio times the CPU time per work
// unit of an ordinary create. It measures the typical and the hostile workloads. For the duration
// of -cost-search, it then mutates the worst workloads and generates random ones. "make cost" runs
// it.
func BenchmarkCostPerUnit(b *testing.B) {
	ordinary := parseWorkload("create default members short-names strings 1kB x500")
	var samples []float64
	// baseline takes another sample and returns the median, which follows the machine's load.
	baseline := func() float64 {
		samples = append(samples, ordinary.measure(b).nanosPerUnit())
		recent := slices.Sorted(slices.Values(samples[max(0, len(samples)-baselineSamples):]))
		return recent[len(recent)/2]
	}
	var base float64
	for range baselineSamples {
		base = baseline()
	}
	var costs []cost
	seen := map[string]bool{}
	try := func(w workload) {
		if seen[w.String()] {
			return
		}
		seen[w.String()] = true
		c := w.measure(b)
		c.ratio = c.nanosPerUnit() / base
		// Noise only adds time, so the best of several attempts counts.
		for attempt := 1; attempt < costAttempts && c.ratio > maxCostRatio; attempt++ {
			base, c.cpu = baseline(), min(c.cpu, w.measure(b).cpu)
			c.ratio = c.nanosPerUnit() / base
		}
		if c.ratio > maxCostRatio {
			b.Errorf("%q takes %.1f times the CPU time per unit of a create, want at most %d", w, c.ratio, maxCostRatio)
		}
		costs = append(costs, c)
		slices.SortFunc(costs, func(a, b cost) int { return cmp.Compare(b.ratio, a.ratio) })
	}
	names := strings.Split(*costWorkloads, ",")
	if *costWorkloads == "" {
		names = hostileWorkloads
		for _, w := range typicalWorkloads("members short-names words 1kB x500") {
			try(w)
		}
		for _, w := range crossedWorkloads() {
			try(w)
		}
	}
	for _, name := range names {
		try(parseWorkload(name))
	}
	for deadline := time.Now().Add(*costSearch); time.Now().Before(deadline); {
		w := costs[rand.IntN(min(len(costs), 20))].workload
		mutated, all := rand.IntN(len(w)), rand.IntN(2) == 0
		for i := range w {
			if all || i == mutated {
				w[i] = byte(rand.Uint32())
			}
		}
		try(w)
	}
	b.ReportMetric(costs[0].ratio, "worst-ratio")
	b.Logf("a create takes %.2f ns/unit; the highest ratios of %d workloads are:", base, len(costs))
	for _, c := range costs[:min(len(costs), 20)] {
		b.Logf("%5.1f  CPU %4d ms  charged %4d ms  allocated %4d MB  rejected %-5t  %v",
			c.ratio, c.cpu.Milliseconds(), c.units/work.Millisecond, c.allocated>>20, c.rejection != "", c.workload)
	}
}
