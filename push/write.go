package push

import (
	"errors"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits for writing a batch of delivery outcomes.
const (
	maxBatchItems      = 200
	maxBatchBytes      = 128 << 10 // total size of the receipts in a batch, in bytes
	maxProposeAttempts = 12        // number of attempts before a write is abandoned; the retries take about half a minute
)

// verdictBatch buffers the delivery results of one notification until they are written.
type verdictBatch struct {
	notif      *storedNotification
	deliveries []deliveryKey
	verdicts   []command.DeliveryResult
	bytes      int
	since      time.Time
}

func (g *verdictBatch) full() bool {
	return len(g.verdicts) >= maxBatchItems || g.bytes >= maxBatchBytes
}

// addVerdict adds a delivery result to its notification's pending batch.
func (p *pool) addVerdict(n *storedNotification, at deliveryKey, v command.DeliveryResult, now time.Time) {
	g := p.batches[n.number]
	if g == nil {
		g = &verdictBatch{notif: n, since: now}
		p.batches[n.number] = g
	}
	g.deliveries, g.verdicts = append(g.deliveries, at), append(g.verdicts, v)
	if v.Receipt != nil {
		g.bytes += len(v.Receipt.JSON)
	}
}

// flushBatches writes the pending batches of delivery results. A batch is written if it is full, if
// it has waited for Config.BatchDelay, or if the pool is processing no other deliveries of the same
// notification. If force is true, every batch is written. flushBatches returns the time at which it
// should be called again.
func (p *pool) flushBatches(now time.Time, force bool) (until time.Time) {
	for number, g := range p.batches {
		due := g.since.Add(p.engine.cfg.BatchDelay)
		mayGrow := !g.full() && p.load[number] > len(g.deliveries)
		if !force && mayGrow && now.Before(due) {
			until = earlier(due, until)
			continue
		}
		if p.writes >= p.engine.cfg.MaxConcurrentWrites {
			continue // The pool calls flushBatches again when a write completes.
		}
		part := g.takeChunk()
		if len(g.verdicts) == 0 {
			delete(p.batches, number)
		} else {
			until = now
		}
		p.writes++
		p.write(part)
	}
	return until
}

// takeChunk removes as many delivery results from the batch as can be written with one Raft
// command, and returns them as a new batch.
func (g *verdictBatch) takeChunk() *verdictBatch {
	n, bytes := 0, 0
	for n < len(g.verdicts) && n < maxBatchItems && bytes < maxBatchBytes {
		if r := g.verdicts[n].Receipt; r != nil {
			bytes += len(r.JSON)
		}
		n++
	}
	first := &verdictBatch{notif: g.notif, deliveries: g.deliveries[:n:n], verdicts: slices.Clone(g.verdicts[:n])}
	clear(g.verdicts[:n]) // The array must not keep receipts alive after their memory is refunded.
	g.deliveries = g.deliveries[n:]
	g.verdicts = g.verdicts[n:]
	g.bytes -= bytes
	return first
}

// write writes a batch in a new goroutine and reports the result to the pool.
func (p *pool) write(g *verdictBatch) {
	l, e := p.queue, p.engine
	p.engine.done.Go(func() {
		err := panics.Catch(e.log, "push outcomes", func() error { return e.writeBatch(l, g) })
		if err != nil {
			e.log.Warn("failed to write delivery outcomes; messages will be sent again", "application", l.app, "notification", g.notif.id, "deliveries", len(g.deliveries), "error", err)
		}
		p.writeResults <- writeResult{verdictBatch: g, failed: err != nil}
	})
}

// writeResult reports a completed batch write to the pool.
type writeResult struct {
	*verdictBatch
	failed bool // true if the batch may not have been written completely
}

// handleWriteResult releases the claims of a written batch, and schedules a scan if any of its
// deliveries must be retried.
func (p *pool) handleWriteResult(w writeResult) {
	if w.failed {
		p.reopen(w.deliveries)
		return
	}
	p.releaseClaims(w.deliveries)
	if slices.ContainsFunc(w.verdicts, func(v command.DeliveryResult) bool { return v.State == entity.DeliveryOpen }) {
		p.scans.enqueue(w.notif.number)
	}
}

func (e *Engine) writeBatch(l *appQueue, g *verdictBatch) error {
	cmd := command.Command{
		Request: command.RequestID(entity.NewID()),
		Op: command.RecordDeliveryResults{
			Rules: notifications, Notification: g.notif.id, Number: g.notif.number, Results: g.verdicts, Receipts: receipts,
		},
	}
	if err := e.proposeWithRetry(l, cmd); err != nil {
		return err
	}
	if !l.isAwaited(g.notif.number) {
		return nil
	}
	stats, err := e.deliveryStats(l, g.notif.number)
	if errors.Is(err, command.ErrMoved) {
		return nil // The task notices the completion when it next polls.
	}
	if err != nil {
		return err
	}
	if stats.Open > 0 {
		return nil
	}
	// The last delivery has finished, so wake the notification's background task. If the wakeup is
	// lost, the task still notices the completion when it next polls.
	_, err = e.host.Propose(e.sending, l.app, command.Command{Op: command.ScheduleTask{ID: entity.PushTask(l.app, g.notif.id), NotBefore: time.Now().UnixMilli()}})
	return err
}

// proposeWithRetry proposes a command, and retries with exponential backoff while its outcome is
// unknown. It waits indefinitely for disk space, because the messages whose results are not
// recorded would otherwise be sent again after every failed write.
func (e *Engine) proposeWithRetry(l *appQueue, cmd command.Command) error {
	cmd.FirstPartition = l.partition
	for attempt := 1; ; attempt++ {
		out, err := command.Complete(cmd, func(part command.Command) (command.Outcome, error) {
			return e.host.Propose(e.sending, l.app, part)
		})
		if err == nil {
			if out.Fault != nil {
				return out.Fault
			}
			return nil
		}
		outOfAttempts := attempt >= maxProposeAttempts && !fault.Is(err, fault.DiskFull)
		if outOfAttempts || fault.Is(err, fault.NotFound) || e.sending.Err() != nil {
			return err
		}
		if !backoff.Sleep(e.sending, backoff.Delay(50*time.Millisecond, 5*time.Second, attempt-1)) {
			return err
		}
	}
}

func (e *Engine) deliveryStats(l *appQueue, notification entity.Seq) (stats entity.Deliveries, err error) {
	v, err := l.view()
	if err != nil {
		return stats, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	stats, _, err = tables.DeliveryStats.In(l.app).Get(v, notification)
	return stats, err
}
