package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// member is a node process of a test cluster, together with its gossip address.
type member struct {
	*process
	dir, name, gossip string
}

// join starts a node that joins a cluster through the given gossip addresses. The nodes at those
// addresses may be started later.
func join(t *testing.T, dir, name, gossip string, expect int, others ...string) *member {
	t.Helper()
	return joinWithEnv(t, nil, dir, name, gossip, expect, others...)
}

// joinWithEnv is like join, but passes additional environment variables to the node.
func joinWithEnv(t *testing.T, env []string, dir, name, gossip string, expect int, others ...string) *member {
	t.Helper()
	environment := []string{
		"TRELLIS_CLUSTER_SECRET=" + testSecret, "TRELLIS_PARTITIONS=3", "TRELLIS_NODE_ID=" + name, "TRELLIS_CACHE_MB=16",
		"TRELLIS_CLUSTER_ADDR=127.0.0.1:0", "TRELLIS_GOSSIP_ADDR=" + gossip, fmt.Sprintf("TRELLIS_BOOTSTRAP_EXPECT=%d", expect),
	}
	if len(others) > 0 {
		environment = append(environment, "TRELLIS_JOIN="+strings.Join(others, ","))
	}
	return &member{startProcess(t, dir, append(environment, env...)...), dir, name, gossip}
}

// startThree starts a three-node cluster.
func startThree(t *testing.T, env ...string) []*member {
	t.Helper()
	gossip := []string{nodetest.FreeAddr(t), nodetest.FreeAddr(t), nodetest.FreeAddr(t)}
	list := make([]*member, 3)
	for i := range list {
		list[i] = joinWithEnv(t, env, filepath.Join(t.TempDir(), "d"), fmt.Sprintf("n%d", i+1), gossip[i], 3, gossip...)
	}
	for _, m := range list {
		m.awaitServing()
	}
	return list
}

func (p *process) cluster() (v server.ClusterView, err error) {
	req, err := http.NewRequest(http.MethodGet, p.url+"/system/cluster", nil)
	if err != nil {
		return v, err
	}
	req.SetBasicAuth("superuser", testPassword)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return v, err
	}
	defer res.Body.Close()
	var respBody struct{ Data *server.ClusterView }
	respBody.Data = &v
	return v, json.NewDecoder(res.Body).Decode(&respBody)
}

// replicated reports whether every partition has the given number of replicas and all of them are
// up to date.
func (p *process) replicated(replicas int) bool {
	v, err := p.cluster()
	if err != nil || len(v.Partitions) == 0 {
		return false
	}
	for _, part := range v.Partitions {
		n := 0
		for _, r := range part.Replicas {
			if (r.Role == "leader" || r.Role == "follower") && r.Lag != nil && *r.Lag == 0 && r.Wanted {
				n++
			}
		}
		if part.Leader == "" || n < replicas {
			return false
		}
	}
	return true
}

func (s *testApp) acknowledged() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.ids)
}

// verify checks that a cluster contains all acknowledged writes. Every entity must exist exactly
// once with its original ID, names must still be unique, and the collection's entity count must be
// correct. The access token of the organization's owner must also still be valid.
func (s *testApp) verify(t *testing.T, base string, want map[string]string) {
	t.Helper()
	seen := map[string]string{}
	for cursor := ""; ; {
		status, page, next, err := call(http.DefaultClient, "GET", base+"/acme/sandbox/things?limit=1000&cursor="+url.QueryEscape(cursor), "")
		if err != nil || status != 200 {
			t.Fatalf("list: %d %v", status, err)
		}
		for _, e := range page {
			name := fmt.Sprint(e["name"])
			if _, twice := seen[name]; twice {
				t.Errorf("%s is listed twice", name)
			}
			seen[name] = fmt.Sprint(e["uuid"])
		}
		if next == "" {
			break
		}
		cursor = next
	}
	for name, id := range want {
		if seen[name] != id {
			t.Errorf("%s was acknowledged as %s and is %q", name, id, seen[name])
		}
	}
	for name := range seen {
		if status, _, _, err := call(http.DefaultClient, "POST", base+"/acme/sandbox/things", fmt.Sprintf(`{"name":%q}`, name)); status != 400 {
			t.Errorf("duplicate name %s was accepted: %d %v", name, status, err)
		}
		break
	}
	request := func(path string) (int, string) {
		req, err := http.NewRequest(http.MethodGet, base+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+s.token)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		// Ignore the error, because the caller detects a truncated body when it checks the
		// contents.
		body, _ := io.ReadAll(res.Body)
		return res.StatusCode, string(body)
	}
	if status, body := request("/management/orgs/acme"); status != 200 {
		t.Errorf("the owner's token: %d %s", status, body)
	}
	if _, body := request("/acme/sandbox"); !strings.Contains(body, fmt.Sprintf(`"title":"Things","count":%d,`, len(seen))) {
		t.Errorf("listed %d entities, but the collection count differs:\n%s", len(seen), body)
	}
}

