package main

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/fake"
)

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
