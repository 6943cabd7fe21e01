package directory

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// useInterval is the minimum time between two writes of a credential's last-use time, in
	// milliseconds.
	useInterval    = 5 * 60 * 1000
	maxPendingUses = 4096 // maximum number of uses that wait to be written
	useTimeout     = 10 * time.Second
)

// lastUse tracks when the use of a cached token or API key was last recorded.
type lastUse struct {
	recorded atomic.Int64 // in Unix milliseconds; 0 means never
	keyOwner entity.ID    // zero for an access token
}

func newLastUse(recorded int64, keyOwner entity.ID) *lastUse {
	u := &lastUse{keyOwner: keyOwner}
	u.recorded.Store(recorded)
	return u
}

// pendingUse is a use that waits to be written.
type pendingUse struct {
	app entity.AppID
	use command.Use
}

// noteUse queues a write of the credential's last-use time if the recorded time is older than
// useInterval. It never blocks, so reads do not depend on writes.
func (d *Directory) noteUse(ctx context.Context, s *session, hash [32]byte, now int64) {
	if s.use == nil {
		return
	}
	before := s.use.recorded.Load()
	if now-before < useInterval || !s.use.recorded.CompareAndSwap(before, now) {
		return
	}
	use := command.Use{Hash: hash, KeyOwner: s.use.keyOwner}
	if use.KeyOwner.IsZero() {
		use.UserAgent = wire.UserAgentOf(ctx)
	}
	select {
	case d.uses <- pendingUse{s.app, use}:
	default:
		s.use.recorded.Store(before) // The queue is full, so the next request retries.
	}
}

// StartRecordingUses starts a goroutine that writes the last-use times of sessions and API keys.
// The returned function stops it and waits for it to exit.
func (d *Directory) StartRecordingUses(log *slog.Logger, reg prometheus.Registerer) (stop func()) {
	failures := metrics.Counter(reg, "trellis_last_use_write_failures_total", "Failed writes of the last-use times of sessions and API keys.")
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case first := <-d.uses:
				for app, uses := range d.takeUses(first) {
					// A failed write is not retried; a later use of the credential replaces it.
					if err := d.writeUses(ctx, app, uses); err != nil && ctx.Err() == nil {
						failures.Inc()
						log.Debug("failed to record last-use times", "app", app, "error", err)
					}
				}
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

// takeUses returns first and all queued uses by application, without duplicates.
func (d *Directory) takeUses(first pendingUse) map[entity.AppID][]command.Use {
	byApp := map[entity.AppID][]command.Use{first.app: {first.use}}
	seen := map[[32]byte]bool{first.use.Hash: true}
	for range len(d.uses) {
		if next := <-d.uses; !seen[next.use.Hash] {
			seen[next.use.Hash] = true
			byApp[next.app] = append(byApp[next.app], next.use)
		}
	}
	return byApp
}

func (d *Directory) writeUses(ctx context.Context, app entity.AppID, uses []command.Use) error {
	ctx, cancel := context.WithTimeout(ctx, useTimeout)
	defer cancel()
	for chunk := range slices.Chunk(uses, command.MaxUses) {
		if _, err := d.propose(ctx, app, command.RecordUses{Uses: chunk}); err != nil {
			return err
		}
	}
	return nil
}
