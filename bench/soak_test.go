package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/fake"
	"github.com/trellisdb/trellis/bench/internal/history"
	"github.com/trellisdb/trellis/bench/internal/plan"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// TestHelpDoesNotRevealEnvironment verifies that no flag's default value is taken from the
// environment.
func TestHelpDoesNotRevealEnvironment(t *testing.T) {
	const mark = "only-the-environment-knows"
	t.Setenv("TRELLIS_SUPERUSER_NAME", mark)
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", mark)
	for _, c := range root().Commands() {
		if text := c.UsageString(); strings.Contains(text, mark) {
			t.Errorf("bench %s --help:\n%s", c.Name(), text)
		}
	}
}

func TestGapsAreCheckedAgainstGoals(t *testing.T) {
	h := &history.History{Acks: []history.Ack{{At: time.Second}, {At: 4 * time.Second}, {At: 5 * time.Second, App: 1}}}
	of := func(name string, led ...bool) faultWindow {
		i := slices.IndexFunc(plan.Faults(), func(f plan.Fault) bool { return f.Name == name })
		return faultWindow{Fault: plan.Faults()[i], from: 500 * time.Millisecond, to: 4500 * time.Millisecond, led: led}
	}
	var g gapTable
	if gap := g.add(h, of("kill leader", true, false), 2); gap != "4s" {
		t.Errorf("gap %s", gap)
	}
	if gap := g.add(h, of("kill follower", true), 1); !strings.Contains(gap, "does not count") || len(g["kill follower"].all) > 0 {
		t.Errorf("follower fault recorded gap %s for an application whose leader was the target", gap)
	}
	if gap := g.add(h, faultWindow{Fault: noFault(), from: 3900 * time.Millisecond, to: 4100 * time.Millisecond}, 1); gap != "100ms" {
		t.Errorf("gap without a fault is %s", gap)
	}
	if err := g.checkGoals(3); err == nil || !strings.Contains(err.Error(), "kill leader") || strings.Contains(err.Error(), "no fault:") {
		t.Errorf("error %v", err)
	}
	if err := g.checkGoals(1); err != nil {
		t.Errorf("three-node goals were applied to a single node: %v", err)
	}
	var out strings.Builder
	g.writeMarkdown(&out, 3)
	if !strings.Contains(out.String(), "| kill leader | 1 | 4s | 4s | 2.5s | 1 | 4s | 4s |") {
		t.Errorf("printed:\n%s", out.String())
	}
}

func TestRemainingCopyIsDetected(t *testing.T) {
	routes := map[string]int{"acme/shop": 2, "acme/blog": 2}
	replicas := []server.Digest{{Partition: 0, Applications: 1}, {Partition: 1}, {Partition: 2, Applications: 2}}
	if err := checkCopies(routes, replicas); err != nil {
		t.Error(err)
	}
	if checkCopies(routes, append(replicas, server.Digest{Partition: 1, Applications: 1})) == nil {
		t.Error("a copy in the source partition was accepted")
	}
}

func TestSoakPassesOnCorrectServer(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a workload against server processes")
	}
	out, err := bench(t, fake.None, "soak", "--single", "--nodes", "1", "--schedules", "2", "--duration", "400ms", "--seed", "3", "--faults", "kill-all,kill-all-twice,pause-leader,rolling-restart")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, want := range []string{"schedule 1: ", "operations on", "| no fault | 2 |", "not linear"} {
		if strings.Contains(out, want) != (want != "not linear") {
			t.Errorf("%q in:\n%s", want, out)
		}
	}
}

// TestSoakDetectsViolations verifies that the soak command detects a misbehaving server. It covers
// only faults whose detection does not depend on the number of requests sent. Faults that require
// the linearizability checker are tested in bench/internal/history, with a fixed number of
// requests.
func TestSoakDetectsViolations(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a workload against server processes")
	}
	for fault, want := range map[fake.Fault]string{fake.WrongCount: "a scan found", fake.FailCheck: "check of node 0 failed"} {
		out, err := bench(t, fault, "soak", "--single", "--nodes", "1", "--schedules", "2", "--duration", "150ms", "--seed", "3", "--faults", "pause-leader", "--clients", "2")
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "reproduce with --seed 3 --first 0") || strings.Contains(err.Error(), "schedule 1") {
			t.Errorf("%s: error %v\n%s", fault, err, out)
		}
	}
}

func TestSoakContinuesAfterFailure(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a workload against server processes")
	}
	_, err := bench(t, fake.FailCheck, "soak", "--single", "--nodes", "1", "--schedules", "2", "--duration", "100ms", "--faults", "pause-leader", "--keep-going", "--clients", "1")
	if err == nil || !strings.Contains(err.Error(), "schedule 0") || !strings.Contains(err.Error(), "schedule 1") {
		t.Errorf("error %v", err)
	}
}

func TestSoakRejectsInvalidFlags(t *testing.T) {
	for _, args := range [][]string{{"--schedules", "0"}, {"--faults", "flood"}, {"--nodes", "9"}, {"--nodes", "1", "--faults", "cut-one-link"}} {
		if _, err := bench(t, fake.None, append([]string{"soak", "--single", "--duration", "100ms"}, args...)...); err == nil {
			t.Errorf("%v was accepted", args)
		}
	}
}
