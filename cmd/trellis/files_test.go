package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/storage/transfer"
)

// fileRequest sends a request for a file as the superuser, and returns the status and the body.
func fileRequest(method, url string, body []byte) (int, []byte, error) {
	req, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.SetBasicAuth("superuser", testPassword)
	req.Header.Set("Content-Type", "application/octet-stream")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()
	body, err = io.ReadAll(res.Body)
	return res.StatusCode, body, err
}

// TestMoveFilesToObjectStore runs the commands of docs/operations/s3.md. It moves files during
// downloads while a node is killed, exports with a missing object, and resumes a restored copy.
func TestMoveFilesToObjectStore(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	store := objectstest.Start(t, "files")
	cfg := store.Config("files")
	env := []string{
		"TRELLIS_ASSET_S3_ENDPOINT=" + cfg.Endpoint, "TRELLIS_ASSET_S3_REGION=" + cfg.Region, "TRELLIS_ASSET_S3_BUCKET=" + cfg.Bucket,
		"TRELLIS_ASSET_S3_ACCESS_KEY=" + cfg.AccessKey, "TRELLIS_ASSET_S3_SECRET_KEY=" + cfg.SecretKey,
		"TRELLIS_ASSET_S3_PATH_STYLE=true", "TRELLIS_SHUTDOWN_DELAY=0s",
	}
	nodes := startThree(t, env...)
	const files = 20
	newTestApp(t, nodes[0].url, files)
	path := func(i int) string { return fmt.Sprintf("/acme/sandbox/things/before-%d", i) }
	content := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "file %d;", i), 50_000) }
	for i := range files {
		if status, body, err := fileRequest("PUT", nodes[0].url+path(i), content(i)); err != nil || status != 200 {
			t.Fatalf("upload: %d %s %v", status, body, err)
		}
	}
	if out, err := runCommand(t, "cluster", "move-files", "--url", nodes[0].url); err == nil || !strings.Contains(out, "--asset-store s3") {
		t.Errorf("move-files without --asset-store s3: %v\n%s", err, out)
	}
	env = append(env, "TRELLIS_ASSET_STORE=s3")
	for i, m := range nodes {
		_ = m.stop(syscall.SIGKILL)
		nodes[i] = joinWithEnv(t, env, m.dir, m.name, m.gossip, 3, nodes[0].gossip, nodes[1].gossip, nodes[2].gossip)
	}
	for _, m := range nodes {
		m.awaitServing()
	}

	ctx, stop := context.WithCancel(t.Context())
	var killed atomic.Bool
	var downloads sync.WaitGroup
	defer downloads.Wait()
	defer stop()
	for _, m := range nodes[:2] {
		downloads.Go(func() {
			for i := 0; i < files || ctx.Err() == nil; i++ {
				status, body, err := fileRequest("GET", m.url+path(i%files)+"/_file", nil)
				if err != nil || (status != 503 || !killed.Load()) && !bytes.Equal(body, content(i%files)) {
					t.Errorf("download from %s: status %d, %d bytes, %v", m.name, status, len(body), err)
					return
				}
			}
		})
	}
	waittest.Until(t, "the move has started", func() bool {
		_, err := runCommand(t, "cluster", "move-files", "--url", nodes[0].url)
		return err == nil
	})
	killed.Store(true)
	_ = nodes[2].stop(syscall.SIGKILL)
	waittest.Until(t, "the move has finished", func() bool {
		_, tasks, err := fileRequest("GET", nodes[0].url+"/system/tasks", nil)
		return err == nil && bytes.Contains(tasks, []byte(`"partitions":[0,1,2,3]`)) && !bytes.Contains(tasks, []byte("move-files"))
	}, nodes[0].out)
	stop()
	downloads.Wait()
	keys := store.Keys(t, "files")
	if len(keys) != files {
		t.Fatalf("the bucket has %q, want %d objects", keys, files)
	}

	backup, dir := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "restored")
	waittest.Until(t, "the backup has succeeded", func() bool {
		_, err := runCommand(t, "backup", "--url", nodes[0].url, "--out", backup)
		return err == nil
	})
	if out := mustRun(t, "restore", "--from", backup, "--data-dir", dir, "--node-id", "restored"); !strings.Contains(out, "The cluster is paused:") {
		t.Errorf("restore does not mention the pause:\n%s", out)
	}
	mustRun(t, "check", "--data-dir", dir)
	restored := joinWithEnv(t, env, dir, "restored", nodetest.FreeAddr(t), 1)
	restored.awaitServing()
	for _, paused := range []bool{true, false} {
		if out := mustRun(t, "cluster", "status", "--url", restored.url); strings.Contains(out, "paused: the cluster was restored") != paused {
			t.Errorf("want paused %t:\n%s", paused, out)
		}
		mustRun(t, "cluster", "resume", "--url", restored.url)
	}

	bucket, err := objects.Open(store.Config("files"))
	if err != nil {
		t.Fatal(err)
	}
	defer bucket.Close()
	if err := bucket.Delete(t.Context(), keys[0]); err != nil {
		t.Fatal(err)
	}
	export := filepath.Join(t.TempDir(), "export.ndjson")
	out, err := runCommand(t, "export", "--url", restored.url, "--org", "acme", "--app", "sandbox", "-o", export)
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 || strings.Count(out, "missing file: things/") != 1 {
		t.Errorf("export with a missing object: %v\n%s", err, out)
	}
	written, err := os.ReadFile(export)
	if err != nil {
		t.Fatal(err)
	}
	if _, end, err := transfer.Verify(bytes.NewReader(written)); err != nil || end.Chunks != files-1 {
		t.Errorf("the export has %d files, want %d: %v", end.Chunks, files-1, err)
	}
}
