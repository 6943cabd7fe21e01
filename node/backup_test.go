package node_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/simtest"
)

// TestAbandonedBackupIsCleanedUp verifies that a backup whose client disconnects at any point
// leaves no files on disk and does not block the next backup.
func TestAbandonedBackupIsCleanedUp(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		dir := t.TempDir()
		n := start(t, dir)
		ctx := context.Background()
		for _, after := range []int64{0, 10, 100, 1000, 1 << 30} {
			b, err := n.Backup(ctx)
			if err != nil {
				t.Fatal(err)
			}
			if second, err := n.Backup(ctx); !fault.Is(err, fault.Conflict) {
				t.Errorf("second concurrent backup: got %v, %v; want Conflict", second, err)
			}
			if _, err := io.CopyN(io.Discard, b, after); err != nil && !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
			if err := errors.Join(b.Close(), b.Close()); err != nil {
				t.Error(err)
			}
			left, err := os.ReadDir(filepath.Join(dir, "spool"))
			if err != nil || len(left) != 0 {
				t.Errorf("after %d bytes: left in the spool: %v, %v", after, left, err)
			}
		}
		canceledCtx, cancel := context.WithCancel(ctx)
		b, err := n.Backup(canceledCtx)
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if _, err := io.Copy(io.Discard, b); !errors.Is(err, context.Canceled) {
			t.Errorf("backup continued after the server stopped: %v", err)
		}
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
}
