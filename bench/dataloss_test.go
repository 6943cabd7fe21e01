package main

import (
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/fake"
)

// expectDetection runs a command with increasing durations until it fails with an error that
// contains want. The duration needed to detect a fault depends on the speed of the machine.
func expectDetection(t *testing.T, fault fake.Fault, want string, command func(d time.Duration) []string) {
	t.Helper()
	for d := 150 * time.Millisecond; ; d *= 2 {
		out, err := bench(t, fault, command(d)...)
		if err != nil && strings.Contains(err.Error(), want) {
			return
		}
		if d > 10*time.Second {
			t.Fatalf("%s: error %v, want %q; printed:\n%s", fault, err, want, out)
		}
	}
}

func TestCorruptResponsesAreDetected(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a workload against server processes")
	}
	expectDetection(t, fake.IgnoreCorruption, "returned corrupt data", func(d time.Duration) []string {
		return []string{"damage", "--trials", "6", "--clients", "4", "--write", d.String(), "--seed", "1"}
	})
}

// TestSoakDetectsLostWrites verifies that soak fails if killing all nodes loses an acknowledged
// write.
func TestSoakDetectsLostWrites(t *testing.T) {
	expectDetection(t, fake.LoseWrites, "is not linearizable", func(d time.Duration) []string {
		return []string{"soak", "--single", "--nodes", "1", "--schedules", "1", "--duration", d.String(), "--faults", "kill-all", "--clients", "8", "--think", "0"}
	})
}
