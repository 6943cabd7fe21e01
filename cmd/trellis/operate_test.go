package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkBackupRetention copies the given backup into a directory that contains older backups, and
// verifies that the oldest backup is then deleted. Backups of other clusters and backups with
// user-chosen file names must be kept.
func checkBackupRetention(t *testing.T, path string) {
	dir, prefix := t.TempDir(), filepath.Base(path)[:len("trellis-")+36]
	cluster, ok := entity.ParseID(strings.TrimPrefix(prefix, "trellis-"))
	if !ok {
		t.Fatalf("backup name %s does not contain a cluster ID", path)
	}
	others := []string{prefix + "-20200102T000000Z.tar", prefix + "-before-the-move.tar", "trellis-" + entity.NewID().String() + "-20200101T000000Z.tar"}
	for _, name := range append(others, prefix+"-20200101T000000Z.tar") {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	schedule := backup.Schedule{Store: backup.Dir(dir), Keep: 2}
	made, err := schedule.Run(t.Context(), cluster, func(context.Context) (io.ReadCloser, error) { return os.Open(path) })
	if err != nil {
		t.Fatal(err)
	}
	left, err := backup.Dir(dir).List(t.Context(), "")
	want := append([]string{made.Name, strings.TrimSuffix(made.Name, ".tar") + ".json"}, others...)
	slices.Sort(want)
	if err != nil || !slices.Equal(left, want) {
		t.Errorf("%q are left, want %q; %v", left, want, err)
	}
}

// checkMonitoredMetricsExist verifies that a node exposes every metric that the alerts and the
// dashboard use.
func checkMonitoredMetricsExist(t *testing.T, exposed string) {
	// These metrics may be absent, because a node exposes each one only after it has used the
	// related feature: applications, peer connections, push notifications or TLS certificates.
	lazy := []string{"trellis_application_used_bytes", "trellis_application_requests_total", "trellis_read_index_duration_seconds", "trellis_peer_connections_rejected_total", "trellis_push_sent_total", "trellis_push_retries_total", "trellis_push_failed_total", "trellis_certificate_expires_timestamp_seconds", "trellis_certificate_order_failures", "trellis_certificate_renewal_timestamp_seconds"}
	// These metrics exist only if an object store is configured.
	lazy = append(lazy, "trellis_tombstones_written_total", "trellis_tombstones_expired_total", "trellis_files_moved_bytes_total")
	lazy = append(lazy, "trellis_application_quota_used_ratio", "trellis_application_allowance_used_ratio") // only if a quota is set
	known, err := os.ReadFile("../../api/internal/resttest/extensions/testdata/metrics.golden")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"alerts.yaml", "dashboard.json"} {
		text, err := os.ReadFile("../../docs/monitoring/" + file)
		if err != nil {
			t.Fatal(err)
		}
		names := regexp.MustCompile(`\b(trellis|process|go)_[a-z0-9_]+`).FindAllString(string(text), -1)
		slices.Sort(names)
		names = slices.Compact(names)
		if len(names) < 15 {
			t.Errorf("%s names only %q", file, names)
		}
		for _, name := range names {
			base := strings.TrimSuffix(strings.TrimSuffix(name, "_bucket"), "_count")
			if slices.Contains(lazy, base) {
				if !strings.Contains(string(known), base+" ") {
					t.Errorf("%s: no node ever exposes %s", file, name)
				}
			} else if !strings.Contains(exposed, "# TYPE "+base+" ") {
				t.Errorf("%s: the node does not expose %s", file, name)
			}
		}
	}
}

// TestInstallFilesUseKnownSettings verifies that every flag and environment variable in
// docs/install is a valid server setting.
func TestInstallFilesUseKnownSettings(t *testing.T) {
	known := serve.Settings.Keys()
	set := 0
	for file, pattern := range map[string]string{
		"kubernetes.yaml":         `- --([a-z-]+)|\b(TRELLIS_[A-Z0-9_]+)`,
		"compose.yaml":            `(?m)^ +(TRELLIS_[A-Z0-9_]+):`,
		"trellis.yaml":            `(?m)^(?:# )?([a-z]+(?:-[a-z]+)+):`,
		"trellis.service":         `--([a-z-]+)`,
		"../operations/backup.md": "`--(backup-[a-z0-9-]+)",
	} {
		text, err := os.ReadFile(filepath.Join("../../docs/install", file))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			set++
			key := strings.Join(m[1:], "")
			if strings.HasPrefix(key, serve.EnvPrefix) {
				key = serve.KeyOf(key)
			}
			if !slices.Contains(known, key) {
				t.Errorf("%s sets %q, which the server does not have", file, key)
			}
		}
	}
	if set < 30 {
		t.Errorf("only %d settings were found", set)
	}
}
