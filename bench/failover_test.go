package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/fake"
)

func TestFailoverMeasuresDowntime(t *testing.T) {
	page := filepath.Join(t.TempDir(), "report.html")
	// The report must show an outage, because the fake server has no leader election and serves no
	// requests until the killed leader is restarted.
	row := regexp.MustCompile(`\| kill leader \(node 1\) \| \S+ s \| \S+ s \| (\S+) s \| (\S+) s \|`)
	// Retry with longer durations, because on a busy machine a short measurement can finish before
	// the fault is injected.
	for d := time.Second; ; d *= 2 {
		out, err := bench(t, fake.None, "failover", "--duration", d.String(), "--warm-up", "10ms", "--faults", "kill-leader@100ms", "--lasting", "200ms", "--connections", "3",
			"--workloads", "get-id,create", "--entities", "50", "--html", page)
		if err != nil {
			t.Fatal(err)
		}
		gaps := row.FindStringSubmatch(out)
		if gaps == nil {
			t.Fatalf("report has no row for the fault:\n%s", out)
		}
		if gaps[1] >= "0.20" && gaps[2] >= "0.20" {
			break
		}
		if d > time.Minute {
			t.Fatalf("no downtime was measured:\n%s", out)
		}
	}
	if text, err := os.ReadFile(page); err != nil || strings.Count(string(text), `class="mark"`) != 2 {
		t.Errorf("the fault is not in both plots: %v\n%s", err, text)
	}
	for _, wrong := range [][]string{{"--faults", "kill-leader"}, {"--rate", "0"}, {"--connections", "1,2"}} {
		if _, err := bench(t, fake.None, append([]string{"failover"}, wrong...)...); err == nil {
			t.Errorf("%v was accepted", wrong)
		}
	}
}
