package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/backup"
)

// TestScheduledBackup verifies that a node takes its first backup as soon as a schedule is
// configured, that the backup can be restored, and that /status and /metrics report it.
func TestScheduledBackup(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "backups")
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+testPassword, "TRELLIS_BACKUP_TO="+dir)
	var status struct {
		Status struct {
			Node struct {
				Backups struct{ Last *backup.Backup }
			}
		}
	}
	waittest.Until(t, "a backup is created", func() bool {
		_, body, err := httpGet(url+"/status", testPassword)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal([]byte(body), &status); err != nil {
			t.Fatalf("%s %v", body, err)
		}
		return status.Status.Node.Backups.Last != nil
	})
	last := status.Status.Node.Backups.Last
	path := filepath.Join(dir, last.Name)
	if info, err := os.Stat(path); err != nil || info.Size() != last.Bytes || modeOf(t, path) != 0o600 {
		t.Errorf("%+v: %v", last, err)
	}
	if _, err := execute(t, "restore", "--from", path, "--data-dir", filepath.Join(t.TempDir(), "restored")); err != nil {
		t.Error(err)
	}
	checkBackupRetention(t, path)
	_, metrics := mustGet(t, url+"/metrics", testPassword)
	if want := fmt.Sprintf("trellis_backup_last_bytes %g\n", float64(last.Bytes)); !strings.Contains(metrics, want) || !strings.Contains(metrics, "trellis_backup_interval_seconds 86400\n") {
		t.Errorf("/metrics lacks %s", want)
	}
	checkMonitoredMetricsExist(t, metrics)

	var cluster struct{ Data server.ClusterView }
	var summary strings.Builder
	waittest.Until(t, "cluster status reports the log archive", func() bool {
		_, body := mustGet(t, url+"/system/cluster", testPassword)
		if err := json.Unmarshal([]byte(body), &cluster); err != nil {
			t.Fatalf("%s %v", body, err)
		}
		summary.Reset()
		summary.WriteString(mustRun(t, "cluster", "status", "--url", url))
		return strings.Contains(summary.String(), fmt.Sprintf("log archive: %d of %[1]d partitions", len(cluster.Data.Partitions)))
	}, &summary)
}
