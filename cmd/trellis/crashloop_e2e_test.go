//go:build e2e && linux

package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

// commitOf040 is release 0.4.0, which accepts a batch that needs more memory than a small node has.
const commitOf040 = "6fa8a5355"

// buildRelease040 builds release 0.4.0 from the Git history, unless TEST_TRELLIS_040 names its
// binary.
func buildRelease040(t *testing.T) string {
	if path := os.Getenv("TEST_TRELLIS_040"); path != "" {
		return path
	}
	if exec.Command("git", "cat-file", "-e", commitOf040).Run() != nil {
		t.Skip("release 0.4.0 is missing from this clone; run git fetch --unshallow")
	}
	dir := t.TempDir()
	const script = `git -C ../.. archive "$0" | tar -x -C "$1" && cd "$1" && go build -ldflags -w -o trellis ./cmd/trellis`
	if out, err := exec.Command("sh", "-c", script, commitOf040, dir).CombinedOutput(); err != nil {
		t.Fatalf("build release 0.4.0: %v\n%s", err, out)
	}
	return filepath.Join(dir, "trellis")
}

// startLimited starts a single node with 1 GiB of memory. The Go runtime ends a process that
// exceeds the limit.
func startLimited(t *testing.T, program, dir string) *process {
	addr := nodetest.FreeAddr(t)
	cmd := exec.Command("sh", "-c", `ulimit -d 1048576 && exec "$@"`, "sh", program, "serve", "--data-dir", dir, "--http-addr", addr)
	cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+testPassword, "TRELLIS_PARTITIONS=2", "GOMEMLIMIT=512MiB", "GOMAXPROCS=2")
	return spawn(t, addr, cmd)
}

// awaitOutOfMemory waits until the process has run out of memory.
func (p *process) awaitOutOfMemory() {
	p.t.Helper()
	waittest.Until(p.t, "the node runs out of memory", func() bool {
		out := p.out.String()
		return strings.Contains(out, "out of memory") || strings.Contains(out, "cannot allocate memory")
	}, p.out)
	_ = p.cmd.Wait() // The exit status is an error.
}

// sendAsSuperuser sends body as JSON unless it is nil, and decodes the response into result unless
// that is nil. It returns an error unless the status is 2xx.
func (p *process) sendAsSuperuser(method, path string, body, result any) error {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // The tests pass only maps, slices and scalars.
	}
	req, err := http.NewRequest(method, p.url+path, strings.NewReader(string(text)))
	if err != nil {
		return err
	}
	req.SetBasicAuth(serve.Defaults.Accounts.SuperuserName, testPassword)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: %s", method, path, res.Status)
	}
	if result == nil {
		return nil
	}
	return json.NewDecoder(res.Body).Decode(result)
}

func (p *process) mustSendAsSuperuser(method, path string, body, result any) {
	p.t.Helper()
	if err := p.sendAsSuperuser(method, path, body, result); err != nil {
		p.t.Fatal(err)
	}
}

// sendFatalBatch deletes entities whose copies in a running build have 16,000 index entries each,
// and waits until the node has run out of memory.
func sendFatalBatch(p *process) {
	type object = map[string]any
	const stored, deleted = 1000, 150 // The remaining entities keep the build running.
	var deletes []object
	for n := range stored {
		item := object{"name": fmt.Sprint("item", n), "code": n}
		for _, property := range []string{"a", "b", "c"} {
			var values []string
			for i := range 10 {
				values = append(values, fmt.Sprintf("%s%0100d", property, 10*n+i))
			}
			item[property] = values
		}
		p.mustSendAsSuperuser("POST", "/acme/shop/items", item, nil)
		deletes = append(deletes, object{"method": "DELETE", "path": fmt.Sprint("/items/item", n)})
	}
	var indexes [][]string
	for _, order := range []string{"abc", "acb", "bac", "bca"} {
		for _, second := range []string{" asc", " desc"} {
			for _, third := range []string{" asc", " desc"} {
				indexes = append(indexes, []string{order[:1], order[1:2] + second, order[2:] + third})
			}
		}
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	// Both requests fail when the node ends.
	settings := object{"indexes": indexes, "unique": [][]string{{"code"}}}
	requests.Go(func() { _ = p.sendAsSuperuser("PUT", "/acme/shop/items/_settings", settings, nil) })
	waittest.Until(p.t, "the build has copied the entities", func() bool {
		var deployment struct {
			Data struct{ Progress struct{ Scanned int } }
		}
		err := p.sendAsSuperuser("GET", "/management/orgs/acme/apps/shop/deployments/1", nil, &deployment)
		return err == nil && deployment.Data.Progress.Scanned >= deleted
	})
	requests.Go(func() {
		_ = p.sendAsSuperuser("POST", "/acme/shop/_batch", object{"operations": deletes[:deleted]}, nil)
	})
	p.awaitOutOfMemory()
}

func TestNodeLeavesTheCrashLoopOfRelease040(t *testing.T) {
	old, dir := buildRelease040(t), t.TempDir()
	p := startLimited(t, old, dir)
	p.awaitServing()
	p.mustSendAsSuperuser("POST", "/management/orgs", map[string]string{"organization": "acme", "username": "dana", "email": "dana@example.org", "password": "s3same"}, nil)
	p.mustSendAsSuperuser("POST", "/management/orgs/acme/apps", map[string]string{"name": "shop"}, nil)
	sendFatalBatch(p)
	startLimited(t, old, dir).awaitOutOfMemory()

	startLimited(t, binary, dir).awaitOutOfMemory()
	startLimited(t, binary, dir).awaitOutOfMemory()
	p = startLimited(t, binary, dir)
	waittest.Until(t, "the other partition accepts a write", func() bool {
		return p.sendAsSuperuser("POST", "/acme/sandbox/notes", map[string]int{"n": 1}, nil) == nil
	}, p.out)
	var status struct{ Data server.ClusterView }
	p.mustSendAsSuperuser("GET", "/system/cluster", nil, &status)
	var failed []string
	for number, partition := range status.Data.Partitions {
		if f := partition.Replicas[0].Failure; f != nil {
			failed = append(failed, fmt.Sprint(number))
			if f.Crashes != 2 || f.Application != "acme/shop" || f.Command != "Batch" {
				t.Errorf("got failure %+v, want 2 crashes in a batch of acme/shop", f)
			}
		}
	}
	if len(failed) != 1 {
		t.Fatalf("partitions %v have failed, want one", failed)
	}

	waittest.Until(t, "the partition can be repaired", func() bool {
		return strings.Contains(mustRun(t, "cluster", "repair", failed[0], "--url", p.url), "add --accept-data-loss")
	})
	mustRun(t, "cluster", "repair", failed[0], "--accept-data-loss", "--url", p.url)
	p.mustSendAsSuperuser("GET", "/acme/shop/items/item0", nil, nil)
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}

	p = startLimited(t, binary, dir) // The repair survives a restart.
	p.awaitServing()
	p.mustSendAsSuperuser("GET", "/acme/shop/items/item0", nil, nil)
}
