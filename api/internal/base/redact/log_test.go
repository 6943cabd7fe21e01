package redact

import (
	"fmt"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestLogKeepsTheLatestLinesWithoutUnsafeValues(t *testing.T) {
	var l Log
	var original strings.Builder
	log := l.Tee(slog.New(slog.NewTextHandler(&original, nil))).With("part", "node", "name", "secret")
	for i := range maxLines + 5 {
		log.Debug("disabled")
		log.Warn("failed", "n", i, "app", "a@b.example/shop", slog.Group("g", "k", "secret"), "stack", "(*T).f({0x73, 0x65})\n",
			"error", fault.Wrap(syscall.EPIPE, fault.Corrupt, "secret"))
	}
	n := 5
	for line := range strings.Lines(string(l.Bytes())) {
		const format = `msg=failed part=node name=[redacted] n=%d app=[redacted]/shop g=[redacted] stack="(*T).f(...)\n" error="corrupt: [redacted]: broken pipe"`
		if want := fmt.Sprintf(format, n); !strings.HasSuffix(line, want+"\n") {
			t.Fatalf("got %s, want %s", line, want)
		}
		n++
	}
	if got := strings.Count(original.String(), "secret"); n != maxLines+5 || got != 3*n {
		t.Errorf("got %d lines, and %d values in the original log", n-5, got)
	}
}
