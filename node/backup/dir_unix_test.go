//go:build unix

package backup_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/backup"
)

// TestHungDirectoryDoesNotBlockCaller simulates a hung mount with a named pipe, which blocks the
// system call that opens it.
func TestHungDirectoryDoesNotBlockCaller(t *testing.T) {
	dir := t.TempDir()
	pipe := filepath.Join(dir, "hung")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := backup.Dir(dir).Open(ctx, "hung", 0, -1); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got error %v, want a timeout", err)
	}
	f, err := os.OpenFile(pipe, os.O_RDWR, 0) // Release the blocked goroutine.
	if err != nil {
		t.Fatal(err)
	}
	// Remove the pipe first, so that the goroutine cannot block if it has not opened the pipe yet.
	if err := errors.Join(os.Remove(pipe), f.Close()); err != nil {
		t.Fatal(err)
	}
}
