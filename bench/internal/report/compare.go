package report

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// Comparison holds paired measurements of the same workloads on two builds.
type Comparison struct {
	Head
	Pairs []Pair `json:"pairs"`
}

// Pair holds two measurements of the same workload, one for each of the compared builds, taken one
// directly after the other.
type Pair struct {
	This    Row `json:"this"`
	Against Row `json:"against"`
}

// sameLoad reports whether both pairs have the same workload and number of connections.
func (p Pair) sameLoad(o Pair) bool {
	return o.This.Workload == p.This.Workload && o.This.Connections == p.This.Connections
}

// Add appends a pair of measurements to the comparison. It discards their per-interval statistics,
// because the measurements are too short for those to be useful.
func (c *Comparison) Add(this, against Row) {
	this.Timeline, against.Timeline = nil, nil
	c.Pairs = append(c.Pairs, Pair{this, against})
}

// Interval is a median with a confidence interval of at least 95%. Computing the interval requires
// at least six values. With fewer, Valid is false, and Low and High are the minimum and maximum.
type Interval struct {
	Median, Low, High float64
	Valid             bool
}

// medianInterval sorts values and returns their median with a confidence interval. It uses the sign
// test, which makes no assumption about the distribution: the probability that the true median is
// below the k'th smallest of n values equals the probability of fewer than k heads in n fair coin
// tosses.
func medianInterval(values []float64) Interval {
	slices.Sort(values)
	n := len(values)
	if n == 0 {
		return Interval{}
	}
	i := Interval{Median: (values[(n-1)/2] + values[n/2]) / 2, Low: values[0], High: values[n-1]}
	tail, combinations := 0.0, 1.0 // tail is the probability of at most k heads, and combinations is n choose k.
	for k := 0; k < n/2; k++ {
		probability := combinations
		for range n {
			probability /= 2
		}
		tail += probability
		if tail > 0.025 {
			break
		}
		i.Low = values[k]
		i.High = values[n-1-k]
		i.Valid = true
		combinations = combinations * float64(n-k) / float64(k+1)
	}
	return i
}

// String formats the median and its confidence interval. It appends an up arrow if the whole
// interval is above 1, or a down arrow if the whole interval is below 1.
func (i Interval) String() string {
	switch {
	case i.Median == 0:
		return "–"
	case i.Valid && i.Low > 1:
		return fmt.Sprintf("%.2f (%.2f–%.2f) ▲", i.Median, i.Low, i.High)
	case i.Valid && i.High < 1:
		return fmt.Sprintf("%.2f (%.2f–%.2f) ▼", i.Median, i.Low, i.High)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", i.Median, i.Low, i.High)
}

// Ratio compares the two builds on one workload and connection count. For each pair of
// measurements, it divides the metric of the build under test by that of the reference build. It
// returns the median of these ratios and its confidence interval.
func (c *Comparison) Ratio(workload string, connections int, metric func(Row) float64) Interval {
	var ratios []float64
	for _, p := range c.Pairs {
		if p.This.Workload != workload || p.This.Connections != connections {
			continue
		}
		if metric(p.This) > 0 && metric(p.Against) > 0 {
			ratios = append(ratios, metric(p.This)/metric(p.Against))
		}
	}
	return medianInterval(ratios)
}

// WriteMarkdown writes the ratios as a table.
func (c *Comparison) WriteMarkdown(w io.Writer) error {
	var b strings.Builder
	c.markdown(&b, "Comparison")
	b.WriteString("\n| workload | connections | throughput | p50 | p99 | server CPU | pairs | errors |\n|---|--:|---|---|---|---|--:|--:|\n")
	for i, p := range c.Pairs {
		if slices.ContainsFunc(c.Pairs[:i], p.sameLoad) {
			continue
		}
		pairs, failed := 0, uint64(0)
		for _, o := range c.Pairs {
			if p.sameLoad(o) {
				pairs++
				failed += o.This.Attempts - o.This.Succeeded + o.Against.Attempts - o.Against.Succeeded
			}
		}
		fmt.Fprintf(&b, "| %s | %d |", p.This.Workload, p.This.Connections)
		for _, metric := range []func(Row) float64{
			func(r Row) float64 { return r.Throughput },
			func(r Row) float64 { return r.Latency.P50 },
			func(r Row) float64 { return r.Latency.P99 },
			func(r Row) float64 { return r.Usage.ServerCPU },
		} {
			fmt.Fprintf(&b, " %s |", c.Ratio(p.This.Workload, p.This.Connections, metric))
		}
		fmt.Fprintf(&b, " %d | %d |\n", pairs, failed)
	}
	b.WriteString("\nEach value is the ratio of this build to the other build: the median of all pairs, with its 95 percent confidence interval in parentheses. " +
		"An arrow marks a statistically significant increase or decrease.\n")
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}
