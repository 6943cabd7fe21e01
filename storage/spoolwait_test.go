package storage

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestOnlyApplicationPartitionsWaitForAnotherSpool(t *testing.T) {
	state := openSmall(t, vfs.NewMem()).State()
	state.spooling <- struct{}{}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := state.Spool(ctx, 1, "application"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("application partition: got %v, want a timeout", err)
	}
	if _, err := state.Spool(t.Context(), entity.System, "system"); err != nil {
		t.Errorf("system partition: %v", err)
	}
}