// TestBackupUnderLoad backs up a server during writes, restores the backup and verifies the data.
// It then tests corrupt backups and interrupted restores.
func TestBackupUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("restores backups and restarts the server")
	}
	t.Parallel()
	p := startProcess(t, filepath.Join(t.TempDir(), "d"))
	p.awaitServing()
	s := newTestApp(t, p.url, 200)
	stop := make(chan struct{})
	var load sync.WaitGroup
	for w := range 4 {
		load.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
					s.add(p.url, fmt.Sprintf("during-%d-%d", w, i))
				}
			}
		})
	}
	waittest.Until(t, "writes are in progress", func() bool { return len(s.acknowledged()) > 230 })
	want := s.acknowledged()
	backup := filepath.Join(t.TempDir(), "backup")
	mustRun(t, "backup", "--url", p.url, "--out", backup)
	if out, err := runCommand(t, "backup", "--url", p.url, "--out", backup); err == nil {
		t.Errorf("a backup was overwritten:\n%s", out)
	}
	again, err := exec.Command(binary, "backup", "--url", p.url, "--out", "-").Output()
	if err == nil {
		t.Errorf("%d bytes without a password", len(again))
	}
	close(stop)
	load.Wait()

	dir := filepath.Join(t.TempDir(), "restored")
	mustRun(t, "restore", "--from", backup, "--data-dir", dir, "--node-id", "fresh")
	whole := mustRun(t, "check", "--data-dir", dir)
	if out, err := runCommand(t, "restore", "--from", backup, "--data-dir", dir); err == nil {
		t.Errorf("restore accepted an existing directory:\n%s", out)
	}
	r := startProcess(t, dir)
	r.awaitServing()
	s.verify(t, r.url, want)
	if !s.add(r.url, "after") {
		t.Error("the restored server rejects writes")
	}
	if err := r.stop(syscall.SIGKILL); err == nil {
		t.Error("the killed server exited cleanly")
	}
	mustRun(t, "check", "--data-dir", dir)

	raw, err := os.ReadFile(backup)
	if err != nil {
		t.Fatal(err)
	}
	t.Run("damaged", func(t *testing.T) { testCorruptBackups(t, raw) })
	t.Run("interrupted", func(t *testing.T) { testInterruptedRestores(t, backup, raw, whole) })
}

// testCorruptBackups flips a byte or truncates the backup at offsets sampled throughout the file.
// Each corruption must be detected, and a failed restore must not leave a directory behind.
func testCorruptBackups(t *testing.T, raw []byte) {
	if _, err := backup.Verify(context.Background(), bytes.NewReader(raw)); err != nil {
		t.Fatal(err)
	}
	const samples = 200
	for i := range samples {
		at := i * (len(raw) - 1) / (samples - 1)
		corrupt := bytes.Clone(raw)
		corrupt[at] ^= 0x40
		for what, b := range map[string][]byte{"flipped": corrupt, "cut": raw[:at]} {
			if _, err := backup.Verify(context.Background(), bytes.NewReader(b)); err == nil {
				t.Errorf("%s at %d was not detected", what, at)
			}
			if i%25 != 0 {
				continue
			}
			dir := filepath.Join(t.TempDir(), "d")
			cmd := newRoot()
			cmd.SetArgs([]string{"restore", "--from", "-", "--data-dir", dir})
			cmd.SetIn(bytes.NewReader(b))
			cmd.SetOut(io.Discard)
			if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.HasPrefix(err.Error(), "restore backup: ") {
				t.Errorf("%s at %d: corrupt backup was not rejected: %v", what, at, err)
			}
			if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s at %d: failed restore left its directory behind: %v", what, at, err)
			}
		}
	}
}

