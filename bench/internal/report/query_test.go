package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"
)

// sampleQueries returns a report with two query shapes at three collection sizes.
func sampleQueries() *Queries {
	q := &Queries{
		Head: Head{Started: time.Unix(1700000000, 0), Machine: Machine{CPUs: 2, Model: "m", Kernel: "k", Go: "go"}, Settings: map[string]string{"seed": "1"}},
		Bare: []Row{{Workload: "limit: bare handler, 600 bytes", Connections: 64, Throughput: 70000},
			{Workload: "limit: bare handler, 600 bytes", Connections: 64, Throughput: 40000}, {Workload: "hello", Connections: 64, Throughput: 30000}},
		Fills: []Fill{{Collection: "records", What: "filled", Entities: 1000, Seconds: 2, WrittenBytes: 5000}},
		Writes: []Write{
			{Fields: "none", Batch: 100, Rate: 9000, Created: 100, WrittenBytes: 1000, DiskBytes: -1, Row: Row{Connections: 16}},
			{Fields: "all", Batch: 100, Rate: 3000, Created: 100, WrittenBytes: 8000, DiskBytes: 700, Row: Row{Connections: 16}},
		},
	}
	add := func(shape string, connections, entities int, rate, p50, keys float64) {
		q.Rows = append(q.Rows, QueryRow{Row: Row{Workload: shape, Connections: connections, Throughput: rate, Latency: Latency{P50: p50}},
			Entities: entities, Indexed: true, First: true, Plan: PlanSummary{Example: "a = 'b|c'", Plan: "run a 11", KeysPerRow: keys / 10, KeysPerRequest: keys, RowsPerRequest: 10}})
	}
	for _, n := range []int{10_000, 100_000, 1_000_000} {
		add("steady", 1, n, 1000, 100+float64(n)/1e6, 11)
		add("growing <&>", 1, n, 1000, float64(n)/100, float64(n)/100)
	}
	add("steady", 64, 1_000_000, 12000, 5000, 11)
	bare, _ := q.LatestBareHandler(64)
	q.Rows[len(q.Rows)-1].CompareWithLimit(bare)
	add("pages", 64, 1_000_000, 3999, 5000, 101)
	return q
}

func TestGoalsAreEvaluated(t *testing.T) {
	q := sampleQueries()
	q.EvaluateGoals("steady", []string{"pages"})
	var got []string
	for _, a := range q.Goals {
		verdict := "pass"
		if !a.Pass {
			verdict = "fail"
		}
		got = append(got, verdict+" "+a.Text+" = "+a.Got)
	}
	want := []string{
		"pass steady: with 64 connections, at least 1/4 of the bare handler's throughput = 0.30 (12000 of 40000 requests/s)",
		"fail pages: with 64 connections, at least 4000 requests/s = 3999",
		"pass steady on 100k entities: p50 below 2000 µs, at most 5 keys per row = 100 µs, 1.1 keys",
		"fail growing <&> on 100k entities: p50 below 2000 µs, at most 5 keys per row = 1000 µs, 100.0 keys",
		"pass steady on 1M entities: p50 below 2000 µs, at most 5 keys per row = 101 µs, 1.1 keys",
		"fail growing <&> on 1M entities: p50 below 2000 µs, at most 5 keys per row = 10000 µs, 1000.0 keys",
		"pass steady: no more expensive on 1M entities than on 10k = p50 × 1.01, keys per page 11 vs. 11",
		"fail growing <&>: no more expensive on 1M entities than on 10k = p50 × 100.00, keys per page 10000 vs. 100",
	}
	if g, w := strings.Join(got, "\n"), strings.Join(want, "\n"); g != w {
		t.Errorf("got\n%s\nwant\n%s", g, w)
	}
}

func TestRequestErrorFailsGoal(t *testing.T) {
	q := sampleQueries()
	q.Rows[len(q.Rows)-2].Errors = map[string]uint64{"500": 1}
	q.EvaluateGoals("steady", nil)
	if q.Goals[0].Pass {
		t.Errorf("%+v", q.Goals[0])
	}
}

func TestQueriesAsMarkdown(t *testing.T) {
	q := sampleQueries()
	q.EvaluateGoals("steady", []string{"pages"})
	var b bytes.Buffer
	if err := q.WriteMarkdown(&b); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"2023-11-14T22:13:20Z, 2 × m, kernel k, go",
		"| steady: with 64 connections, at least 1/4 of the bare handler's throughput | pass | 0.30 (12000 of 40000 requests/s) |",
		"| pages: with 64 connections, at least 4000 requests/s | FAIL | 3999 |",
		"| shape | p50 µs at 10k | p50 µs at 100k | p50 µs at 1M | keys/page at 10k | keys/page at 100k | keys/page at 1M |",
		"| steady | 100 | 100 | 101 | 11 | 11 | 11 |",
		"| steady | 1000000 | 10.0 | 11.0 | 1.1 | `a = 'b/c'` → run a 11 |",
		"| records | filled | 1000 | 2.0 | 500 | 5 |",
		"All indexes compared with none, 100 entities per request: 3.00 × the time, 8.00 × the bytes written.",
	} {
		if !strings.Contains(b.String(), want+"\n") && !strings.Contains(b.String(), want) {
			t.Errorf("no %q in\n%s", want, b.String())
		}
	}
	// The query named "steady" must appear three times in the report: twice in the throughput table
	// and once in the query plan table.
	if strings.Count(b.String(), "| steady | 1000000 |") != 3 {
		t.Errorf("smaller collections have rows of their own:\n%s", b.String())
	}
	columns := 0
	for line := range strings.Lines(b.String()) { // Every table row must have as many cells as its header.
		n := strings.Count(line, "|")
		if n > 0 && columns > 0 && n != columns {
			t.Errorf("%d cells instead of %d: %s", n, columns, line)
		}
		columns = n
	}
	var again Queries
	b.Reset()
	if err := errors.Join(WriteJSON(&b, q), json.Unmarshal(b.Bytes(), &again)); err != nil || len(again.Rows) != len(q.Rows) {
		t.Errorf("got %d rows after a JSON round trip (error: %v)", len(again.Rows), err)
	}
}
