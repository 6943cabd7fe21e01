package main

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/node/nodetest"
)

// runMainVariable is the environment variable that causes the test binary to run the trellis
// command instead of the tests. Child processes inherit it, so the tests can start the command
// without building it.
const runMainVariable = "TEST_RUN_TRELLIS"

var (
	// binDir is the temporary directory that contains the trellis binary. Tests that run shell
	// scripts add it to PATH.
	binDir string
	// binary is the path of a link named trellis that points to the test binary.
	binary string
)

func TestMain(m *testing.M) {
	if os.Getenv(runMainVariable) != "" {
		main()
	}
	// These tests mostly wait for child processes, so run four in parallel even on a machine with
	// fewer CPUs. Running more would be unreliable, because each test starts up to five nodes, and
	// nodes that are starved of CPU lose leadership.
	if runtime.GOMAXPROCS(0) < 4 {
		_ = flag.Set("test.parallel", "4") // cannot fail; a value given on the command line still takes precedence
	}
	testscale.ReduceGC()
	code, err := runTests(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(code)
}

func runTests(m *testing.M) (int, error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	if binDir, err = os.MkdirTemp("", "trellis-test-"); err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(binDir) }() // a leftover temporary directory is harmless
	binary = filepath.Join(binDir, "trellis")
	err = errors.Join(
		os.Symlink(cmp.Or(os.Getenv("TRELLIS"), self), binary), // TRELLIS is the path of a prebuilt server
		os.Setenv(runMainVariable, "1"),
		os.Setenv("TRELLIS_SHUTDOWN_DELAY", "0s"), // inherited by the nodes that the tests start
		tuneChildProcesses(),
	)
	if err != nil {
		return 0, err
	}
	http.DefaultClient.Transport = newClient().Transport
	return m.Run(), nil
}

// tuneChildProcesses saves CPU time in the default test suite, whose servers are too small and
// short-lived to benefit from frequent garbage collection and huge pages. The full suite keeps the
// settings of production, and variables that are already set take precedence.
func tuneChildProcesses() error {
	if testscale.Full {
		return nil
	}
	return errors.Join(
		os.Setenv("GOGC", cmp.Or(os.Getenv("GOGC"), "300")),
		os.Setenv("GODEBUG", cmp.Or(os.Getenv("GODEBUG"), "disablethp=1")),
	)
}

// process is a running "trellis serve" child process.
type process struct {
	t   *testing.T
	cmd *exec.Cmd
	url string
	out *syncBuffer

	pprofAddr string
	stacks    stackRecord
	onStop    func() // if not nil, is called before stop signals the process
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

// serveCommand returns a "trellis serve" command with additional environment variables.
func serveCommand(environment []string, args ...string) *exec.Cmd {
	cmd := exec.Command(binary, append([]string{"serve"}, args...)...)
	cmd.Env = append(os.Environ(), environment...)
	return cmd
}

// spawn starts a server whose HTTP address is addr, and kills it when the test ends. If the test
// has failed, it first prints the server's log and goroutine stacks.
func spawn(t *testing.T, addr string, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd, url: "http://" + addr, out: &syncBuffer{}, pprofAddr: nodetest.FreeAddr(t)}
	cmd.Env = append(cmd.Environ(), "TRELLIS_PPROF_ADDR="+p.pprofAddr)
	cmd.Stdout, cmd.Stderr = p.out, p.out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	servers.Store(addr, p)
	t.Cleanup(func() {
		servers.CompareAndDelete(addr, p)
		if t.Failed() {
			t.Log(p.diagnose())
		}
		_ = p.stop(syscall.SIGKILL) // The exit status is irrelevant during cleanup.
	})
	return p
}

// launch starts a server process with the given data directory and waits until it serves requests.
func launch(t *testing.T, dir string, environment ...string) *process {
	t.Helper()
	addr := nodetest.FreeAddr(t)
	p := spawn(t, addr, serveCommand(environment, "--data-dir", dir, "--http-addr", addr))
	p.awaitServing()
	return p
}

// stop sends sig to the process and waits for it to exit.
func (p *process) stop(sig syscall.Signal) error {
	if p.cmd.ProcessState != nil {
		return nil
	}
	if p.onStop != nil {
		p.onStop()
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

// runAsSuperuser runs a client command in this process, which is much faster than starting one. It
// returns the output, followed by the error as the trellis command prints it.
func runAsSuperuser(t *testing.T, password string, args ...string) (string, error) {
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", password)
	var out syncBuffer
	root := newRoot()
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(args)
	err := root.ExecuteContext(t.Context())
	if err != nil {
		fmt.Fprintln(&out, "trellis:", err)
	}
	return out.String(), err
}
