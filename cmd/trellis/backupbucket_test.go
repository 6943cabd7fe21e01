package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/backup"
)

// TestFailedUploadIsNotLoggedAsCompleted uses a store that rejects a backup after the node has read
// all of it.
func TestFailedUploadIsNotLoggedAsCompleted(t *testing.T) {
	t.Parallel()
	cfg := objectstest.Start(t, "backups").Config("backups")
	endpoint, err := url.Parse(cfg.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	store := httputil.NewSingleHostReverseProxy(endpoint)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("partNumber") {
			http.Error(w, "<Error><Code>InvalidRequest</Code></Error>", http.StatusBadRequest)
			return
		}
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	cfg.Endpoint = proxy.URL
	p := startProcess(t, t.TempDir(), append(s3Settings("TRELLIS_BACKUP_S3_", cfg),
		"TRELLIS_BACKUP_TO=s3://"+cfg.Bucket, "TRELLIS_BACKUP_LOG_EVERY=0s", "TRELLIS_PARTITIONS=1")...)
	waittest.Until(t, "the log reports the failure", func() bool { return strings.Contains(p.out.String(), "InvalidRequest") })
	if strings.Contains(p.out.String(), "backup completed") {
		t.Error("the log reports a completed backup")
	}
}

// replaceBackup does what a node with backup-keep 1 does when its next backup is due. A node would
// wait for at least a minute.
func replaceBackup(t *testing.T, store backup.Store, p *process) {
	t.Helper()
	stored, err := backup.List(t.Context(), store)
	if err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "a backup gets another name", func() bool { return time.Since(stored[0].Started) > time.Second })
	schedule := backup.Schedule{Store: store, Keep: 1}
	_, err = schedule.Run(t.Context(), stored[0].Cluster, func(context.Context) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(p.superuserCall("GET", "/system/backup", ""))), nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestArchiveSurvivesObjectLock backs up, archives, prunes and restores in a bucket whose versions
// cannot be deleted. It then deletes every file, and restores after removing the delete markers.
func TestArchiveSurvivesObjectLock(t *testing.T) {
	locked := objectstest.StartLocked(t, "locked")
	c := startArchivedClusterIn(t, locked.Config, archiveSetup{nodes: 1, s3: true})
	prefix := path.Base(c.store) + "/"
	store := backup.Bucket{Client: c.bucket, Prefix: prefix}
	waittest.Until(t, "the first backup is stored", func() bool { return strings.Contains(c.nodes[0].out.String(), "scheduled backup completed") })
	for _, name := range []string{"first", "second"} { // The last segment is never pruned.
		c.nodes[0].putNote(name)
		c.awaitArchived(name)
	}
	old := c.keys(prefix)
	replaceBackup(t, store, c.nodes[0])
	c.nodes[0].putNote("last") // No backup has this note.
	c.stop(syscall.SIGTERM)
	checkRestore := func() {
		t.Helper()
		if notes := c.restore().sandboxEntities("notes"); len(notes) != 3 {
			t.Errorf("restored the notes %v, want first, second and last", notes)
		}
	}
	checkRestore()

	current := c.keys(prefix)
	versions := locked.Versions(t)
	for _, suffix := range []string{".tar", ".log"} {
		i := slices.IndexFunc(versions, func(v objectstest.Version) bool {
			isPruned := slices.Contains(old, v.Key) && !slices.Contains(current, v.Key)
			return isPruned && !v.IsDeleteMarker && strings.HasSuffix(v.Key, suffix)
		})
		if i < 0 {
			t.Fatalf("no %s file was pruned and kept as a version: %v", suffix, versions)
		}
		if locked.DeleteVersion(t, versions[i]) == nil {
			t.Errorf("the version of %s is not locked", versions[i].Key)
		}
	}

	for _, key := range current {
		if err := c.bucket.Delete(t.Context(), key); err != nil {
			t.Fatal(err)
		}
	}
	if keys := c.keys(prefix); len(keys) > 0 {
		t.Fatalf("got the keys %v after deleting all", keys)
	}
	for _, v := range locked.Versions(t) {
		if !v.IsDeleteMarker {
			continue
		}
		if err := locked.DeleteVersion(t, v); err != nil {
			t.Fatal(err)
		}
	}
	checkRestore()
}
