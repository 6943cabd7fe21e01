package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// script writes a shell script to use as the server binary.
func script(t *testing.T, text string) Config {
	t.Helper()
	dir := t.TempDir()
	binary := filepath.Join(dir, "server")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\n"+text), 0o755); err != nil {
		t.Fatal(err)
	}
	return Config{Binary: binary, DataDir: dir, Addr: "127.0.0.1:1", LogFile: filepath.Join(dir, "log")}
}

// ready launches a server and waits until it is ready.
func ready(t *testing.T, cfg Config, limit time.Duration) error {
	t.Helper()
	p, err := Launch(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	return p.WaitReady(t.Context(), limit)
}

// waitForTrap waits until the script has logged that its signal handler is installed.
func waitForTrap(t *testing.T, cfg Config) {
	t.Helper()
	waittest.Until(t, "the script has started", func() bool {
		log, err := os.ReadFile(cfg.LogFile)
		return err == nil && len(log) > 0
	})
}

func TestStartupFailureReturnsErrExited(t *testing.T) {
	for _, text := range []string{"echo damaged; exit 3\n", "exit 0\n"} {
		if err := ready(t, script(t, text), time.Minute); !errors.Is(err, ErrExited) {
			t.Errorf("%q: error %v, want %v", text, err, ErrExited)
		}
	}
}

func TestServerThatIsNeverReady(t *testing.T) {
	err := ready(t, script(t, "exec sleep 60\n"), 300*time.Millisecond)
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrExited) {
		t.Errorf("error %v, want %v", err, context.DeadlineExceeded)
	}
}

func TestStopReportsNonzeroExit(t *testing.T) {
	cfg := script(t, "trap 'exit 7' TERM\necho set\nwhile :; do sleep 0.01; done\n")
	p, err := Launch(cfg)
	if err != nil {
		t.Fatal(err)
	}
	waitForTrap(t, cfg)
	if p.Exited() || p.PID() == 0 || p.Addr() != cfg.Addr {
		t.Errorf("exited %t, pid %d, address %s", p.Exited(), p.PID(), p.Addr())
	}
	if err := p.Stop(5 * time.Second); err == nil {
		t.Error("Stop returned no error for exit status 7")
	}
	if !p.Exited() {
		t.Error("process is still running after Stop")
	}
}

func TestStopKillsServerAfterTimeout(t *testing.T) {
	cfg := script(t, "trap '' TERM\necho set\nwhile :; do sleep 0.01; done\n")
	p, err := Launch(cfg)
	if err != nil {
		t.Fatal(err)
	}
	waitForTrap(t, cfg)
	if err := p.Stop(50 * time.Millisecond); err == nil || !p.Exited() {
		t.Errorf("error %v, exited %t", err, p.Exited())
	}
}

func TestPausedProcessMakesNoProgress(t *testing.T) {
	cfg := script(t, "echo set\nwhile :; do sleep 0.01; done\n")
	p, err := Launch(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	state := func() byte {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
		if err != nil {
			t.Fatal(err)
		}
		return stat[bytes.LastIndexByte(stat, ')')+2]
	}
	waitFor := func(what string, done func(byte) bool) {
		waittest.Until(t, "the process is "+what, func() bool { return done(state()) })
	}
	if err := p.Pause(); err != nil {
		t.Fatal(err)
	}
	waitFor("paused", func(s byte) bool { return s == 'T' })
	if err := p.Resume(); err != nil {
		t.Fatal(err)
	}
	waitFor("resumed", func(s byte) bool { return s != 'T' })
}

func TestProcessIsWrappedAndHasItsEnvironment(t *testing.T) {
	cfg := script(t, "echo set $WORD; exec sleep 60\n")
	cfg.Env, cfg.Wrap = []string{"WORD=swordfish"}, []string{"/usr/bin/env"}
	p, err := Launch(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	waitForTrap(t, cfg)
	if log, err := os.ReadFile(cfg.LogFile); err != nil || !strings.Contains(string(log), "set swordfish") {
		t.Errorf("the log holds %q, %v", log, err)
	}
}

func TestCheckReportsCorruption(t *testing.T) {
	for text, want := range map[string]bool{"exit 0\n": true, "echo $3 is damaged; exit 2\n": false} {
		r, err := Check(t.Context(), script(t, text).Binary, "/data")
		if err != nil || r.Clean != want || !want && r.Output != "/data is damaged" {
			t.Errorf("%q: %+v, %v", text, r, err)
		}
	}
	if _, err := Check(t.Context(), "/no/such/binary", "/data"); err == nil {
		t.Error("a check that did not run has a report")
	}
}
