package hosting

import (
	"context"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// refreshInterval is the interval at which replicas confirm that they are up to date.
// idleRefreshInterval replaces it for the idle replicas of application partitions.
const (
	refreshInterval     = 500 * time.Millisecond
	idleRefreshInterval = 2 * time.Second
)

// RunRefresher periodically confirms that the local replicas are up to date with their leaders. The
// node is ready only while these confirmations succeed. The time of the last confirmation also
// gives an upper bound on the age of data returned by stale reads.
func (sv *Supervisor) RunRefresher(ctx context.Context) {
	tick := time.NewTicker(refreshInterval)
	defer tick.Stop()
	var idleDue time.Time // Idle replicas share a round, so that their requests share RPCs.
	for {
		includeIdle := time.Until(idleDue) < refreshInterval/2
		if includeIdle {
			idleDue = time.Now().Add(idleRefreshInterval)
		}
		round, cancel := context.WithTimeout(ctx, replica.IndexTimeout)
		var all sync.WaitGroup
		for _, r := range sv.cfg.Replicas.AllRunning() {
			if r.Standalone() {
				continue
			}
			if includeIdle || r.Partition() == entity.System || !r.IsIdle() {
				// Ignore the error. If the check fails, the replica's reported staleness keeps
				// growing, which reveals the failure.
				all.Go(func() { _ = r.Await(round, time.Now()) })
			}
		}
		all.Wait()
		cancel()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
