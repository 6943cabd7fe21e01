package report

import (
	"encoding/xml"
	"math"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/load"
)

func TestPageHasPlotsAndTables(t *testing.T) {
	r := &Report{Rows: []Row{
		{Workload: "<i>get</i>", Connections: 1, Attempts: 9, Succeeded: 9, Throughput: 2500, Latency: Latency{P50: 100, P90: 200, P99: 900, P999: 1500, Max: 2000},
			Timeline: []load.Sample{{Seconds: 1, P50: 90, P99: 800}, {Seconds: 2}, {Seconds: 3, P50: 110, P99: 950}}},
		{Workload: "<i>get</i>", Connections: 16, Attempts: 9, Succeeded: 8, Throughput: 12000, Latency: Latency{P50: 300, Max: 400}, Errors: map[string]uint64{"503": 1}, FirstError: "<script>"},
	}}
	var page strings.Builder
	if err := WriteHTML(&page, r); err != nil {
		t.Fatal(err)
	}
	text := page.String()
	for _, want := range []string{"requests per second by connection count", "latency (µs) with 16 connections", "&lt;i&gt;get", "<td>12000</td>", "503 × 1", "latency (µs) over time (s)"} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is missing", want)
		}
	}
	if strings.Contains(text, "<script") || strings.Contains(text, "<i>") || strings.Contains(text, "ZgotmplZ") || strings.Contains(text, "NaN") {
		t.Error("page contains unescaped markup or an invalid template value")
	}
	if n := strings.Count(text, "<svg"); n != 4 {
		t.Errorf("%d plots, want 4", n)
	}
	for rest := text; ; {
		_, after, more := strings.Cut(rest, "<svg")
		if !more {
			break
		}
		svg, after, _ := strings.Cut(after, "</svg>")
		if err := xml.Unmarshal([]byte("<svg"+svg+"</svg>"), new(struct{})); err != nil {
			t.Errorf("a plot is not well-formed: %v", err)
		}
		rest = after
	}
}

func TestTicksCoverAllValues(t *testing.T) {
	for _, most := range []float64{0, 0.3, 1, 9, 10, 99, 101, 12345, 7e7} {
		marks := linearTicks(most)
		if last := marks[len(marks)-1].At; last < most || len(marks) > 12 || most > 0 && last > 2*most {
			t.Errorf("linearTicks(%g) = %v", most, marks)
		}
		if most > 0 {
			if marks := logTicks(most, most*50); marks[0].At > most || marks[len(marks)-1].At < most*50 {
				t.Errorf("logTicks starting at %g = %v", most, marks)
			}
		}
	}
}

func TestMedianConfidenceInterval(t *testing.T) {
	// The expected bounds are taken from published confidence interval tables for the sign test.
	for _, tc := range []struct {
		n         int
		low, high float64
		sure      bool
	}{{1, 1, 1, false}, {5, 1, 5, false}, {6, 1, 6, true}, {8, 1, 8, true}, {9, 2, 8, true}, {12, 3, 10, true}, {20, 6, 15, true}} {
		values := make([]float64, tc.n)
		for i := range values {
			values[i] = float64(tc.n - i)
		}
		got := medianInterval(values)
		if got.Low != tc.low || got.High != tc.high || got.Valid != tc.sure || math.Abs(got.Median-float64(tc.n+1)/2) > 1e-9 {
			t.Errorf("medianInterval of 1 to %d = %+v", tc.n, got)
		}
	}
	for ratios, want := range map[[6]float64]string{
		{2, 2, 2, 2, 2, 2.5}: "2.00 (2.00–2.50) ▲", {0.5, 0.6, 0.7, 0.7, 0.8, 0.9}: "0.70 (0.50–0.90) ▼", {0.9, 1, 1, 1, 1, 1.1}: "1.00 (0.90–1.10)",
	} {
		if got := medianInterval(ratios[:]).String(); got != want {
			t.Errorf("%v: %s, want %s", ratios, got, want)
		}
	}
}
