package push

import (
	"context"
	"errors"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits and intervals for pools.
const (
	maxClaimed              = 2000 // maximum number of claimed deliveries whose outcome is not yet written
	claimBatchSize          = 256  // number of deliveries claimed per scan
	reservedInFlight        = 2    // in-flight messages per pool that do not count against the node's limit
	leadershipCacheTime     = 2 * time.Millisecond
	slotRetryDelay          = 10 * time.Millisecond
	rescanInterval          = 5 * time.Second // interval at which an idle pool rescans if it is not woken
	readRetryDelay          = time.Second     // delay before retrying after a failed partition read
	notifierRefreshInterval = time.Second     // interval at which the notifier is reloaded while deliveries are waiting
	growAfter               = 50              // number of successful sends after which a throttled pool raises its limit by one
)

// item is a claimed delivery, with the data needed to send it.
type item struct {
	deliveryKey
	notif        *storedNotification
	route        *route     // nil if the notifier has been deleted
	id           entity.ID  // UUID of the device
	user         entity.Seq // see [entity.Recipient]
	registration deviceToken
	payload      provider.Payload
	queuedAt     time.Time
	attempts     uint32 // number of previous attempts
	sendBytes    int    // part of the claim that is released after the send
}

// pool sends the deliveries for a single notifier.
type pool struct {
	queue        *appQueue
	engine       *Engine
	budget       *fairshare.ResourceBudget
	notifier     entity.Seq
	woken        chan struct{}
	sendResults  chan sendResult
	writeResults chan writeResult

	wakeRequests scanRequests // scan requests from other goroutines; safe for concurrent use

	// The remaining fields are accessed only by the run goroutine.
	route          *route // nil if the notifier has been deleted
	sender         *senderHandle
	breaker        breaker
	outages        map[string]*outage // keyed by host
	giveUp         bool               // whether to fail unfinished deliveries instead of sending them
	limit          int                // current limit on in-flight messages
	successes      int                // number of successful sends since the limit last changed
	throttledUntil time.Time
	inFlight       int
	idleWorkers    []worker
	ready          []*item
	claimed        map[deliveryKey]int // bytes charged for each delivery whose outcome is not yet written
	bytes          int                 // sum of claimed
	memoryRetry    time.Time           // earliest time of the next claim; see charge
	yielding       bool                // whether the pool has stopped claiming in order to exit
	load           map[entity.Seq]int
	batches        map[entity.Seq]*verdictBatch
	writes         int
	prepared       map[entity.Seq]*preparedNotification
	accepted       map[deliveryKey]int
	scans          scanQueue
	drained        bool      // whether the last scan left no due deliveries
	next           time.Time // time at which the next delivery becomes due
	lastFullScan   time.Time // time of the last scan over all unfinished deliveries
	lastRefresh    time.Time // time at which the notifier was last loaded
	lastLeading    time.Time // time at which the node was last known to lead
	lastOutageLog  time.Time
	lastUsed       time.Time // time at which the pool last had work
}

func newPool(l *appQueue, notifier entity.Seq) *pool {
	p := &pool{
		queue: l, engine: l.engine, budget: l.newBudget(), notifier: notifier, woken: make(chan struct{}, 1), sendResults: make(chan sendResult), writeResults: make(chan writeResult),
		accepted: map[deliveryKey]int{}, outages: map[string]*outage{}, scans: scanQueue{states: map[entity.Seq]*scanState{}, needsDiscovery: true}, lastUsed: time.Now(),
	}
	p.resetClaims()
	return p
}

// requestScan wakes the pool to scan for deliveries of the given notification, or of all
// notifications if the argument is 0. It does not block.
func (p *pool) requestScan(notification entity.Seq) {
	p.wakeRequests.add(notification)
	p.signal()
}

// signal wakes the pool without blocking.
func (p *pool) signal() {
	select {
	case p.woken <- struct{}{}:
	default:
	}
}

// run is the pool's main loop. It returns when leadership is lost or the pool has been idle for
// Config.IdleTimeout, after all in-flight sends and pending writes have finished. If the
// application is short of memory, it returns as soon as it has no work, or after a turn of
// Config.IdleTimeout. The tasks of unfinished notifications start the pool again.
func (p *pool) run() {
	defer func() { p.retire(p.sender) }()
	timer := time.NewTimer(0)
	defer timer.Stop()
	turnEnd := time.Now().Add(p.engine.cfg.IdleTimeout)
	for {
		now := time.Now()
		short := p.queue.shortOfMemory(now)
		p.yielding = short && now.After(turnEnd)
		done := p.queue.ctx.Done()
		isLeader := p.isLeader(now)
		until := now.Add(rescanInterval)
		if isLeader {
			until = earlier(until, p.work(now))
		} else {
			until = now.Add(p.engine.cfg.LeadershipPollInterval)
			p.releaseReady(func(*item) bool { return true })
		}
		p.stopIdleWorkers()
		until = earlier(until, p.flushBatches(now, !isLeader))
		stopped := p.queue.ctx.Err() != nil
		if p.inFlight == 0 && p.writes == 0 && len(p.claimed) == 0 {
			finished := p.drained && p.next.IsZero()
			// A pool that cannot claim anything exits, because pools could otherwise block each other.
			starved := now.Before(p.memoryRetry)
			timedOut := now.Sub(p.lastUsed) >= p.engine.cfg.IdleTimeout
			mustFreeMemory := p.yielding || starved || (short && finished)
			shouldExit := stopped || timedOut || mustFreeMemory
			if shouldExit && p.queue.remove(p) {
				return
			}
		} else {
			p.lastUsed = now
		}
		if stopped {
			done = nil
		}
		timer.Reset(max(0, time.Until(until)))
		select {
		case <-done:
		case <-p.woken:
			p.drained = false
		case l := <-p.sendResults:
			p.handleSendResults(l)
		case w := <-p.writeResults:
			p.writes--
			p.handleWriteResult(w)
		case <-timer.C:
			if p.drained && time.Since(p.lastFullScan) >= rescanInterval {
				p.drained, p.scans.needsDiscovery = false, true
			}
		}
	}
}

// isLeader is like [appQueue.isLeader], but trusts a positive result for leadershipCacheTime,
// because a busy pool asks after every few messages.
func (p *pool) isLeader(now time.Time) bool {
	if now.Sub(p.lastLeading) < leadershipCacheTime {
		return p.queue.ctx.Err() == nil
	}
	if !p.queue.isLeader() {
		return false
	}
	p.lastLeading = now
	return true
}

func earlier(a, b time.Time) time.Time {
	if b.IsZero() || a.Before(b) {
		return a
	}
	return b
}

// work claims due deliveries and starts as many sends as the limits allow. It returns the time at
// which it should be called again, or zero to wait for the next event.
func (p *pool) work(now time.Time) (until time.Time) {
	if p.giveUp || p.queue.anyHalted() {
		p.releaseReady(func(it *item) bool { return p.giveUp || p.queue.isHalted(it.notification) })
	}
	if err := p.refreshNotifier(now); err != nil {
		return p.logReadError(now, err)
	}
	if !p.giveUp {
		if p.breaker.paused(now) {
			return earlier(p.breaker.until, now.Add(notifierRefreshInterval))
		}
		if now.Before(p.throttledUntil) {
			return p.throttledUntil
		}
		if o := p.outages[ownHost]; o != nil && now.Before(o.until) {
			return o.until
		}
	}
	if !p.next.IsZero() && !now.Before(p.next) {
		p.drained, p.next = false, time.Time{}
	}
	if p.wantsClaims() && !now.Before(p.memoryRetry) {
		if err := p.queue.limitRead(p.queue.ctx, func(context.Context) error { return p.claimDue(time.Now()) }); err != nil {
			p.drained, p.next = true, p.logReadError(now, err)
		}
		if !p.isLeader(time.Now()) { // The read may have waited.
			return now
		}
		if !now.Before(p.memoryRetry) && p.wantsClaims() && len(p.ready) == 0 {
			return now // The scan stopped at its size limit without finding a due delivery, so scan again immediately.
		}
	}
	if p.startSends(now) {
		return now.Add(slotRetryDelay)
	}
	if now.Before(p.memoryRetry) {
		return p.memoryRetry
	}
	return p.next
}

// wantsClaims reports whether the pool should look for more deliveries.
func (p *pool) wantsClaims() bool {
	return !p.drained && !p.yielding && len(p.ready) < claimBatchSize/2 && len(p.claimed) < maxClaimed && p.hasMemory()
}

// logReadError logs a failure to read the partition and returns the time at which to retry.
func (p *pool) logReadError(now time.Time, err error) time.Time {
	if p.queue.isLeader() {
		p.engine.log.Warn("failed to read open deliveries; retrying", "partition", p.queue.partition, "application", p.queue.app, "error", err)
	}
	return now.Add(readRetryDelay)
}

// refreshNotifier periodically reloads the notifier while deliveries are ready or the notifier is
// paused. Changing or deleting the notifier cancels the pause.
func (p *pool) refreshNotifier(now time.Time) error {
	if (len(p.ready) == 0 && !p.breaker.paused(now)) || now.Sub(p.lastRefresh) < notifierRefreshInterval {
		return nil
	}
	return p.queue.limitRead(p.queue.ctx, func(context.Context) (err error) {
		v, err := p.queue.view()
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, v.Close()) }()
		_, err = p.refreshRoute(v)
		return err
	})
}