// testInterruptedRestores kills one restore halfway through and others at arbitrary times. Each
// resulting data directory must either be complete or be rejected when it is opened.
func testInterruptedRestores(t *testing.T, backup string, raw []byte, whole string) {
	wantRejected := func(dir string) {
		for _, arguments := range [][]string{{"check", "--data-dir", dir}, {"serve", "--data-dir", dir, "--http-addr", "127.0.0.1:0"}} {
			if out, err := runCommand(t, arguments...); err == nil || !strings.Contains(out, "it contains an unfinished restore") {
				t.Errorf("%s did not report the unfinished restore: %v\n%s", arguments[0], err, out)
			}
		}
	}
	dir := filepath.Join(t.TempDir(), "d")
	cmd := exec.Command(binary, "restore", "--from", "-", "--data-dir", dir)
	in, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	_, _ = in.Write(raw[:len(raw)/2]) // the write fails only if the restore process has failed, which the test detects later
	waittest.Until(t, "the restore has started", func() bool {
		_, err := os.Stat(filepath.Join(dir, "identity"))
		return err == nil
	})
	_ = cmd.Process.Kill()
	_ = cmd.Wait() // the process was killed
	wantRejected(dir)

	for range 4 {
		dir := filepath.Join(t.TempDir(), "d")
		cmd := exec.Command(binary, "restore", "--from", backup, "--data-dir", dir)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(rand.N(300 * time.Millisecond))
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if _, err := os.Stat(filepath.Join(dir, "unfinished")); err == nil {
			wantRejected(dir)
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, "identity")); err != nil {
			continue // The restore was killed before it created the directory.
		}
		if got := mustRun(t, "check", "--data-dir", dir); digests(got) != digests(whole) {
			t.Errorf("state after a killed restore:\n%s\nwant\n%s", got, whole)
		}
	}
}

// TestRestoredClusterCanGrow restores the backup of a three-node cluster to a single node, grows
// that cluster to three nodes, and backs it up through a node that has no application replicas.
func TestRestoredClusterCanGrow(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	old := startThree(t)
	s := newTestApp(t, old[1].url, 50)
	backup := filepath.Join(t.TempDir(), "backup")
	mustRun(t, "backup", "--url", old[2].url, "--out", backup)
	for _, m := range old {
		_ = m.stop(syscall.SIGKILL)
	}
	dir := filepath.Join(t.TempDir(), "d")
	mustRun(t, "restore", "--from", backup, "--data-dir", dir, "--node-id", "m1")
	mustRun(t, "check", "--data-dir", dir)
	gossip := []string{nodetest.FreeAddr(t), nodetest.FreeAddr(t), nodetest.FreeAddr(t)}
	grown := []*member{join(t, dir, "m1", gossip[0], 1)}
	grown[0].awaitServing()
	s.verify(t, grown[0].url, s.acknowledged())
	for i := 1; i < 3; i++ {
		grown = append(grown, join(t, filepath.Join(t.TempDir(), "d"), fmt.Sprintf("m%d", i+1), gossip[i], 1, gossip[0]))
	}
	for _, m := range grown {
		m.awaitServing()
	}
	waittest.Until(t, "all partitions have three replicas", func() bool { return grown[0].replicated(3) })
	s.verify(t, grown[2].url, s.acknowledged())

	// Take the backup through a new node, which initially stores only the system partition.
	m4 := join(t, filepath.Join(t.TempDir(), "d"), "m4", nodetest.FreeAddr(t), 1, gossip[0])
	m4.awaitServing()
	backup = filepath.Join(t.TempDir(), "backup")
	mustRun(t, "backup", "--url", m4.url, "--out", backup)
	dir = filepath.Join(t.TempDir(), "d")
	mustRun(t, "restore", "--from", backup, "--data-dir", dir, "--node-id", "last")
	mustRun(t, "check", "--data-dir", dir)
	last := join(t, dir, "last", nodetest.FreeAddr(t), 1)
	last.awaitServing()
	s.verify(t, last.url, s.acknowledged())
}

