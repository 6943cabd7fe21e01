package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// Config specifies how to start a server.
type Config struct {
	Binary  string
	DataDir string
	Addr    string   // HTTP listen address, as host:port
	TLS     bool     // whether Args enable TLS
	Args    []string // extra arguments for "serve"
	Env     []string // extra environment variables
	Wrap    []string // optional command-line prefix, which must exec the binary
	LogFile string   // file to which the server's output is appended
}

// Find returns the path of a server binary. In the source tree, it builds the server into dir.
// Otherwise, it searches PATH for an installed binary.
func Find(ctx context.Context, dir string) (string, error) {
	if _, err := os.Stat(filepath.Join("cmd", "trellis")); err == nil {
		return Build(ctx, dir)
	}
	binary, err := exec.LookPath("trellis")
	if err != nil {
		return "", fmt.Errorf("cannot find the server's source in the current directory or a trellis binary in PATH: %w", err)
	}
	return filepath.Abs(binary)
}

// Build compiles the server into dir, passing flags to "go build", and returns the binary's path.
func Build(ctx context.Context, dir string, flags ...string) (string, error) {
	binary := filepath.Join(dir, "trellis")
	args := append([]string{"build", "-o", binary}, flags...)
	cmd := exec.CommandContext(ctx, "go", append(args, "./cmd/trellis")...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build server: %w: %s", err, out)
	}
	return binary, nil
}

// HasFlag reports whether the binary's "serve" command supports the given flag. Callers use it to
// avoid passing a new setting to an older release, which would reject it.
func HasFlag(binary, flag string) bool {
	help, err := exec.Command(binary, "serve", "--help").Output()
	return err == nil && bytes.Contains(help, []byte(flag))
}

// Process is a running server. It is not safe for concurrent use.
type Process struct {
	cmd  *exec.Cmd
	addr string

	exited chan struct{} // closed when the process has exited
	err    error         // result of cmd.Wait; valid after exited is closed
}

// ErrExited indicates that a server exited before it became ready.
var ErrExited = errors.New("server exited before it became ready")

// Launch starts "trellis serve" without waiting for it to become ready.
func Launch(cfg Config) (*Process, error) {
	logFile, err := os.OpenFile(cfg.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("open server log: %w", err)
	}
	defer logFile.Close() // The child process has its own copy of the descriptor.
	args := append([]string{"serve", "--data-dir", cfg.DataDir, "--http-addr", cfg.Addr}, cfg.Args...)
	args = append(append(slices.Clone(cfg.Wrap), cfg.Binary), args...)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = logFile, logFile
	cmd.Env = append(os.Environ(), cfg.Env...)
	// Run the server in its own process group, so that Ctrl-C reaches only the harness. Pdeathsig
	// makes the kernel kill the server if the harness dies.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start server: %w", err)
	}
	p := &Process{cmd: cmd, addr: cfg.Addr, exited: make(chan struct{})}
	if cfg.TLS {
		p.addr = client.TLSAddr(cfg.Addr)
	}
	go func() {
		p.err = cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

// WaitReady waits until the server is ready and its replicas have caught up, or until the given
// timeout expires. It returns [ErrExited] if the process exits first.
func (p *Process) WaitReady(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c := client.NewConn(p.addr, time.Second)
	defer c.Close() //nolint:errcheck // there are no pending writes
	request := client.AppendRequest(nil, "GET", "/status?caught_up=true", p.addr, "", nil)
	for start := time.Now(); ; {
		if status, _, err := c.Do(request); err == nil && status == 200 {
			return nil
		}
		select {
		case <-p.exited:
			return fmt.Errorf("%w: %w", ErrExited, p.exitError())
		case <-ctx.Done():
			return fmt.Errorf("server not ready after %s: %w", limit, ctx.Err())
		case <-time.After(max(5*time.Millisecond, time.Since(start)/50)): // Polls slow down the start.
		}
	}
}

// exitError returns a non-nil error that describes how the process exited.
func (p *Process) exitError() error {
	if p.err == nil {
		return errors.New("exit status 0")
	}
	return p.err
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Addr returns the server's HTTP address.
func (p *Process) Addr() string { return p.addr }

// Exited reports whether the process has exited, for any reason.
func (p *Process) Exited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// Kill sends SIGKILL to simulate a crash and waits for the process to exit.
func (p *Process) Kill() error {
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill server: %w", err)
	}
	<-p.exited
	return nil
}

// Pause suspends the process with SIGSTOP until Resume is called.
func (p *Process) Pause() error { return p.signal(syscall.SIGSTOP) }

// Resume resumes a paused process with SIGCONT.
func (p *Process) Resume() error { return p.signal(syscall.SIGCONT) }

func (p *Process) signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("send %s to server: %w", s, err)
	}
	return nil
}

// Stop sends SIGTERM and waits for the process to exit. It kills the process and returns an error
// if the process is still running after limit. A nonzero exit status is also an error.
func (p *Process) Stop(limit time.Duration) error {
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop server: %w", err)
	}
	timeout := time.NewTimer(limit)
	defer timeout.Stop()
	select {
	case <-p.exited:
		if p.err != nil {
			return fmt.Errorf("server exited with an error after SIGTERM: %w", p.err)
		}
		return nil
	case <-timeout.C:
		return errors.Join(fmt.Errorf("server did not exit within %s of SIGTERM", limit), p.Kill())
	}
}
