package push

import (
	"errors"
	"math"
	"time"

	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits for a single scan that looks for due deliveries.
const (
	maxScanNotifications = 128 // maximum number of notifications discovered or scanned in one pass
	// maxScanStates limits the number of notifications whose scan position a pool remembers. Above
	// this limit, the pool discards the positions of notifications that have no due deliveries.
	maxScanStates = 256
	minQuantum    = 16 // minimum number of deliveries claimed from one notification before moving to the next
)

// errNoMemory ends a scan whose next delivery must wait for memory.
var errNoMemory = errors.New("no memory for the delivery")

// preparedNotification is a notification with its payload translated for the pool's notifier. It
// omits the notification's target and original payloads.
type preparedNotification struct {
	*storedNotification
	payload      provider.Payload
	translateErr error // error from translating the payload, if any
	bytes        int   // memory that each delivery is charged for the payload
}

// claimDue claims due deliveries, visiting notifications in round-robin order. It sets p.drained if
// no due deliveries remain, and p.next to the time at which the next one becomes due.
func (p *pool) claimDue(now time.Time) (err error) {
	// Collect the pending scan requests before opening the view, so that the view is guaranteed to
	// contain the new deliveries that the requests refer to.
	p.wakeRequests.drainTo(&p.scans)
	v, err := p.queue.view()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	properties, err := p.refreshRoute(v)
	if err != nil {
		return err
	}
	t := claimPass{pool: p, view: v, properties: properties, now: now, until: now.UnixMilli()}
	if p.route == nil || p.giveUp {
		t.until = math.MaxInt64
	}
	if p.scans.needsDiscovery && len(p.scans.order) <= maxScanNotifications {
		if err := p.scans.discover(v, p.queue.app, p.notifier, p.load); err != nil {
			return err
		}
		p.lastFullScan = now
	}
	p.scans.enqueueDue(t.until)
	for scanned := 0; scanned < maxScanNotifications && t.found < claimBatchSize && p.hasMemory(); scanned++ {
		number, w := p.scans.pop()
		if w == nil {
			break
		}
		if err := t.scanNotification(number, w); err != nil {
			p.scans.restart(number)
			if errors.Is(err, errNoMemory) {
				break
			}
			return err
		}
	}
	p.scans.trim(now.Add(time.Second).UnixMilli())
	p.drained = p.scans.idle()
	p.next = time.Time{}
	if p.drained {
		p.giveUp = false
		if next := p.scans.nextDue(); next != 0 {
			p.next = time.UnixMilli(next)
		}
	}
	return nil
}

// claimPass holds the state of one call to claimDue.
type claimPass struct {
	*pool
	view  *storage.View
	now   time.Time
	until int64 // latest due time to claim, in Unix milliseconds
	found int

	properties []byte // the stored notifier
	// current is the notification that was scanned last. A broadcast is scanned several times.
	current       *preparedNotification
	currentNumber entity.Seq
}

// scanNotification claims the next group of due deliveries of one notification.
func (t *claimPass) scanNotification(number entity.Seq, w *scanState) error {
	if t.queue.isHalted(number) {
		// Skip a notification that has been halted. Its background task is responsible for aborting
		// the remaining deliveries.
		t.scans.drop(number)
		return nil
	}
	at := w.from
	var due []keys.Due
	quantum := max(minQuantum, (claimBatchSize-t.found)/4)
	collect := func(d keys.Due) (bool, error) {
		if !t.queue.claims.has(deliveryKey{d.Notification, d.Device}) {
			due = append(due, d)
		}
		at = d
		return len(due) < quantum, nil
	}
	var err error
	if w.started {
		err = storage.DueDeliveriesAfter(t.view, t.queue.app, w.from, t.until, collect)
	} else {
		err = storage.DueDeliveries(t.view, t.queue.app, t.notifier, number, t.until, collect)
	}
	if err != nil {
		return err
	}
	if len(due) == quantum {
		w.from, w.started = at, true
		t.scans.enqueue(number)
	} else if err := t.parkScan(number, w); err != nil {
		return err
	}
	if len(due) == 0 {
		return nil
	}
	if t.current == nil || t.currentNumber != number {
		t.current, err = t.prepare(number)
		if err != nil {
			return err
		}
		t.currentNumber = number
	}
	return t.claimGroup(due, w)
}

// claimGroup claims the deliveries of the current notification, as far as the memory allows.
func (t *claimPass) claimGroup(due []keys.Due, w *scanState) (err error) {
	from, err := t.openSources(t.currentNumber)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, from.close()) }()
	for _, d := range due {
		if err := t.claimDelivery(from, t.current, d); err != nil {
			return err
		}
		if !t.hasMemory() {
			w.from, w.started = d, true
			t.scans.enqueue(t.currentNumber)
			break
		}
	}
	return nil
}

// parkScan suspends the scan of a notification whose due deliveries have all been claimed, and
// records when the next delivery is due. Deliveries are scanned in order of due time. The scan will
// resume two seconds before the current time, so that it does not miss new deliveries that were
// timestamped by a leader with a slow clock.
func (t *claimPass) parkScan(number entity.Seq, w *scanState) error {
	const maxClockLag = 2 * time.Second
	w.from = keys.Due{Notifier: t.notifier, Notification: number, At: max(0, t.now.Add(-maxClockLag).UnixMilli()), Device: ^entity.Seq(0)}
	w.started, w.next = true, 0
	if t.until == math.MaxInt64 {
		return nil
	}
	after := keys.Due{Notifier: t.notifier, Notification: number, At: t.until, Device: ^entity.Seq(0)}
	return storage.DueDeliveriesAfter(t.view, t.queue.app, after, math.MaxInt64, func(d keys.Due) (bool, error) {
		w.next = d.At
		return false, nil
	})
}

