package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// rankedRow summarizes all rounds of one workload and baseline.
type rankedRow struct {
	Pair                              // the first round
	trellis, baseline, ratios, writes []float64
}

// ranking returns the comparisons in descending order of the ratio of their CPU times. Those
// without a ratio come last.
func (r *Peers) ranking() []rankedRow {
	var rows []rankedRow
	for _, p := range r.Pairs {
		i := slices.IndexFunc(rows, func(row rankedRow) bool { return row.sameBaseline(p) })
		if i < 0 {
			i = len(rows)
			rows = append(rows, rankedRow{Pair: p})
		}
		row := &rows[i]
		trellis, baseline := p.This.Usage.ServerCPU, p.Against.Usage.ServerCPU
		row.writes = append(row.writes, p.This.BackgroundWrites)
		if trellis > 0 && baseline > 0 {
			row.trellis = append(row.trellis, trellis)
			row.baseline = append(row.baseline, baseline)
			row.ratios = append(row.ratios, trellis/baseline)
		}
	}
	slices.SortStableFunc(rows, func(a, b rankedRow) int { return cmp.Compare(medianOf(b.ratios), medianOf(a.ratios)) })
	return rows
}

func medianOf(values []float64) float64 { return medianInterval(values).Median }

// writeRanking writes a table of the rows that have a ratio, if there are any.
func (r *Peers) writeRanking(b *strings.Builder, rows []rankedRow) {
	if len(rows) == 0 || len(rows[0].ratios) == 0 {
		return
	}
	b.WriteString("\n| workload, worst first | connections | baseline | Trellis CPU ms | baseline CPU ms | times the baseline | spread | target | writes/s |\n")
	b.WriteString("|---|--:|---|--:|--:|--:|--:|---|--:|\n")
	for _, row := range rows {
		if len(row.ratios) == 0 {
			break
		}
		ratio := medianOf(row.ratios)
		verdict := "–"
		if target, ok := r.Targets[row.This.Workload]; ok && ratio <= target {
			verdict = fmt.Sprintf("%g, met", target)
		} else if ok {
			verdict = fmt.Sprintf("%g, **missed**", target)
		}
		fmt.Fprintf(b, "| %s | %d | %s | %.3f | %.3f | %.2f | %.2f–%.2f | %s | %.0f |\n", row.This.Workload, row.This.Connections, row.Against.Label,
			medianOf(row.trellis), medianOf(row.baseline), ratio, slices.Min(row.ratios), slices.Max(row.ratios), verdict, medianOf(row.writes))
	}
	b.WriteString("\nThis table divides Trellis's CPU time by the baseline's, so lower is better. The spread is the range of all rounds. " +
		"The last column is the rate of background writes that Trellis sustained.\n")
}
