package push

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// appQueue holds the in-memory delivery state of one application on the leader of its partition.
type appQueue struct {
	engine    *Engine
	app       entity.AppID
	partition entity.Partition
	ctx       context.Context // canceled by a fence or the loss of leadership; no new work starts afterward
	stop      context.CancelFunc
	claims    *claimSet

	mu struct {
		sync.Mutex
		pools        map[entity.Seq]*pool           // keyed by notifier
		outages      map[entity.Seq]provider.Result // latest failure of each notifier whose service is failing
		memoryDenied time.Time                      // last time at which a pool or a claim was denied
		// The following maps are keyed by notification. When a notification finishes or restarts,
		// its task removes it from the maps by calling forget.
		halted  map[entity.Seq]bool // notifications for which sending has been stopped
		awaited map[entity.Seq]bool // notifications whose task must be woken when their last delivery finishes
		// rejections holds the reason for each notification's most recent rejected delivery.
		rejections map[entity.Seq]string
	}
}

// deliveryKey identifies a delivery. The device is an [entity.DeliveryNumber].
type deliveryKey struct{ notification, device entity.Seq }

// claimSet is the set of deliveries that pools have claimed but whose outcomes are not yet written.
// If leadership is lost and regained, the application's new queue inherits the set, because earlier
// sends may still be in flight.
type claimSet struct {
	mu         sync.Mutex
	deliveries map[deliveryKey]struct{}
}

func (b *claimSet) add(at deliveryKey) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, claimed := b.deliveries[at]; claimed {
		return false
	}
	b.deliveries[at] = struct{}{}
	return true
}

func (b *claimSet) has(at deliveryKey) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, claimed := b.deliveries[at]
	return claimed
}

func (b *claimSet) release(deliveries ...deliveryKey) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, at := range deliveries {
		delete(b.deliveries, at)
	}
	if len(b.deliveries) == 0 {
		b.deliveries = map[deliveryKey]struct{}{} // A map never shrinks.
	}
}

func (b *claimSet) count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.deliveries)
}

func newAppQueue(e *Engine, p entity.Partition, app entity.AppID, b *claimSet) *appQueue {
	l := &appQueue{engine: e, app: app, partition: p, claims: b}
	l.ctx, l.stop = context.WithCancel(e.running)
	l.mu.pools = map[entity.Seq]*pool{}
	l.mu.outages = map[entity.Seq]provider.Result{}
	l.mu.halted = map[entity.Seq]bool{}
	l.mu.awaited = map[entity.Seq]bool{}
	l.mu.rejections = map[entity.Seq]string{}
	return l
}

// newBudget returns an empty budget for the queue's application.
func (l *appQueue) newBudget() *fairshare.ResourceBudget {
	return l.engine.cfg.Resources.NewBudget(fairshare.Client{}.In(uint32(l.app)).For(l.engine.host.Organization(l.app)))
}

// isLeader reports whether the queue is running and the node leads the partition in which the
// application is active, so that new work may start.
func (l *appQueue) isLeader() bool {
	return l.ctx.Err() == nil && l.engine.host.Leads(l.partition) && l.engine.host.Residences(l.partition)[l.app].IsActive()
}

// view returns a view of the queue's partition, or [command.ErrMoved] if the application is not
// active in it.
func (l *appQueue) view() (*storage.View, error) {
	v, err := l.engine.host.View(l.partition)
	if err != nil {
		return nil, err
	}
	r, _, err := tables.Residences.Get(v, l.app)
	if err != nil {
		return nil, errors.Join(err, v.Close())
	}
	if !r.IsActive() {
		return nil, errors.Join(command.ErrMoved, v.Close())
	}
	return v, nil
}

// wake signals a notifier's worker pool to look for pending deliveries of the given notification. A
// notification of 0 selects all notifications. The pool is started if necessary. If no pool is
// available, the notification's task calls wake again later.
func (l *appQueue) wake(notifier, notification entity.Seq) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.mu.pools[notifier]
	if p == nil {
		p = newPool(l, notifier)
		if l.ctx.Err() != nil || !l.engine.startPool(p) {
			l.mu.memoryDenied = time.Now()
			return
		}
		l.mu.pools[notifier] = p
	}
	p.requestScan(notification)
}

// noteShortage records that the application was denied memory.
func (l *appQueue) noteShortage() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.memoryDenied = time.Now()
}

// shortOfMemory reports whether the application was denied memory so recently that some of its idle
// pools may not have noticed.
func (l *appQueue) shortOfMemory(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(l.mu.memoryDenied) < 2*rescanInterval
}

func (l *appQueue) wakeAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.mu.pools {
		p.signal()
	}
}

// remove unregisters an idle pool. It leaves the pool registered and returns false if the pool has
// been woken since it became idle.
func (l *appQueue) remove(p *pool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(p.woken) > 0 && l.ctx.Err() == nil {
		return false
	}
	delete(l.mu.pools, p.notifier)
	delete(l.mu.outages, p.notifier)
	return true
}

// claim reserves a delivery for the caller, so that it is not sent twice concurrently. It returns
// false if the delivery is already reserved or if sending has been stopped for its notification.
func (l *appQueue) claim(at deliveryKey) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.mu.halted[at.notification] && l.claims.add(at)
}

// halt stops sending a notification and discards its queued deliveries. Deliveries in flight are
// not affected.
func (l *appQueue) halt(notification entity.Seq) {
	l.mu.Lock()
	first := !l.mu.halted[notification]
	l.mu.halted[notification] = true
	l.mu.Unlock()
	if first {
		l.wakeAll()
	}
}

func (l *appQueue) anyHalted() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.halted) > 0
}

func (l *appQueue) isHalted(notification entity.Seq) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.halted[notification]
}

// await arranges for the notification's background task to be woken when the last delivery
// finishes.
func (l *appQueue) await(notification entity.Seq) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.awaited[notification] = true
}

func (l *appQueue) isAwaited(notification entity.Seq) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.awaited[notification]
}

// maxRejections limits the reasons that are saved for an application. Further notifications fail
// with a message that refers to their receipts.
const maxRejections = 256

// setRejection saves the reason for a rejected delivery of the notification.
func (l *appQueue) setRejection(notification entity.Seq, why string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.mu.rejections[notification]; ok || len(l.mu.rejections) < maxRejections {
		l.mu.rejections[notification] = fault.Ellipsize(why, 512)
	}
}

func (l *appQueue) rejection(notification entity.Seq) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.rejections[notification]
}

// forget discards the state of a notification that has finished or is being restarted.
func (l *appQueue) forget(notification entity.Seq) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.mu.halted, notification)
	delete(l.mu.awaited, notification)
	delete(l.mu.rejections, notification)
}