// TestRepairFromSingleSurvivor follows the runbook after two of three nodes are permanently lost,
// and the superuser's password is unknown. Raft guarantees only that an acknowledged write is on
// two nodes, so the test waits for the third node to catch up before it stops the other two.
func TestRepairFromSingleSurvivor(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	old := startThree(t, "TRELLIS_SUPERUSER_PASSWORD=a-forgotten-password")
	s := newTestApp(t, old[1].url, 50)
	if status, _, _, err := call(http.DefaultClient, "POST", old[1].url+"/acme/sandbox/items", "{}"); status != http.StatusOK {
		t.Fatalf("create an item: %d %v", status, err)
	}
	before, _ := pollChanges(t, old[2].url, "")
	if _, reset := pollChanges(t, old[0].url, before); reset {
		t.Error("a change position from one node is invalid on another")
	}
	s.verify(t, old[0].url, s.acknowledged())
	for _, m := range old {
		_ = m.stop(syscall.SIGKILL)
	}

	first := joinWithEnv(t, []string{"TRELLIS_SUPERUSER_RESET_MFA=true"}, old[0].dir, "n1", old[0].gossip, 1)
	repair := []string{"cluster", "repair", "--url", first.url}
	var plan string
	waittest.Until(t, "the repair can start", func() bool {
		plan, _ = runCommand(t, append(repair, "0", "--lost", "n2,n3")...)
		return strings.Contains(plan, "Nothing was changed") && !strings.Contains(plan, "cannot be carried out")
	})
	if !strings.Contains(plan, "removed permanently: n2~") || !strings.Contains(plan, "trellis cluster repair 1 2 3") {
		t.Errorf("the plan:\n%s", plan)
	}
	for want, arguments := range map[string][]string{"add --lost n3~": {"0", "--lost", "n2"}, "first run": {"1", "--lost", "n2,n3"}} {
		if out, err := runCommand(t, slices.Concat(repair, arguments, []string{"--accept-data-loss"})...); err == nil || !strings.Contains(out, want) {
			t.Errorf("repair %v: got %v, want an error with %q\n%s", arguments, err, want, out)
		}
	}
	mustRun(t, append(repair, "0", "--lost", "n2,n3", "--accept-data-loss")...)
	mustRun(t, append(repair, "1", "2", "3", "--accept-data-loss")...)
	s.verify(t, first.url, s.acknowledged())
	if _, reset := pollChanges(t, first.url, before); !reset {
		t.Error("a change position from before the repair is still accepted")
	}

	back := join(t, old[2].dir, "n3", nodetest.FreeAddr(t), 3, first.gossip)
	waittest.Until(t, "the old node n3 is rejected", func() bool { return strings.Contains(back.out.String(), "was removed") })
	for i := range 2 {
		m := join(t, filepath.Join(t.TempDir(), "d"), fmt.Sprintf("n%d", i+2), nodetest.FreeAddr(t), 1, first.gossip)
		m.awaitServing()
	}
	waittest.Until(t, "all partitions have three replicas", func() bool { return first.replicated(3) })
	s.verify(t, first.url, s.acknowledged())
}

// TestRestoreOnePartition replaces the only replica of a partition, after its data is lost.
func TestRestoreOnePartition(t *testing.T) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	t.Parallel()
	dir, store := filepath.Join(t.TempDir(), "d"), t.TempDir()
	env := []string{"TRELLIS_PARTITIONS=1", "TRELLIS_BACKUP_TO=" + store}
	p := startProcess(t, dir, env...)
	p.awaitServing()
	s := newTestApp(t, p.url, 20)
	file := filepath.Join(t.TempDir(), "backup")
	mustRun(t, "backup", "--url", p.url, "--out", file)
	if out, err := runCommand(t, "restore", "--partition", "1", "--from", file, "--url", p.url, "--accept-data-loss"); err == nil || !strings.Contains(out, "has a usable replica") {
		t.Errorf("a healthy partition was restored: %v\n%s", err, out)
	}
	for _, from := range []string{store, file} {
		if err := p.stop(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		dropPartition(t, dir, 1)
		p = startProcess(t, dir, env...)
		// A starting node returns the plan, but cannot carry it out. It cannot catch up before that.
		waittest.Until(t, "the node has started", func() bool { return p.hasStatusOK("/status") })
		restore := []string{"restore", "--partition", "1", "--from", from, "--url", p.url}
		waittest.Until(t, "the restore can start", func() bool {
			plan, _ := runCommand(t, restore...)
			return strings.Contains(plan, "All writes after") && !strings.Contains(plan, "cannot be carried out")
		})
		mustRun(t, append(restore, "--accept-data-loss")...)
		s.verify(t, p.url, s.acknowledged())
	}
}

func dropPartition(t *testing.T, dir string, p entity.Partition) {
	cfg := storage.DefaultConfig(dir)
	cfg.Log = slog.New(slog.DiscardHandler)
	store, err := storage.Open(cfg)
	if err == nil {
		err = errors.Join(store.Drop(t.Context(), p), store.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// digests returns the lines of a "trellis check" report that describe the application partitions.
func digests(report string) string {
	return strings.Join(regexp.MustCompile(`(?m)^partition [1-9].*$`).FindAllString(report, -1), "\n")
}
