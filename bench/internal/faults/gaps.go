package faults

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/trellisdb/trellis/bench/internal/history"
	"github.com/trellisdb/trellis/bench/internal/plan"
)

// noFault returns a placeholder fault. The report uses it to label the period before the first real
// fault.
func noFault() plan.Fault {
	return plan.Fault{Name: "no fault", Victim: plan.All, Goal: 500 * time.Millisecond}
}

// faultDuringMove returns the label for faults that interrupt a move. They have no goal, because
// a fenced application depends on three partitions.
func faultDuringMove() plan.Fault {
	return plan.Fault{Name: "any fault during a move", Victim: plan.All}
}

// faultWindow is the period from one fault to the next. Write gaps (periods without an acknowledged
// write) in the window are attributed to the fault that starts it.
type faultWindow struct {
	plan.Fault
	description      string
	injected, healed time.Duration
	from, to         time.Duration
	led              []bool // for each application, whether the fault targeted the leader of the application's partition
}

// appliesTo reports whether the fault counts toward an application's results. A fault that is meant
// to affect a follower does not count if the chosen node happened to be the leader of that
// application's partition.
func (w faultWindow) appliesTo(app int) bool {
	return w.Victim != plan.Follower || app >= len(w.led) || !w.led[app]
}

// gapSamples holds, for each occurrence of a fault, the longest period without an acknowledged
// write.
type gapSamples struct {
	all []time.Duration // longest gap across all applications
	// unaffected is recorded only for faults that target a leader. It holds the longest gap among
	// the applications whose partitions were led by other nodes.
	unaffected []time.Duration
}

// gapTable maps each fault name to the write gaps (periods without an acknowledged write) that the
// fault caused.
type gapTable map[string]*gapSamples

// add records the write gaps in a fault window and returns the longest gap, formatted for display.
// It records nothing if the fault applies to none of the applications.
func (g *gapTable) add(h *history.History, w faultWindow, apps int) string {
	if *g == nil {
		*g = make(gapTable)
	}
	samples := (*g)[w.Name]
	if samples == nil {
		samples = &gapSamples{}
		(*g)[w.Name] = samples
	}
	var all, unaffected []time.Duration
	for app := range apps {
		if !w.appliesTo(app) {
			continue
		}
		gap := h.Gap(app, w.from, w.to)
		all = append(all, gap)
		if w.Victim == plan.Leader && app < len(w.led) && !w.led[app] {
			unaffected = append(unaffected, gap)
		}
	}
	if len(all) == 0 {
		return "does not count: the node was the leader for all applications"
	}
	samples.all = append(samples.all, slices.Max(all))
	if len(unaffected) > 0 {
		samples.unaffected = append(samples.unaffected, slices.Max(unaffected))
	}
	return slices.Max(all).Round(time.Millisecond).String()
}

// gapGoal returns the longest acceptable write gap for a fault, or 0 if there is no goal. Faults
// have no goal in a cluster of fewer than three nodes, because such a cluster cannot tolerate a
// node failure.
func gapGoal(f plan.Fault, nodes int) time.Duration {
	if nodes < 3 && f.Name != noFault().Name {
		return 0
	}
	return f.Goal
}

// formatGaps returns the median and the maximum of the durations as two table cells. It sorts its
// argument.
func formatGaps(all []time.Duration) string {
	if len(all) == 0 {
		return "– | –"
	}
	slices.Sort(all)
	return fmt.Sprintf("%s | %s", all[len(all)/2].Round(time.Millisecond), all[len(all)-1].Round(time.Millisecond))
}

// writeMarkdown writes the gap table to out as Markdown.
func (g gapTable) writeMarkdown(out io.Writer, nodes int) {
	fmt.Fprint(out, "\n| fault | count | median gap | longest gap | goal | over goal | median gap (other leader) | longest gap (other leader) |\n|---|---|---|---|---|---|---|---|\n")
	for _, f := range append([]plan.Fault{noFault(), faultDuringMove()}, plan.Faults()...) {
		samples := g[f.Name]
		if samples == nil || len(samples.all) == 0 {
			continue
		}
		goal := gapGoal(f, nodes)
		limit := "–"
		over := "–"
		if goal > 0 {
			late := slices.DeleteFunc(slices.Clone(samples.all), func(gap time.Duration) bool { return gap <= goal })
			limit, over = goal.String(), fmt.Sprint(len(late))
		}
		fmt.Fprintf(out, "| %s | %d | %s | %s | %s | %s |\n", f, len(samples.all), formatGaps(samples.all), limit, over, formatGaps(samples.unaffected))
	}
}

// checkGoals returns an error if any write gap exceeds the goal for its fault.
func (g gapTable) checkGoals(nodes int) error {
	var err error
	for _, f := range append([]plan.Fault{noFault()}, plan.Faults()...) {
		goal := gapGoal(f, nodes)
		samples := g[f.Name]
		hasSamples := samples != nil && len(samples.all) > 0
		if goal > 0 && hasSamples && slices.Max(samples.all) > goal {
			err = errors.Join(err, fmt.Errorf("%s: no write was acknowledged for %s, which exceeds the goal of %s", f, slices.Max(samples.all), goal))
		}
	}
	return err
}
