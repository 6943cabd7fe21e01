package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/storage/waittest"
)

// buildDir holds the binary that tests run as a process; TestMain removes it.
var buildDir string

// binary builds trellis once for all tests.
var binary = sync.OnceValues(func() (string, error) {
	path := filepath.Join(buildDir, "trellis")
	if out, err := exec.Command("go", "build", "-o", path, ".").CombinedOutput(); err != nil {
		return "", fmt.Errorf("build trellis: %w\n%s", err, out)
	}
	return path, nil
})

func TestMain(m *testing.M) {
	os.Exit(runTests(m))
}

func runTests(m *testing.M) int {
	dir, err := os.MkdirTemp("", "trellis-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }() // a left-over in the temporary directory does no harm
	buildDir = dir
	os.Setenv("TRELLIS_SHUTDOWN_DELAY", "0s") // inherited by the nodes that tests start
	return m.Run()
}

// process is a running trellis serve.
type process struct {
	t   *testing.T
	cmd *exec.Cmd
	url string
	out *syncBuffer
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// launch starts a server process on a data directory and waits until it serves.
func launch(t *testing.T, dir string, environment ...string) *process {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	addr := nodetest.FreeAddr(t)
	p := &process{t: t, url: "http://" + addr, out: &syncBuffer{}}
	p.cmd = exec.Command(path, "serve", "--data-dir", dir, "--http-addr", addr)
	p.cmd.Env = append(os.Environ(), environment...)
	p.cmd.Stdout, p.cmd.Stderr = p.out, p.out
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.end(syscall.SIGKILL) })
	p.awaitServing()
	return p
}

// end sends a signal and waits for the process.
func (p *process) end(sig syscall.Signal) error {
	if p.cmd.ProcessState != nil {
		return nil
	}
	if err := p.cmd.Process.Signal(sig); err != nil {
		return err
	}
	return p.cmd.Wait()
}

func startServer(t *testing.T, dir string, environment ...string) string {
	t.Helper()
	return launch(t, dir, environment...).url
}

// TestPasswordIsKeptInAFile: a start on an empty folder without configuration makes a password
// up, which only a file has, and says how to sign in with it; so does a later start. With a
// password in the configuration the file goes.
func TestPasswordIsKeptInAFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "superuser-password")
	for range 2 {
		p := launch(t, dir)
		var command string
		waittest.Until(t, "the server says how to sign in", func() bool { // it answers before it prints
			_, rest, _ := strings.Cut(p.out.String(), "Sign in: ")
			command, _, _ = strings.Cut(rest, "\n")
			return command != ""
		}, p.out)
		if out, err := exec.Command("sh", "-c", command+" --silent --fail").CombinedOutput(); err != nil || !strings.Contains(string(out), "access_token") {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
		password, err := os.ReadFile(path)
		if err != nil || modeOf(t, path) != 0o600 {
			t.Fatalf("the file of the password: %v", err)
		}
		if strings.Contains(p.out.String(), strings.TrimSpace(string(password))) {
			t.Errorf("the password was printed:\n%s", p.out)
		}
		if err := p.end(syscall.SIGTERM); err != nil {
			t.Fatalf("stop: %v\n%s", err, p.out)
		}
	}
	launch(t, dir, "TRELLIS_SUPERUSER_PASSWORD=another one")
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the file of a password that is not the superuser's any more: %v", err)
	}
}
