package report

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
)

// Peers is the report of the peers command. In each pair, This is the measurement of Trellis, and
// Against is the measurement of the baseline, or empty if there is none.
type Peers struct {
	Comparison
	// Targets holds the highest acceptable ratio of Trellis's CPU time to the baseline's, by workload.
	Targets map[string]float64 `json:"targets,omitempty"`
}

// AddRound adds one pair for each baseline. The first row is that of Trellis.
func (r *Peers) AddRound(rows []Row) {
	if len(rows) == 1 {
		r.Pairs = append(r.Pairs, Pair{This: rows[0]})
	}
	for _, baseline := range rows[1:] {
		r.Pairs = append(r.Pairs, Pair{rows[0], baseline})
	}
}

// sameBaseline reports whether both pairs have the same load and the same baseline.
func (p Pair) sameBaseline(o Pair) bool { return p.sameLoad(o) && p.Against.Label == o.Against.Label }

// plots returns the throughput and the p99 latency over time, for the last round of each workload.
func (r *Peers) plots() []plot {
	var plots []plot
	for i, p := range r.Pairs {
		if slices.ContainsFunc(r.Pairs[i+1:], p.sameLoad) || len(p.This.Timeline) < 2 {
			continue
		}
		rows := []Row{p.This}
		for j, o := range r.Pairs {
			if p.sameLoad(o) && !slices.ContainsFunc(r.Pairs[j+1:], o.sameBaseline) {
				rows = append(rows, o.Against)
			}
		}
		title := fmt.Sprintf("%s, %d connections: ", p.This.Workload, p.This.Connections)
		seconds := linearTicks(math.Round(p.This.Seconds))
		rate := plot{Title: title + "requests per second over time (s)", X: seconds}
		p99 := plot{Title: title + "p99 latency (ms) over time (s)", X: seconds}
		for _, row := range rows {
			for _, m := range row.Timeline {
				rate.add(row.Label, point{m.Seconds, m.Throughput})
				p99.add(row.Label, point{m.Seconds, m.P99 / 1000})
			}
		}
		plots = append(plots, rate, p99)
	}
	return plots
}

// WriteMarkdown writes the medians of all rounds as tables, with one row for each baseline.
func (r *Peers) WriteMarkdown(w io.Writer) error {
	var b strings.Builder
	r.markdown(&b, "Large collections")
	b.WriteString("\n| workload | connections | baseline | Trellis requests/s | p50 µs | p99 µs | max µs | CPU µs |" +
		" baseline requests/s | p50 µs | p99 µs | max µs | CPU µs | throughput ratio | CPU ratio |\n")
	b.WriteString("|---|--:|---" + strings.Repeat("|--:", numPeerColumns) + "|\n")
	ranking := r.ranking()
	for _, p := range ranking {
		var columns [numPeerColumns][]float64
		for _, o := range r.Pairs {
			for k, v := range o.peerColumns() {
				if p.sameBaseline(o) && v > 0 {
					columns[k] = append(columns[k], v)
				}
			}
		}
		fmt.Fprintf(&b, "| %s | %d | %s |", p.This.Workload, p.This.Connections, cmp.Or(p.Against.Label, "–"))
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
	r.writeRanking(&b, ranking)
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}

const numPeerColumns = 12

// peerColumns returns the values of one round in a [Peers] table. A value is unknown unless
// it is positive.
func (p Pair) peerColumns() [numPeerColumns]float64 {
	ratio := func(a, b float64) float64 {
		if b <= 0 {
			return 0
		}
		return a / b
	}
	return [...]float64{
		p.This.Throughput, p.This.Latency.P50, p.This.Latency.P99, p.This.Latency.Max, 1000 * p.This.Usage.ServerCPU,
		p.Against.Throughput, p.Against.Latency.P50, p.Against.Latency.P99, p.Against.Latency.Max, 1000 * p.Against.Usage.ServerCPU,
		ratio(p.This.Throughput, p.Against.Throughput), ratio(p.Against.Usage.ServerCPU, p.This.Usage.ServerCPU),
	}
}
