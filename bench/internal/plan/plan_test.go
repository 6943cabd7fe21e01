package plan

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/bench/internal/cluster"
)

func rng(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// describeAll returns a description of each injection in a schedule.
func describeAll(plan []Injection) []string {
	var all []string
	for _, s := range plan {
		all = append(all, fmt.Sprint(s, s.Seed))
	}
	return all
}

func TestSameSeedSamePlan(t *testing.T) {
	c := Config{Nodes: 3, Duration: time.Minute, Network: true, Wipe: true}
	a, errA := Generate(rng(7), c)
	b, errB := Generate(rng(7), c)
	if d := cmp.Diff(describeAll(a), describeAll(b)); d != "" || errA != nil || errB != nil {
		t.Errorf("%s %v %v", d, errA, errB)
	}
	other, err := Generate(rng(8), c)
	if err != nil || cmp.Equal(describeAll(a), describeAll(other)) {
		t.Errorf("seeds 7 and 8 generate the same plan: %v", err)
	}
}

func TestInjectionsDoNotOverlap(t *testing.T) {
	for seed := range uint64(300) {
		r := rng(seed)
		c := Config{Nodes: 3, Duration: time.Duration(100+r.IntN(120_000)) * time.Millisecond, Network: true}
		plan, err := Generate(r, c)
		if err != nil || len(plan) == 0 {
			t.Fatalf("seed %d: %v, %v", seed, plan, err)
		}
		var before time.Duration
		for _, s := range plan {
			if s.At <= before || s.For <= 0 || s.For > maxFaultDuration || s.At+s.For >= c.Duration {
				t.Fatalf("seed %d, %s: %s after %s", seed, c.Duration, s, before)
			}
			before = s.At + s.For
		}
	}
}

func namesOf(faults []Fault) []string {
	var names []string
	for _, f := range faults {
		names = append(names, f.Name)
	}
	return names
}

func TestOnlyPossibleFaultsAreGenerated(t *testing.T) {
	for _, tc := range []struct {
		config Config
		want   []string
	}{
		{Config{Nodes: 1}, []string{"kill leader", "kill all", "kill all twice", "pause leader", "rolling restart"}},
		{Config{Nodes: 3}, []string{"kill leader", "kill follower", "kill all", "kill all twice", "pause leader", "pause follower", "rolling restart"}},
		{Config{Nodes: 3, Wipe: true, Only: []string{"wipe follower", "cut one link"}}, []string{"wipe follower"}},
		{Config{Nodes: 3, Network: true, Wipe: true, Disks: true, Clock: true}, namesOf(Faults())},
	} {
		if d := cmp.Diff(tc.want, namesOf(tc.config.possible())); d != "" {
			t.Errorf("%+v: %s", tc.config, d)
		}
	}
	drawn := make(map[string]bool)
	for seed := range uint64(40) {
		plan, err := Generate(rng(seed), Config{Nodes: 3, Duration: time.Minute, Network: true, Wipe: true, Disks: true, Clock: true})
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range plan {
			drawn[s.Name] = true
		}
	}
	if len(drawn) != len(Faults()) {
		t.Errorf("only %d of %d faults were generated", len(drawn), len(Faults()))
	}
	if _, err := Generate(rng(1), Config{Nodes: 1, Duration: time.Second, Only: []string{"cut one link"}}); err == nil {
		t.Error("a link of one node was cut")
	}
}

func TestFaultsAreNamed(t *testing.T) {
	got, err := Parse([]string{"kill-leader", " cut one link"})
	if d := cmp.Diff([]string{"kill leader", "cut one link"}, got); d != "" || err != nil {
		t.Errorf("%s, %v", d, err)
	}
	if _, err := Parse([]string{"kill-everyone"}); err == nil {
		t.Error("an unknown fault was accepted")
	}
	for _, f := range Faults() {
		if f.Goal <= 0 {
			t.Errorf("%s has no goal", f)
		}
	}
}

func TestFaultsAreScheduled(t *testing.T) {
	three := Config{Nodes: 3, Duration: time.Minute}
	got, err := Schedule([]string{"kill-leader@10s", "rolling restart@30s"}, 5*time.Second, three)
	if err != nil || len(got) != 2 || got[0].String() != "kill leader at 10s for 5s" || got[1].String() != "rolling restart at 30s for 5s" {
		t.Errorf("%v, %v", got, err)
	}
	for _, wrong := range [][]string{nil, {"kill-leader"}, {"kill-leader@soon"}, {"kill-everyone@1s"}, {"kill-leader@1m"}, {"kill-leader@-1s"},
		{"isolate-leader@1s"}, {"kill-leader@10s", "kill-leader@12s"}} {
		if got, err := Schedule(wrong, 5*time.Second, three); err == nil {
			t.Errorf("%v: %v", wrong, got)
		}
	}
}

func TestTargetsAreDistinctValidNodes(t *testing.T) {
	for nodes := 1; nodes <= 5; nodes++ {
		unknown, known := make([][]cluster.Replica, nodes), make([][]cluster.Replica, nodes)
		known[nodes-1] = []cluster.Replica{{Partition: 1, Role: "leader"}}
		seen := make(map[int]bool)
		for pick := range uint64(60) {
			s := Injection{Seed: pick}
			v := s.ChooseTargets(known, cluster.AnyPartition)
			if v.Leader != nodes-1 || v.guessed || v.Follower < 0 || v.Follower >= nodes || nodes > 1 && v.Follower == v.Leader {
				t.Fatalf("%d nodes, pick %d: %+v", nodes, pick, v)
			}
			seen[v.Follower] = true
			if v := s.ChooseTargets(unknown, cluster.AnyPartition); !v.guessed || v.Leader >= nodes || !strings.Contains(s.Describe(v), "a guess") {
				t.Fatalf("%d nodes, pick %d: %+v", nodes, pick, v)
			}
		}
		if want := max(1, nodes-1); len(seen) != want {
			t.Errorf("%d nodes: %d distinct followers were targeted, want %d", nodes, len(seen), want)
		}
	}
}

func TestEveryFaultCanBeInjected(t *testing.T) {
	c, err := cluster.New(t.Context(), cluster.Config{Nodes: 3, Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range Faults() {
		if f.start == nil && f.during == nil {
			t.Errorf("%s does nothing", f)
		}
		// Skip faults that have no start hook. Also skip the clock fault, whose hook would start a
		// server process.
		if f.start == nil || f.requirement == requiresClock {
			continue
		}
		// The test cluster has no running nodes, no simulated network and no dedicated disks.
		// Network and disk faults therefore return an error, and all other faults do nothing.
		if err := f.start(c, Targets{Leader: 0, Follower: 1}); err != nil && !errors.Is(err, cluster.ErrNoNetwork) && !errors.Is(err, cluster.ErrNoDisk) {
			t.Errorf("%s: %v", f, err)
		}
	}
}
