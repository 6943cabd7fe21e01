package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

const (
	testPassword = "the superuser's"
	testSecret   = "a secret that only the tests know"
)

// startProcess starts a server process without waiting for it to become ready.
func startProcess(t *testing.T, dir string, environment ...string) *process {
	t.Helper()
	addr := nodetest.FreeAddr(t)
	environment = append([]string{"TRELLIS_SUPERUSER_PASSWORD=" + testPassword}, environment...)
	return spawn(t, addr, serveCommand(environment, "--data-dir", dir, "--http-addr", addr))
}

func (p *process) isServing() bool { return p.hasStatusOK("/status?caught_up=true") }

// hasStatusOK reports whether a GET of path returns 200.
func (p *process) hasStatusOK(path string) bool {
	res, err := http.Get(p.url + path)
	if err != nil {
		return false
	}
	res.Body.Close()
	return res.StatusCode == http.StatusOK
}

func (p *process) awaitServing() {
	p.t.Helper()
	waittest.Until(p.t, "the server serves", p.isServing)
}

// mustRun runs a trellis command and returns its output. It fails the test if the command fails.
func mustRun(t *testing.T, arguments ...string) string {
	t.Helper()
	out, err := runCommand(t, arguments...)
	if err != nil {
		t.Fatalf("%v: %v\n%s", arguments, err, out)
	}
	return out
}

func runCommand(t *testing.T, arguments ...string) (string, error) {
	t.Helper()
	cmd := exec.Command(binary, arguments...)
	cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+testPassword)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// testApp records what a test client expects a cluster to contain. It maps the name of each
// acknowledged entity to its ID, and holds an access token of the organization's owner.
type testApp struct {
	mu    sync.Mutex
	ids   map[string]string
	token string
}

func newTestApp(t *testing.T, base string, entities int) *testApp {
	t.Helper()
	s := &testApp{ids: map[string]string{}}
	status, _, _, err := call(http.DefaultClient, "POST", base+"/management/orgs",
		`{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`)
	if err != nil || status != 200 {
		t.Fatalf("create organization: %d %v", status, err)
	}
	res, err := http.Post(base+"/management/token", "application/json", strings.NewReader(`{"grant_type":"password","username":"dana","password":"s3same"}`))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var granted struct {
		Token string `json:"access_token"`
	}
	if err := json.NewDecoder(res.Body).Decode(&granted); err != nil || granted.Token == "" {
		t.Fatalf("no token: %v", err)
	}
	s.token = granted.Token
	for i := range entities {
		if !s.add(base, fmt.Sprintf("before-%d", i)) {
			t.Fatal("failed to create an entity")
		}
	}
	return s
}

// add creates an entity and records it if the write is acknowledged.
func (s *testApp) add(base, name string) bool {
	status, created, _, err := call(http.DefaultClient, "POST", base+"/acme/sandbox/things", fmt.Sprintf(`{"name":%q}`, name))
	if err != nil || status != 200 || len(created) != 1 {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ids[name] = fmt.Sprint(created[0]["uuid"])
	return true
}

// pollChanges requests the changes to a collection after the given change feed position. It returns
// the next position, and reports whether the server resent all entities instead of only the
// changes.
func pollChanges(t *testing.T, server, since string) (position string, reset bool) {
	t.Helper()
	res, err := http.Get(server + "/acme/sandbox/items/_changes?since=" + url.QueryEscape(since))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var respBody struct {
		Reset    bool
		Position string
	}
	if err := json.NewDecoder(res.Body).Decode(&respBody); err != nil || respBody.Position == "" {
		t.Fatalf("changes since %q: %d %v", since, res.StatusCode, err)
	}
	return respBody.Position, respBody.Reset
}

// TestVersionsAfterRestore verifies that an entity version obtained before a restore is never
// reused for different contents afterward, even if the entity is updated the same number of times.
// Change journal positions obtained before the restore must also be invalid.
func TestVersionsAfterRestore(t *testing.T) {
	if testing.Short() {
		t.Skip("restores backups and restarts the server")
	}
	t.Parallel()
	put := func(url, body, version string) (status int, etag string) {
		t.Helper()
		req, err := http.NewRequest(http.MethodPut, url+"/acme/sandbox/items/milk", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if version != "" {
			req.Header.Set("If-Match", version)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if err := res.Body.Close(); err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, res.Header.Get("ETag")
	}
	p := startProcess(t, filepath.Join(t.TempDir(), "d"))
	p.awaitServing()
	newTestApp(t, p.url, 1)
	put(p.url, `{"n":1}`, "")
	backup, dir := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "restored")
	mustRun(t, "backup", "--url", p.url, "--out", backup)
	_, lost := put(p.url, `{"n":2}`, "")
	before, _ := pollChanges(t, p.url, "")
	if _, reset := pollChanges(t, p.url, before); reset {
		t.Error("a change position is invalid in the cluster that issued it")
	}
	if err := p.stop(syscall.SIGKILL); err == nil {
		t.Error("the killed server exited cleanly")
	}
	mustRun(t, "restore", "--from", backup, "--data-dir", dir, "--node-id", "fresh")
	r := startProcess(t, dir)
	r.awaitServing()
	if _, reset := pollChanges(t, r.url, before); !reset {
		t.Error("a change position from before the restore is still accepted")
	}
	_, now := put(r.url, `{"n":3}`, "")
	if status, _ := put(r.url, `{"n":4}`, lost); status != http.StatusPreconditionFailed {
		t.Errorf("PUT with lost version %s (current version %s): got status %d, want 412", lost, now, status)
	}
	if status, _ := put(r.url, `{"n":4}`, now); status != http.StatusOK {
		t.Errorf("PUT with current version %s: got status %d, want 200", now, status)
	}
}