// startSends sends ready deliveries up to the pool's in-flight limit. It reports whether it stopped
// because a node-wide limit was reached.
func (p *pool) startSends(now time.Time) (slotsExhausted bool) {
	if p.sender == nil {
		return false
	}
	limit := max(1, min(p.limit, p.engine.cfg.inFlight(p.route.kind)))
	if p.breaker.halfOpen() || p.outages[ownHost].isDown() {
		limit = 1
	}
	for p.inFlight < limit && len(p.ready) > 0 {
		if p.postponeFirst(now) {
			continue
		}
		needsSlot := p.inFlight >= reservedInFlight
		if needsSlot && !p.engine.slots.Take(p.budget.Client(), 1) {
			return true
		}
		it := p.popReady()
		if o := p.outageOf(it); o.isDown() {
			o.trial = it
		}
		p.inFlight++
		p.sender.inFlight++
		p.sendAsync(p.sender, it, needsSlot)
	}
	return false
}

func (p *pool) popReady() *item {
	it := p.ready[0]
	p.ready[0] = nil // The array must not keep items alive after their memory is refunded.
	p.ready = p.ready[1:]
	if len(p.ready) == 0 {
		p.ready = nil
	}
	return it
}

// postponeFirst reschedules the first ready delivery if its host is down and already has a trial
// message. It reports whether it did so.
func (p *pool) postponeFirst(now time.Time) bool {
	o := p.outageOf(p.ready[0])
	if !o.isDown() || o.trial == nil {
		return false
	}
	failure := o.last
	failure.RetryAfter = 0 // It has counted from an earlier response, and for another message.
	p.retryLater(p.popReady(), failure, now)
	return true
}

