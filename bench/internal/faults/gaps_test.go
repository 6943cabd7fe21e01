package faults

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/history"
	"github.com/trellisdb/trellis/bench/internal/plan"
)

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
