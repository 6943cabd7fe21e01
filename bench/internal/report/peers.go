package report

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// Peers is the report of the peers command. In each pair, This is the measurement of Trellis, and
// Against is the measurement of the baseline, or empty if there is none.
type Peers struct {
	Comparison
}

// AddRound adds the row of Trellis and, if there is a second row, that of the baseline.
func (r *Peers) AddRound(rows []Row) {
	var pair [2]Row
	copy(pair[:], rows)
	r.Add(pair[0], pair[1])
}

// WriteMarkdown writes the medians of all rounds as a table.
func (r *Peers) WriteMarkdown(w io.Writer) error {
	var b strings.Builder
	r.markdown(&b, "Large collections")
	b.WriteString("\n| workload | connections | Trellis requests/s | p50 µs | CPU µs | baseline requests/s | p50 µs | CPU µs | throughput ratio | CPU ratio |\n")
	b.WriteString("|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	for i, p := range r.Pairs {
		same := func(o Pair) bool {
			return o.This.Workload == p.This.Workload && o.This.Connections == p.This.Connections
		}
		if slices.ContainsFunc(r.Pairs[:i], same) {
			continue
		}
		var columns [8][]float64
		for _, o := range r.Pairs {
			for k, v := range o.peerColumns() {
				if same(o) && v > 0 {
					columns[k] = append(columns[k], v)
				}
			}
		}
		fmt.Fprintf(&b, "| %s | %d |", p.This.Workload, p.This.Connections)
		for k, values := range columns {
			switch median := medianInterval(values).Median; {
			case len(values) == 0:
				b.WriteString(" – |")
			case k < len(columns)-2:
				fmt.Fprintf(&b, " %.0f |", median)
			default:
				fmt.Fprintf(&b, " %.3g× |", median)
			}
		}
		b.WriteString("\n")
	}
	b.WriteString("\nEach value is the median of all rounds. CPU is the server's CPU time per request. A ratio above 1 means that Trellis is faster.\n")
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}

// peerColumns returns the values of one round in a [Peers] table. A value is unknown unless
// it is positive.
func (p Pair) peerColumns() [8]float64 {
	ratio := func(a, b float64) float64 {
		if b <= 0 {
			return 0
		}
		return a / b
	}
	return [...]float64{
		p.This.Throughput, p.This.Latency.P50, 1000 * p.This.Usage.ServerCPU,
		p.Against.Throughput, p.Against.Latency.P50, 1000 * p.Against.Usage.ServerCPU,
		ratio(p.This.Throughput, p.Against.Throughput), ratio(p.Against.Usage.ServerCPU, p.This.Usage.ServerCPU),
	}
}