// releaseReady releases the claimed but unsent deliveries for which match returns true.
func (p *pool) releaseReady(match func(*item) bool) {
	kept := p.ready[:0:0]
	var released []deliveryKey
	for _, it := range p.ready {
		if match(it) {
			released = append(released, it.deliveryKey)
		} else {
			kept = append(kept, it)
		}
	}
	if len(released) > 0 {
		p.ready = kept
		p.reopen(released)
	}
}

// reopen releases the claims on unfinished deliveries and schedules their notifications for a
// rescan.
func (p *pool) reopen(deliveries []deliveryKey) {
	p.releaseClaims(deliveries)
	for _, at := range deliveries {
		p.scans.restart(at.notification)
	}
}

// releaseClaims releases the pool's claims on the given deliveries.
func (p *pool) releaseClaims(deliveries []deliveryKey) {
	p.queue.claims.release(deliveries...)
	size := 0
	for _, at := range deliveries {
		size += p.claimed[at]
		delete(p.claimed, at)
		delete(p.prepared, at.notification) // This may have been the only claim that was charged for it.
		p.load[at.notification]--
		if p.load[at.notification] <= 0 {
			delete(p.load, at.notification)
		}
	}
	p.bytes -= size
	p.budget.Release(size)
	if len(p.claimed) == 0 {
		p.resetClaims()
	}
	p.drained = false
}

// resetClaims replaces the maps that grow with the number of claims, because maps do not shrink.
func (p *pool) resetClaims() {
	p.claimed = map[deliveryKey]int{}
	p.load = map[entity.Seq]int{}
	p.batches, p.prepared = map[entity.Seq]*verdictBatch{}, map[entity.Seq]*preparedNotification{}
}
