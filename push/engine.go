package push

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Engine sends notifications for the partitions that the local node leads. Use Start to create an
// Engine. It is safe for concurrent use.
type Engine struct {
	cfg     Config
	host    Host
	targets Targets
	secrets Secrets
	log     *slog.Logger
	counts  *counts

	slots *fairshare.Pool // enforces Config.NodeInFlight
	pools atomic.Int64    // number of running pools

	running context.Context // canceled by Close to prevent new work
	stop    context.CancelFunc
	sending context.Context // context for in-flight sends and their writes; canceled after Config.CloseTimeout
	abandon context.CancelFunc
	done    sync.WaitGroup

	mu struct {
		sync.Mutex
		closed bool
		queues map[queueKey]*appQueue
	}
}

type queueKey struct {
	partition entity.Partition
	app       entity.AppID
}

// Start validates cfg and starts an engine. The caller must close the engine before shutting down
// the node.
func Start(cfg Config, host Host, targets Targets, secrets Secrets, log *slog.Logger) (*Engine, error) {
	if err := cfg.validate(log); err != nil {
		return nil, err
	}
	e := &Engine{cfg: cfg, host: host, targets: targets, secrets: secrets, log: log.With("part", "push")}
	e.slots = fairshare.NewPool(int64(cfg.NodeInFlight))
	e.counts = newCounts(cfg.Metrics)
	e.mu.queues = map[queueKey]*appQueue{}
	e.running, e.stop = context.WithCancel(context.Background())
	e.sending, e.abandon = context.WithCancel(context.Background())
	metrics.OnScrape(cfg.Metrics, e.collect)
	e.done.Go(e.watchLeadership)
	return e, nil
}

// Close stops the engine and waits for its goroutines to exit. In-flight messages are given
// Config.CloseTimeout to finish. Unfinished deliveries are left for the next leader.
func (e *Engine) Close() {
	e.mu.Lock()
	e.mu.closed = true
	e.mu.Unlock()
	e.stop()
	closeTimer := time.AfterFunc(e.cfg.CloseTimeout, e.abandon)
	e.done.Wait()
	closeTimer.Stop()
	e.abandon()
}

// ledPartitions holds the residence records of each partition that the node leads.
type ledPartitions map[entity.Partition]map[entity.AppID]entity.Residence

// watchLeadership starts and stops application queues as the node gains and loses leadership of
// partitions, and as applications move.
func (e *Engine) watchLeadership() {
	tick := time.NewTicker(e.cfg.LeadershipPollInterval)
	defer tick.Stop()
	resumed := ledPartitions{}
	for {
		led := ledPartitions{}
		for _, p := range e.host.LedPartitions() {
			led[p] = e.host.Residences(p)
		}
		e.stopQueuesExcept(led)
		for p, residences := range led {
			if before, ok := resumed[p]; ok && maps.Equal(before, residences) {
				continue
			}
			if err := e.resumePartition(p, residences); err != nil {
				delete(led, p) // Treat the partition as not yet resumed, so that the next leadership check retries it.
				e.log.Warn("failed to load pending notifications; retrying", "partition", p, "error", err)
			}
		}
		resumed = led
		select {
		case <-e.running.Done():
			e.stopQueuesExcept(nil)
			return
		case <-tick.C:
		}
	}
}

// stopQueuesExcept stops all queues except those of the active applications in led.
func (e *Engine) stopQueuesExcept(led ledPartitions) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for key, l := range e.mu.queues {
		if residences, ok := led[key.partition]; !ok || !residences[key.app].IsActive() {
			l.stop()
			if l.claims.count() == 0 {
				delete(e.mu.queues, key)
			}
		}
	}
}

// resumePartition resumes delivery for every active application in the partition that has
// notifications in progress.
func (e *Engine) resumePartition(p entity.Partition, residences map[entity.AppID]entity.Residence) error {
	v, err := e.host.View(p)
	if err != nil {
		return err
	}
	apps, err := appsWithPushTasks(v)
	if err := errors.Join(err, v.Close()); err != nil {
		return err
	}
	for _, app := range apps {
		if !residences[app].IsActive() {
			continue
		}
		if err := e.wake(p, app); err != nil {
			return err
		}
	}
	return nil
}

// appsWithPushTasks returns the applications that have queued notification tasks.
func appsWithPushTasks(v *storage.View) (apps []entity.AppID, err error) {
	it, err := v.Scan(keys.QueueRange(v.Partition(), entity.TaskReady))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	seen := map[entity.AppID]bool{}
	for ok := it.First(); ok; ok = it.Next() {
		q, valid := keys.DecodeQueued(it.Key())
		if !valid {
			return nil, fault.New(fault.Corrupt, "partition %d: malformed task queue key %x", v.Partition(), it.Key())
		}
		if string(it.Value()) == entity.TaskPush && !seen[q.App] {
			seen[q.App] = true
			apps = append(apps, q.App)
		}
	}
	return apps, it.Err()
}

// queueFor returns the application's queue, creating it if necessary. It returns nil if the engine
// is closed.
func (e *Engine) queueFor(p entity.Partition, app entity.AppID) *appQueue {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.closed {
		return nil
	}
	key := queueKey{p, app}
	l := e.mu.queues[key]
	switch {
	case l == nil:
		l = newAppQueue(e, p, app, &claimSet{deliveries: map[deliveryKey]struct{}{}})
	case l.ctx.Err() != nil:
		l = newAppQueue(e, p, app, l.claims)
	}
	e.mu.queues[key] = l
	return l
}

// wake wakes the application's pools that have unfinished deliveries.
func (e *Engine) wake(p entity.Partition, app entity.AppID) error {
	l := e.queueFor(p, app)
	if l == nil {
		return fault.New(fault.Stopping, "node is shutting down")
	}
	v, err := l.view()
	if err != nil {
		return err
	}
	found, err := waitingNotifiers(v, app)
	if err := errors.Join(err, v.Close()); err != nil {
		return fmt.Errorf("application %d: scan open deliveries: %w", app, err)
	}
	// If there are not enough pools, the same notifiers must not always come first.
	rand.Shuffle(len(found), func(i, j int) { found[i], found[j] = found[j], found[i] })
	for _, n := range found {
		l.wake(n, 0)
	}
	return nil
}

// waitingNotifiers returns the notifiers that have unfinished deliveries. It needs only one storage
// seek per notifier.
func waitingNotifiers(v *storage.View, app entity.AppID) (list []entity.Seq, err error) {
	var after *storage.PendingNotification
	for {
		next, err := storage.PendingNotifications(v, app, after, 1)
		if err != nil {
			return list, err
		}
		if len(next) == 0 {
			return list, nil
		}
		list = append(list, next[0].Notifier)
		after = &storage.PendingNotification{Notifier: next[0].Notifier, Notification: ^entity.Seq(0)}
	}
}

// startPool starts a pool's goroutine. It returns false if the engine is closed or the application
// has used up its share of the memory.
func (e *Engine) startPool(p *pool) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.closed || !p.admit() {
		return false
	}
	e.pools.Add(1)
	e.done.Go(func() {
		p.run()
		e.pools.Add(-1)
		p.budget.Close()
	})
	return true
}
