package main

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/backup"
)

// TestHelpDoesNotLeakEnvironment verifies that help text contains no values from the environment,
// because users share it and paste it into tickets.
func TestHelpDoesNotLeakEnvironment(t *testing.T) {
	const mark = "only-the-environment-knows"
	for _, name := range []string{"SUPERUSER_NAME", "SUPERUSER_PASSWORD", "CLUSTER_SECRET", "URL", "TOKEN", "CLIENT_ID", "CLIENT_SECRET", "ASSET_S3_SECRET_KEY"} {
		t.Setenv(serve.EnvPrefix+name, mark)
	}
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		if text := c.Long + c.UsageString(); strings.Contains(text, mark) {
			t.Errorf("%s --help:\n%s", c.CommandPath(), text)
		}
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(newRoot())
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		name, _, _ := req.BasicAuth()
		http.Error(w, "user "+name, http.StatusTeapot)
	}))
	defer echo.Close()
	t.Setenv("TRELLIS_URL", echo.URL)
	expectCommand(t, "", "cluster status", "!user "+mark)
}

func TestClusterSecretIsLong(t *testing.T) {
	for secret, accepted := range map[string]bool{"": true, "a": false, strings.Repeat("a", 31): false, testSecret: true} {
		_, err := loadSettings(t, "", "TRELLIS_CLUSTER_SECRET="+secret)
		if accepted != (err == nil) || !accepted && !strings.Contains(err.Error(), "TRELLIS_CLUSTER_SECRET") {
			t.Errorf("%q: %v", secret, err)
		}
	}
}

// TestOutputFilesAreOwnerOnly verifies that only the owner can read a backup or export file, even
// if an older file with the same name existed.
func TestOutputFilesAreOwnerOnly(t *testing.T) {
	path := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(path+backup.PartialSuffix, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path+backup.PartialSuffix, 0o666); err != nil {
		t.Fatal(err)
	}
	err := backup.WriteFile(path, func(w io.Writer) error {
		if mode := modeOf(t, path+backup.PartialSuffix); mode != 0o600 {
			t.Errorf("mode %04o while it is written", mode)
		}
		_, err := io.WriteString(w, "new")
		return err
	})
	if text, readErr := os.ReadFile(path); err != nil || readErr != nil || string(text) != "new" || modeOf(t, path) != 0o600 {
		t.Errorf("%q, mode %04o, %v, %v", text, modeOf(t, path), err, readErr)
	}
}

func modeOf(t *testing.T, path string) os.FileMode {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Mode().Perm()
}

// TestDevDataIsOwnerOnly runs a single-node development cluster in an existing world-readable
// directory, and verifies that only the owner can access the node's data and the generated secrets.
func TestDevDataIsOwnerOnly(t *testing.T) {
	dir, port := t.TempDir(), devPort(t)
	node := filepath.Join(dir, "node-1")
	if err := os.Mkdir(node, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(node, 0o755); err != nil {
		t.Fatal(err)
	}
	p := &process{t: t, out: &syncBuffer{}, cmd: exec.Command(binary, "dev", "--nodes", "1", "--data-dir", dir, "--port", port)}
	p.cmd.Stdout, p.cmd.Stderr = p.out, p.out
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	// The dev command stops its child nodes on SIGTERM. Its exit status does not matter here.
	t.Cleanup(func() { _ = p.stop(syscall.SIGTERM) })
	waittest.Until(t, "the cluster is ready", func() bool { return strings.Contains(p.out.String(), "The cluster is ready") }, p.out)
	for name, want := range map[string]os.FileMode{"node-1": 0o700, "secret": 0o600, "superuser-password": 0o600} {
		if mode := modeOf(t, filepath.Join(dir, name)); mode != want {
			t.Errorf("%s has mode %04o, want %04o", name, mode, want)
		}
	}
	if !strings.Contains(p.out.String(), "restricted its permissions") {
		t.Errorf("output does not mention the permission change:\n%s", p.out)
	}
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Errorf("stop: %v\n%s", err, p.out)
	}
}

// TestDevFailsWhenAllNodesExit verifies that the dev command fails if no node can start, in this
// case because the cluster secret is too short.
func TestDevFailsWhenAllNodesExit(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "secret"), []byte("short"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, binary, "dev", "--nodes", "2", "--data-dir", dir, "--port", devPort(t)).CombinedOutput()
	if err == nil || ctx.Err() != nil || !strings.Contains(string(out), "TRELLIS_CLUSTER_SECRET must have at least 32 characters (got 5)") || !strings.Contains(string(out), "all nodes have exited") {
		t.Errorf("%v:\n%s", err, out)
	}
}

// devPort returns a base port for the dev command. The nodes also listen on ports at fixed offsets
// from the base port. All of these ports are below the range of package nodetest, so that tests
// in other processes are not assigned them.
func devPort(t *testing.T) string {
	t.Helper()
	for range 100 {
		port := 9100 + rand.N(800)
		free := true
		for _, above := range []int{0, 1, 2, 1000, 1001, 1002, 2000, 2001, 2002} {
			l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port+above)))
			if free = free && err == nil; err == nil {
				_ = l.Close() // the listener was never used
			}
		}
		if free {
			return strconv.Itoa(port)
		}
	}
	t.Fatal("no free port")
	return ""
}
