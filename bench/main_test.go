package main

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/fake"
)

// execute runs a harness command and returns its output.
func execute(t *testing.T, args ...string) (string, error) {
	var out bytes.Buffer
	c := root()
	c.SetOut(&out)
	c.SetErr(io.Discard)
	c.SetArgs(args)
	err := c.ExecuteContext(t.Context())
	return out.String(), err
}

// runAgainstFake runs "bench run" against a fake server in this process. The arguments must limit
// the number of operations, because measurements have no time limit.
func runAgainstFake(t *testing.T, fault fake.Fault, args ...string) (string, error) {
	t.Helper()
	server, openErr := fake.Open("", fault)
	listener, listenErr := net.Listen("tcp", "127.0.0.1:0")
	if err := errors.Join(openErr, listenErr); err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Close()
	return execute(t, append([]string{"run", "--url", "http://" + listener.Addr().String(), "--token", "token", "--data-dir", t.TempDir(),
		"--limits=false", "--duration", "0", "--warm-up", "0"}, args...)...)
}

func TestRunRejectsInvalidNodeCount(t *testing.T) {
	for _, args := range [][]string{{"--nodes", "0"}, {"--nodes", "7"}, {"--nodes", "3", "--url", "http://127.0.0.1:1"}} {
		if _, err := execute(t, append([]string{"run", "--data-dir", t.TempDir()}, args...)...); err == nil || !strings.Contains(err.Error(), "--nodes must be") {
			t.Errorf("%v: error %v", args, err)
		}
	}
}

func TestRunReportsWrongResponsesAsErrors(t *testing.T) {
	out, err := runAgainstFake(t, fake.WrongEntity, "--connections", "2", "--operations", "500", "--entities", "500", "--workloads", "get-id")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out, "wrong response × ") {
		t.Errorf("no wrong responses reported in:\n%s", out)
	}
}

func TestRunMeasuresMixes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shop.yaml")
	if err := os.WriteFile(file, []byte("shopping:\n  mix: {get-id: 5, get-name: 1, list: 1, update: 2, create: 2}\n  bytes: 3000\n  keys: zipfian\nsteady:\n  mix: {get-id: 1}\n  rate: 100\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := runAgainstFake(t, fake.None, "--mixes", file, "--connections", "2", "--operations", "40", "--entities", "50", "--page", "10")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"| shopping | 2 |", "| steady (open, 100/s) | 2 |"} {
		if !strings.Contains(out, want) {
			t.Errorf("no row %s:\n%s", want, out)
		}
	}
	if strings.Contains(out, "wrong response") || strings.Contains(out, "| get-id |") {
		t.Errorf("report contains errors or workloads that were not requested:\n%s", out)
	}
}

// TestHelpDoesNotRevealEnvironment verifies that no flag's default value is taken from the
// environment.
func TestHelpDoesNotRevealEnvironment(t *testing.T) {
	const mark = "only-the-environment-knows"
	t.Setenv("TRELLIS_SUPERUSER_NAME", mark)
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", mark)
	for _, c := range root().Commands() {
		if text := c.UsageString(); strings.Contains(text, mark) {
			t.Errorf("bench %s --help:\n%s", c.Name(), text)
		}
	}
}
