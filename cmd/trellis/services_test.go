package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// servicesVariable enables the tests against programs of other projects; see "make services". A
// build tag would compile this package's tests again.
const servicesVariable = "TEST_SERVICES"

// startServiceTest runs the test in parallel if servicesVariable is set, and otherwise skips it.
func startServiceTest(t *testing.T, program string) {
	t.Helper()
	if os.Getenv(servicesVariable) == "" {
		t.Skipf(`requires %s; run ".ci/run services"`, program)
	}
	t.Parallel()
}

// startService runs a program until the test ends, and waits until isReady returns true.
func startService(t *testing.T, isReady func() bool, program string, args ...string) {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(program, args...), out: &syncBuffer{}}
	p.cmd.Stdout = p.out
	p.cmd.Stderr = p.out
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = p.stop(syscall.SIGKILL) // The error reports the signal.
		if t.Failed() {
			t.Logf("output of %s:\n%s", program, p.out)
		}
	})
	waittest.Until(t, program+" serves", isReady)
}

// writeServiceFile writes a file in dir, and returns its path.
func writeServiceFile(t *testing.T, dir, name, content string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startServiceClient starts a node with the organization acme, whose owner is dana@example.org.
func startServiceClient(t *testing.T, dir string, environment ...string) *process {
	t.Helper()
	p := startProcess(t, dir, append(environment, "TRELLIS_PARTITIONS=1", "TRELLIS_CACHE_MB=16")...)
	p.awaitServing()
	p.superuserCall("POST", "/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same-s3same"}`)
	return p
}
