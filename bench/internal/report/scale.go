package report

import (
	"fmt"
	"io"
	"math"
	"strings"
)

// Scale holds the measurements of a growing collection. The duration of a cluster step is 0 unless
// the step succeeded.
type Scale struct {
	Head
	Stages         []ScaleStage `json:"stages"`
	GrowSeconds    float64      `json:"growSeconds,omitempty"`    // time to grow from one node to three
	ReplaceSeconds float64      `json:"replaceSeconds,omitempty"` // time from killing a node to full replication
	ReplaceLoad    *Row         `json:"replaceLoad,omitempty"`    // requests during the replacement
	VerifySeconds  float64      `json:"verifySeconds,omitempty"`  // time to compare the replicas afterward
	Failures       []string     `json:"failures,omitempty"`
}

// ScaleStage holds the measurements of one node at one data size. Negative values mean unknown.
type ScaleStage struct {
	Entities        int     `json:"entities"`
	LoadSeconds     float64 `json:"loadSeconds"` // time to load the entities added since the previous stage
	LoadRate        float64 `json:"loadRate"`    // entities per second
	LoadRetries     int64   `json:"loadRetries"`
	LoadedDiskBytes int64   `json:"loadedDiskBytes"` // size of the data directory immediately after loading
	DiskBytes       int64   `json:"diskBytes"`       // size of the data directory after the shutdown
	ResidentBytes   int64   `json:"residentBytes"`   // resident memory after the reads
	PeakBytes       int64   `json:"peakBytes"`       // peak resident memory during the load and the reads
	BackupSeconds   float64 `json:"backupSeconds"`
	BackupBytes     int64   `json:"backupBytes"`
	StopSeconds     float64 `json:"stopSeconds"`
	RestartSeconds  float64 `json:"restartSeconds"` // time from starting the process to the first successful get

	ScaleReads             // immediately after loading
	Settled    *ScaleReads `json:"settled,omitempty"` // after compaction, with warm caches; nil if not measured
}

// ScaleReads holds the results of the read workloads at one data size.
type ScaleReads struct {
	Get           Row `json:"get"`
	Page          Row `json:"page"`
	Query         Row `json:"query"`
	ConcurrentGet Row `json:"concurrentGet"`
}

// writeCells writes the last four cells of a table row.
func (r *ScaleReads) writeCells(b *strings.Builder) {
	for _, row := range []Row{r.Get, r.Page, r.Query} {
		fmt.Fprintf(b, " %.0f / %.0f |", row.Latency.P50, row.Latency.P99)
	}
	fmt.Fprintf(b, " %.0f |\n", r.ConcurrentGet.Throughput)
}

// WriteMarkdown writes a table of the stages, followed by the cluster steps and any failures.
func (s *Scale) WriteMarkdown(w io.Writer) error {
	var b strings.Builder
	s.markdown(&b, "Scale report")
	b.WriteString("\n| entities | loaded/s | disk MB | bytes/entity | resident MB | restart s | backup s | backup MB | get p50 / p99 µs | page p50 / p99 µs | query p50 / p99 µs | gets/s |\n")
	b.WriteString(strings.Repeat("|--:", 12) + "|\n")
	for _, st := range s.Stages {
		fmt.Fprintf(&b, "| %s | %.0f | %s | %s | %s | %s | %s | %s |", FormatCount(st.Entities), st.LoadRate, megabytes(st.DiskBytes), perEntity(st.DiskBytes, st.Entities),
			megabytes(st.ResidentBytes), formatOptional("%.2f", st.RestartSeconds), formatOptional("%.1f", st.BackupSeconds), megabytes(st.BackupBytes))
		st.writeCells(&b)
		if st.Settled != nil {
			fmt.Fprintf(&b, "| %s, settled |%s", FormatCount(st.Entities), strings.Repeat(" |", 7))
			st.Settled.writeCells(&b)
		}
	}
	b.WriteString("\n")
	if s.GrowSeconds > 0 {
		fmt.Fprintf(&b, "- Growing from one node to three took %.1f s.\n", s.GrowSeconds)
	}
	if s.ReplaceSeconds > 0 {
		fmt.Fprintf(&b, "- Replacing the killed leader took %.1f s.\n", s.ReplaceSeconds)
	}
	if r := s.ReplaceLoad; r != nil {
		fmt.Fprintf(&b, "- During the replacement: %d requests at %.0f/s, p50 %.1f ms, p99 %.1f ms, max %.0f ms, errors: %s.\n",
			r.Attempts, r.Rate, r.Latency.P50/1000, r.Latency.P99/1000, r.Latency.Max/1000, formatErrors(*r))
	}
	if s.VerifySeconds > 0 {
		fmt.Fprintf(&b, "- The new node has all entities, and the replicas are identical (verified in %.1f s).\n", s.VerifySeconds)
	}
	for _, failure := range s.Failures {
		fmt.Fprintf(&b, "- FAILED: %s\n", escapeCell(failure))
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}

// plots returns plots of throughput and latency by data size, which is on a logarithmic axis.
func (s *Scale) plots() []plot {
	if len(s.Stages) == 0 {
		return nil
	}
	sizes := logTicks(float64(s.Stages[0].Entities), float64(s.Stages[len(s.Stages)-1].Entities))
	for i := range sizes {
		sizes[i].At = math.Log10(sizes[i].At)
	}
	rates := plot{Title: "Throughput (per second) by number of entities", X: sizes}
	latencies := plot{Title: "Latency (µs) at one connection by number of entities", X: sizes, Log: true}
	for _, st := range s.Stages {
		if st.ConcurrentGet.Connections == 0 {
			continue // The stage was interrupted.
		}
		x := math.Log10(float64(st.Entities))
		rates.add(fmt.Sprintf("gets, %d connections", st.ConcurrentGet.Connections), point{x, st.ConcurrentGet.Throughput})
		rates.add("entities loaded", point{x, st.LoadRate})
		for _, row := range []Row{st.Get, st.Page, st.Query} {
			latencies.add(row.Workload+" p50", point{x, max(1, row.Latency.P50)})
			latencies.add(row.Workload+" p99", point{x, max(1, row.Latency.P99)})
		}
	}
	return []plot{rates, latencies}
}

// FormatCount formats an entity count, abbreviating round numbers as in 10k or 1.5M.
func FormatCount(n int) string {
	switch {
	case n >= 1_000_000 && n%100_000 == 0:
		return fmt.Sprintf("%gM", float64(n)/1e6)
	case n >= 1000 && n%1000 == 0:
		return fmt.Sprintf("%dk", n/1000)
	}
	return fmt.Sprint(n)
}

func perEntity(bytes int64, n int) string {
	if bytes < 0 || n == 0 {
		return "–"
	}
	return fmt.Sprintf("%.0f", float64(bytes)/float64(n))
}

// escapeCell replaces the characters that would break a Markdown table cell.
func escapeCell(s string) string { return strings.NewReplacer("|", "/", "\n", " ").Replace(s) }