// prepare loads a notification and translates its payload. The result is empty if the notification
// has been deleted.
func (t *claimPass) prepare(number entity.Seq) (*preparedNotification, error) {
	n, err := notificationByNumber(t.view, t.queue.app, number)
	if err != nil {
		return nil, err
	}
	old := t.prepared[number]
	if n == nil {
		return &preparedNotification{}, nil
	}
	if old != nil && old.storedNotification != nil && old.rev == n.rev {
		return old, nil
	}
	fresh := &preparedNotification{storedNotification: n}
	if t.route != nil {
		fresh.payload, fresh.translateErr = t.engine.translate(t.route, t.properties, n)
		fresh.bytes = payloadCopies * len(t.route.payloadOf(n))
		if fresh.translateErr == nil {
			fresh.bytes += receiptPayloadBytes(fresh.payload.Receipt())
		}
	}
	n.payloads = nil
	n.content = nil
	n.pathQuery = nil
	n.filters = nil
	return fresh, nil
}

// claimDelivery claims one delivery, and either queues it for sending or finishes it immediately if
// it cannot be sent.
func (t *claimPass) claimDelivery(from *sources, n *preparedNotification, at keys.Due) error {
	d, ok, err := tables.Deliveries.In(t.queue.app).Of(at.Notification).Get(from.deliveries, at.Device)
	if err != nil {
		return err
	}
	if !ok || d.State != entity.DeliveryOpen {
		return nil
	}
	it := &item{deliveryKey: deliveryKey{at.Notification, at.Device}, notif: n.storedNotification, route: t.route, user: d.User, payload: n.payload, queuedAt: time.UnixMilli(d.Queued), attempts: d.Attempts}
	failure, err := t.readDevice(from, it)
	if err != nil {
		return err
	}
	if !t.queue.claim(it.deliveryKey) {
		return nil
	}
	if !t.charge(it, n) {
		t.queue.claims.release(it.deliveryKey)
		return errNoMemory
	}
	t.found++
	t.prepared[it.notification] = n
	attempts := int(d.Attempts)
	switch {
	case n.storedNotification == nil || n.facts.Canceled:
		t.drop(it)
	case n.expired(t.now):
		t.finishDelivery(it, t.queue.expiredOutcome(t.notifier, attempts), t.now)
	case t.route == nil:
		t.finishDelivery(it, failedOutcome(provider.FailNotifier(codeNotifierDeleted, "the notifier was deleted"), attempts), t.now)
	case t.giveUp:
		t.finishDelivery(it, failedOutcome(t.breaker.last, attempts), t.now)
	case failure != nil:
		t.finishDelivery(it, failedOutcome(*failure, attempts), t.now)
	case n.translateErr != nil:
		t.finishDelivery(it, failedOutcome(provider.FailNotifier(provider.CodeBadPayload, n.translateErr.Error()), attempts), t.now)
	case t.outageOf(it).isDown() && it.isOverdue(t.now):
		t.finishDelivery(it, failedOutcome(t.outageOf(it).last, attempts), t.now)
	default:
		t.ready = append(t.ready, it)
	}
	return nil
}

// readDevice loads the device's ID and token into the item. It returns a failure result if the
// device has been deleted, has no token, or has left the user to whom the delivery is addressed.
func (t *claimPass) readDevice(from *sources, it *item) (failure *provider.Result, err error) {
	e, ok, err := from.device(entity.DeviceOfDelivery(it.device))
	if err != nil {
		return nil, err
	}
	if !ok {
		r := provider.Fail(codeDeviceDeleted, "the device was deleted")
		return &r, nil
	}
	it.id = e.ID
	if t.route == nil {
		return nil, nil
	}
	if it.registration, ok = t.route.tokenOf(e.JSON); !ok {
		r := provider.Fail(codeNotRegistered, "the device is no longer registered with the notifier")
		return &r, nil
	}
	reaches, err := t.engine.reaches(t.view, t.queue.app, it.user, it.device)
	if err != nil {
		return nil, err
	}
	if reaches {
		return nil, nil
	}
	r := provider.Fail(codeUnlinked, "the device has left the user, or the user was deactivated")
	return &r, nil
}

// reaches reports whether the device of a delivery still belongs to the user to whom the delivery
// is addressed, if there is one.
func (e *Engine) reaches(v *storage.View, app entity.AppID, user, delivery entity.Seq) (bool, error) {
	if user == 0 {
		return true, nil
	}
	return e.targets.Reaches(v, app, user, entity.DeviceOfDelivery(delivery))
}

func readDevice(v storage.Reader, app entity.AppID, number entity.Seq) (entity.Entity, bool, error) {
	c, ok, err := storage.ReadCollectionID(v, app, devices.Collection)
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	return storage.ReadEntity(v, app, c, number)
}

// drop finishes a delivery without recording an error or a receipt.
func (t *claimPass) drop(it *item) {
	n := it.notif
	if n == nil {
		n = &storedNotification{number: it.notification}
	}
	t.addVerdict(n, it.deliveryKey, command.DeliveryResult{Device: it.device, Attempts: it.attempts, State: entity.DeliveryDropped}, t.now)
}
