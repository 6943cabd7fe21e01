package main

import (
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestSingleNodeIgnoresShutdownDelay(t *testing.T) {
	t.Parallel()
	p := launch(t, t.TempDir(), "TRELLIS_SHUTDOWN_DELAY=10m")
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the node has stopped", func() bool { return strings.Contains(p.out.String(), "node stopped") }, p.out)
}
