package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// call sends a request and decodes the entities in the response.
func call(client *http.Client, method, target, body string) (status int, entities []map[string]any, cursor string, err error) {
	req, err := http.NewRequest(method, target, strings.NewReader(body))
	if err != nil {
		return 0, nil, "", err
	}
	res, err := client.Do(req)
	if err != nil {
		return 0, nil, "", err
	}
	raw, err := io.ReadAll(res.Body)
	if cerr := res.Body.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return 0, nil, "", err
	}
	var envelope struct {
		Entities []map[string]any `json:"entities"`
		Cursor   string           `json:"cursor"`
	}
	if err := json.Unmarshal(raw, &envelope); err != nil {
		return 0, nil, "", fmt.Errorf("%s %s: %s: %w", method, target, raw, err)
	}
	return res.StatusCode, envelope.Entities, envelope.Cursor, nil
}

// entityVersions tracks the last acknowledged version of an entity and the version that was in
// flight when the server was killed.
type entityVersions struct{ acknowledged, sent int }

// TestAcknowledgedWritesSurviveKill kills the server at random times under load. After each
// restart, every acknowledged write must be present and complete, and the server must have no data
// that was never sent.
func TestAcknowledgedWritesSurviveKill(t *testing.T) {
	t.Parallel()
	const workers = 16
	rounds := testscale.Pick(1, 4)
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	dir := t.TempDir()
	known := make([]map[string]*entityVersions, workers) // one map per worker, keyed by entity name
	for w := range known {
		known[w] = map[string]*entityVersions{}
	}
	p := launch(t, dir)
	client := newClient()
	defer client.CloseIdleConnections()
	if status, _, _, err := call(client, "POST", p.url+"/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`); status != 200 {
		t.Fatalf("create organization: %d %v", status, err)
	}
	for round := range rounds {
		var wg sync.WaitGroup
		var writes, failures atomic.Int64
		stop := make(chan struct{})
		for w := range workers {
			work := rand.New(rand.NewPCG(seed, uint64(round*workers+w+1)))
			wg.Go(func() {
				writeUntil(client, p.url, known[w], w, round, work, stop, &writes)
				failures.Add(1)
			})
		}
		killAt := 100 + rng.Int64N(testscale.Pick[int64](200, 4000))
		waittest.Until(t, "enough writes are acknowledged", func() bool { return writes.Load() >= killAt || failures.Load() > 0 })
		if failures.Load() > 0 {
			t.Error("a write failed before the server was killed")
		}
		if err := p.stop(syscall.SIGKILL); err == nil {
			t.Fatal("the killed server exited cleanly")
		}
		close(stop)
		wg.Wait()
		if out, err := exec.Command(binary, "check", "--data-dir", dir).CombinedOutput(); err != nil {
			t.Fatalf("round %d: check: %v\n%s", round, err, out)
		}
		p = launch(t, dir)
		verifyKnown(t, client, p.url, known)
		if t.Failed() {
			t.Fatalf("round %d of seed %d", round, seed)
		}
	}
}

// writeUntil creates entities and increments their versions until stop is closed or a request
// fails. It counts the acknowledged writes.
func writeUntil(client *http.Client, base string, known map[string]*entityVersions, w, round int, rng *rand.Rand, stop <-chan struct{}, writes *atomic.Int64) {
	var names []string
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		default:
		}
		name, method, target := fmt.Sprintf("w%d-r%d-%d", w, round, i), "POST", base+"/acme/sandbox/things"
		if len(names) > 0 && rng.IntN(2) == 0 {
			name = names[rng.IntN(len(names))]
			method, target = "PUT", target+"/"+name
		}
		e := known[name]
		if e == nil {
			e = &entityVersions{}
			known[name] = e
		}
		e.sent++
		body := fmt.Sprintf(`{"name":%q,"version":%d,"copy":%d}`, name, e.sent, e.sent)
		status, _, _, err := call(client, method, target, body)
		if err != nil || status != 200 {
			return // The write may or may not have been applied.
		}
		e.acknowledged = e.sent
		writes.Add(1)
		names = append(names, name)
	}
}

// verifyKnown reads the whole collection and compares each entity with the versions that the
// clients recorded.
func verifyKnown(t *testing.T, client *http.Client, base string, known []map[string]*entityVersions) {
	t.Helper()
	all := map[string]*entityVersions{}
	for _, m := range known {
		for name, e := range m {
			all[name] = e
		}
	}
	seen := map[string]bool{}
	for cursor := ""; ; {
		status, entities, next, err := call(client, "GET", base+"/acme/sandbox/things?limit=1000&cursor="+url.QueryEscape(cursor), "")
		if err != nil || status != 200 {
			t.Fatalf("list: %d %v", status, err)
		}
		for _, got := range entities {
			name := fmt.Sprint(got["name"])
			version, ok := got["version"].(float64)
			e := all[name]
			switch {
			case seen[name]:
				t.Errorf("%s is listed twice", name)
			case e == nil:
				t.Errorf("%s was never sent", name)
			case !ok || got["copy"] != version:
				t.Errorf("%s was partially written: %v", name, got)
			case int(version) < e.acknowledged || int(version) > e.sent:
				t.Errorf("%s has version %v, acknowledged was %d, sent %d", name, version, e.acknowledged, e.sent)
			default:
				e.acknowledged, e.sent = int(version), int(version)
			}
			seen[name] = true
		}
		if next == "" {
			break
		}
		cursor = next
	}
	for name, e := range all {
		if e.acknowledged > 0 && !seen[name] {
			t.Errorf("%s was acknowledged but is missing", name)
		}
	}
	t.Logf("%d entities, %d sent names", len(seen), len(all))
}

// TestCheckDetectsCorruptTable flips one byte in an SSTable of a stopped server and verifies that
// "trellis check" fails.
func TestCheckDetectsCorruptTable(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := launch(t, dir)
	client := newClient()
	defer client.CloseIdleConnections()
	if status, _, _, err := call(client, "POST", p.url+"/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`); status != 200 {
		t.Fatalf("create organization: %d %v", status, err)
	}
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Fatalf("stop: %v\n%s", err, p.out)
	}
	if out, err := exec.Command(binary, "check", "--data-dir", dir).CombinedOutput(); err != nil {
		t.Fatalf("check of an untouched directory: %v\n%s", err, out)
	}
	tables, err := filepath.Glob(filepath.Join(dir, "state", "*.sst"))
	if err != nil || len(tables) == 0 {
		t.Fatalf("no tables in the state database: %v", err)
	}
	raw, err := os.ReadFile(tables[0])
	if err != nil {
		t.Fatal(err)
	}
	raw[len(raw)/4] ^= 0x10
	if err := os.WriteFile(tables[0], raw, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(binary, "check", "--data-dir", dir).CombinedOutput()
	if err == nil {
		t.Errorf("check did not detect a flipped byte:\n%s", out)
	}
}
