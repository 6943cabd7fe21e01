package extensions_test

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// conditionalMetrics lists the metrics that appear only with backups, TLS, clustering, push
// deliveries, quotas or an object store.
var conditionalMetrics = []string{
	"trellis_application_allowance_used_ratio",
	"trellis_application_quota_used_ratio",
	"trellis_archive_dropped_bytes_total",
	"trellis_archive_failures_total",
	"trellis_archive_gaps_total",
	"trellis_archive_held_bytes",
	"trellis_archive_interval_seconds",
	"trellis_archive_lag_seconds",
	"trellis_archive_segments_total",
	"trellis_archive_timelines_total",
	"trellis_archive_written_bytes_total",
	"trellis_backup_interval_seconds",
	"trellis_backup_last_bytes",
	"trellis_backup_last_duration_seconds",
	"trellis_backup_last_timestamp_seconds",
	"trellis_certificate_expires_timestamp_seconds",
	"trellis_certificate_order_failures",
	"trellis_certificate_renewal_timestamp_seconds",
	"trellis_files_moved_bytes_total",
	"trellis_files_moved_total",
	"trellis_move_fence_duration_seconds",
	"trellis_peer_connections_rejected_total",
	"trellis_push_failed_total",
	"trellis_push_retries_total",
	"trellis_push_sent_total",
	"trellis_read_index_duration_seconds",
	"trellis_thumbnails_create_seconds",
	"trellis_tombstones_expired_total",
	"trellis_tombstones_written_total",
}

// TestMetricsMatchGoldenFiles pins the names, types, labels and buckets on which dashboards and
// alerts depend. Each line of metrics.golden has a name, a type and the sorted label names. Add a
// line for a new metric, but do not change existing lines.
func TestMetricsMatchGoldenFiles(t *testing.T) {
	t.Parallel()
	want, wantBuckets := readLines(t, "testdata/metrics.golden"), readLines(t, "testdata/buckets.golden")
	withPushEngine := func(c *server.Config) { c.CheckPush = nil }
	text, err := apitest.NewWorldWith(t, apitest.Options{Config: withPushEngine, Direct: true}).Metrics()
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(text, "# HELP ") {
		t.Fatalf("the scrape reported an error: %.500s", text)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range want {
		if name := strings.Fields(line)[0]; families[name] == nil && !slices.Contains(conditionalMetrics, name) {
			t.Errorf("metric %s is missing", name)
		}
	}
	for name, family := range families {
		if !strings.HasPrefix(name, "trellis_") {
			continue
		}
		for _, m := range family.GetMetric() {
			line := name + " " + strings.ToLower(family.GetType().String())
			for _, label := range m.GetLabel() {
				line += " " + label.GetName()
			}
			if !slices.Contains(want, line) {
				t.Errorf("metrics.golden has no line %q", line)
			}
			h := m.GetHistogram()
			if h == nil {
				continue
			}
			var buckets []string
			for _, b := range h.GetBucket() {
				buckets = append(buckets, strconv.FormatFloat(b.GetUpperBound(), 'g', -1, 64))
			}
			if !slices.Equal(buckets, wantBuckets) {
				t.Errorf("buckets of %s = %v, want %v", name, buckets, wantBuckets)
			}
			if h.GetSampleCount() == 0 {
				t.Errorf("%s has a series without observations: %v", name, m.GetLabel())
			}
		}
	}
}

func TestPoolsAreDocumented(t *testing.T) {
	t.Parallel()
	text, err := apitest.NewWorldWith(t, apitest.Options{Direct: true}).Metrics()
	if err != nil {
		t.Fatal(err)
	}
	var exported, documented []string
	for _, m := range regexp.MustCompile(`(?m)^trellis_pool_size\{pool="(\w+)"\} [1-9]`).FindAllStringSubmatch(text, -1) {
		exported = append(exported, m[1])
	}
	page := strings.Join(readLines(t, "../../../../docs/operations/monitoring.md"), "\n")
	_, table, _ := strings.Cut(page, "| Pool | Resource |")
	table, _, _ = strings.Cut(table, "\n\n")
	for _, m := range regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(table, -1) {
		documented = append(documented, m[1])
	}
	if slices.Sort(documented); len(exported) == 0 || !slices.Equal(exported, documented) {
		t.Errorf("exported pools are %q, but monitoring.md lists %q", exported, documented)
	}
}

func readLines(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}
