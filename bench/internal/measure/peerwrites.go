package measure

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// writerConnections is large enough to sustain the rate of --writes while commits wait for a disk.
const writerConnections = 4

// peerChanges holds the requests of --writes for a workload. They must not affect its results.
type peerChanges struct {
	trellis, postgres peerRequests
	sql               string // the handler's second statement, which the requests for PostgreSQL run
}

// backgroundWriter changes entities of one system at a fixed rate.
type backgroundWriter struct {
	rate    float64 // writes per second
	worker  func(connection int) load.Worker
	cost    time.Duration // the server's CPU time for one write
	written atomic.Int64
}

// during sends writes until f returns. It skips a write if all connections are busy.
func (w *backgroundWriter) during(ctx context.Context, f func() error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ticker := time.NewTicker(load.Intended(1, w.rate))
	defer ticker.Stop()
	var writers sync.WaitGroup
	errs := make([]error, writerConnections)
	for i := range errs {
		writers.Go(func() { errs[i] = w.write(ctx, w.worker(i), ticker.C) })
	}
	err := f()
	stop()
	writers.Wait()
	return errors.Join(err, errors.Join(errs...))
}

func (w *backgroundWriter) write(ctx context.Context, worker load.Worker, due <-chan time.Time) error {
	defer worker.Close() //nolint:errcheck // no request is in flight
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-due:
		}
		if outcome := worker.Do(); outcome.Class() != "" {
			return errors.Join(fmt.Errorf("background write failed with status %d", outcome.Status), outcome.Err)
		}
		w.written.Add(1)
	}
}

// calibrate sets the cost of a write, from a period in which the server handles only writes.
func (w *backgroundWriter) calibrate(ctx context.Context, warmUp, period time.Duration, usage func() []server.Usage) error {
	return w.during(ctx, func() error {
		if err := client.Sleep(ctx, warmUp); err != nil {
			return err
		}
		before, first := usage(), w.written.Load()
		if err := client.Sleep(ctx, period); err != nil {
			return err
		}
		after, count := usage(), w.written.Load()-first
		if len(before) > 0 && len(after) > 0 && count > 0 {
			w.cost = (after[0].CPU - before[0].CPU) / time.Duration(count)
		}
		return nil
	})
}

// excludedFrom returns a function that reads the usage without the CPU time of the writes so far.
func (w *backgroundWriter) excludedFrom(usage func() []server.Usage) func() []server.Usage {
	return func() []server.Usage {
		all := usage()
		if len(all) > 0 {
			all[0].CPU -= w.cost * time.Duration(w.written.Load())
		}
		return all
	}
}

// measureWithWrites runs a measurement while the side's changes are sent at the rate of --writes.
// It measures the writes alone first, and subtracts their CPU time from the result.
func (b *peerBench) measureWithWrites(ctx context.Context, m measurement, s peerSide) (row report.Row, err error) {
	// The seed differs from that of the measurement, so that the writes choose other entities.
	w := backgroundWriter{rate: b.writes, worker: s.changes.workers(s.addr, ^b.Seed)}
	if err := w.calibrate(ctx, m.plan.WarmUp, min(m.plan.Duration, maxWarmingRound), m.usage); err != nil {
		return row, err
	}
	w.worker = s.changes.workers(s.addr, ^b.Seed>>1) // A repeated write would change nothing.
	m.usage = w.excludedFrom(m.usage)
	start, first := time.Now(), w.written.Load()
	err = w.during(ctx, func() (err error) {
		row, err = b.measureStrictly(ctx, m)
		return err
	})
	row.BackgroundWrites = float64(w.written.Load()-first) / time.Since(start).Seconds()
	return row, err
}
