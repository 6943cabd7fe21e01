package push

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// senderHandle is an open sender together with its count of in-flight sends.
type senderHandle struct {
	sender   provider.Sender
	inFlight int
	retired  bool
	broken   bool
}

// refreshRoute reloads the notifier and returns its properties, which the caller must not retain.
func (p *pool) refreshRoute(v *storage.View) ([]byte, error) {
	r, properties, err := routeByNumber(v, p.queue.app, p.notifier, p.engine.cfg.Providers)
	if err != nil {
		return nil, err
	}
	return properties, p.refreshSender(v, r, properties)
}

// refreshSender updates p.sender to match the reloaded notifier. If the notifier has been
// deleted, p.sender becomes nil. If the notifier cannot be opened, p.sender rejects every message.
// If the notifier has changed, the claims on unsent deliveries are released, so that their messages
// are rebuilt with the new settings.
func (p *pool) refreshSender(v *storage.View, r *route, properties []byte) error {
	p.lastRefresh = time.Now()
	changed := r == nil || p.route == nil || p.route.rev != r.rev
	if changed {
		p.breaker = breaker{}
		p.endOutage(ownHost)
		clear(p.outages)
		p.giveUp = false
		p.scans.needsDiscovery = true
		p.releaseReady(func(*item) bool { return true })
	}
	if r == nil {
		p.retire(p.sender)
		p.route, p.sender = nil, nil
		return nil
	}
	if changed {
		p.limit = p.engine.cfg.inFlight(r.kind)
		p.throttledUntil = time.Time{}
		p.prepared = map[entity.Seq]*preparedNotification{}
	}
	p.route = r
	if !changed && p.sender != nil && !p.sender.broken {
		return nil
	}
	sealed, sealedOK, err := tables.Credentials.In(p.queue.app).Of(r.id).Get(v, entity.CredentialNotifier)
	if err != nil {
		return err
	}
	if !sealedOK {
		sealed.Value = nil
	}
	fresh, err := p.engine.openSender(r, properties, sealed.Value)
	if err != nil {
		if p.sender == nil || !p.sender.broken {
			p.engine.log.Warn("failed to open notifier", "application", p.queue.app, "notifier", r.id, "error", err)
		}
		fresh = &senderHandle{sender: unusable{}, broken: true}
	}
	p.retire(p.sender)
	p.sender = fresh
	return nil
}

// openSender decrypts a notifier's secrets and opens a sender for it.
func (e *Engine) openSender(r *route, properties, sealed []byte) (*senderHandle, error) {
	var plain []byte
	var err error
	if sealed != nil {
		if plain, err = e.secrets.Open(r.id, entity.CredentialNotifier, sealed); err != nil {
			return nil, fmt.Errorf("decrypt notifier secrets: %w", err)
		}
	}
	n, err := ParseNotifier(properties, plain)
	if err != nil {
		return nil, err
	}
	if err := notifier.CheckSettings(properties); err != nil { // Older imports had no limits.
		return nil, err
	}
	s, err := r.provider.Open(*n)
	return &senderHandle{sender: s}, err
}

// retire closes a sender once it has no sends in flight.
func (p *pool) retire(o *senderHandle) {
	if o == nil {
		return
	}
	o.retired = true
	if o.inFlight == 0 {
		p.engine.closeSender(o.sender)
	}
}

// unusable is the sender for a notifier that cannot be opened. It rejects every message.
type unusable struct{}

func (unusable) Send(context.Context, provider.Message) provider.Result {
	return provider.Block(codeUnusable, "notifier has invalid properties or secrets")
}
func (unusable) Probe(context.Context) provider.Verdict { return provider.Verdict{} }
func (unusable) Close()                                 {}

// MessageID returns the ID of the message that delivers a notification to a device. The ID is a
// version 8 UUID and is the same for every attempt.
func MessageID(notification, device entity.ID) entity.ID {
	text := append([]byte("trellis message 1\x00"), notification[:]...)
	sum := sha256.Sum256(append(text, device[:]...))
	id := entity.ID(sum[:16])
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80
	return id
}

// closeSender closes a sender in a new goroutine.
func (e *Engine) closeSender(s provider.Sender) {
	e.done.Go(func() { panics.Run(e.log, "push provider", s.Close) })
}

func (p *pool) handleSendResult(l sendResult) {
	p.inFlight--
	p.idleWorkers = append(p.idleWorkers, l.worker)
	p.releaseSend(l)
	l.sender.inFlight--
	if l.sender.retired && l.sender.inFlight == 0 {
		p.engine.closeSender(l.sender.sender)
	}
	p.handleAttempt(l.item, l.sender, l.result, time.Now())
}

// handleAttempt completes, fails or reschedules a delivery according to the result of an attempt.
func (p *pool) handleAttempt(it *item, sender *senderHandle, r provider.Result, now time.Time) {
	attempt := int(it.attempts) + 1
	// A result may change the notifier's state (for example, by throttling the notifier) only if
	// the sender that produced the result has not been replaced in the meantime.
	current := sender == p.sender
	if current {
		p.noteAvailability(it, r, now)
	}
	if r.SlowDown && current {
		p.slowDown(now, r.RetryAfter)
	}
	switch r.Outcome {
	case provider.Sent:
		p.recordSuccess(current)
		p.finishDelivery(it, sentOutcome(r, attempt), now)
		return
	case provider.Failed:
		if r.Level == provider.TokenLevel && current {
			p.breaker.reset()
		}
		p.finishDelivery(it, failedOutcome(r, attempt), now)
		return
	case provider.Blocked:
		if current && p.breaker.recordRejection(now, p.engine.cfg.BreakerPause, r) {
			// Fail all of the notifier's deliveries, including those that are not yet due.
			p.giveUp, p.scans.needsDiscovery = true, true
		}
		// The notifier's credentials were at fault, so retry the delivery without counting this
		// attempt.
		p.reopen([]deliveryKey{it.deliveryKey})
		p.releaseReady(func(*item) bool { return true })
		return
	}
	if r.Code == provider.CodeClosed || r.Code == provider.CodeCanceled {
		p.reopen([]deliveryKey{it.deliveryKey})
		return
	}
	p.retryLater(it, r, now)
}

// retryLater reschedules a delivery after the transient failure r, or fails it if it has no time
// left.
func (p *pool) retryLater(it *item, r provider.Result, now time.Time) {
	attempt := int(it.attempts) + 1
	at, ok := nextAttempt(r, attempt, p.engine.cfg.RetryCap, now, it.queuedAt, it.notif.expires(), rand.Float64())
	if !ok {
		p.finishDelivery(it, failedOutcome(r, attempt), now)
		return
	}
	if r.Accepted > 0 {
		p.setAccepted(it.deliveryKey, r.Accepted)
	}
	p.engine.counts.of(p.kind()).retries.Inc()
	p.addVerdict(it.notif, it.deliveryKey, command.DeliveryResult{Device: it.device, Attempts: it.attempts, State: entity.DeliveryOpen, Due: at.UnixMilli()}, now)
}

// finishDelivery queues the final outcome of a delivery for writing, with a receipt if one is
// required.
func (p *pool) finishDelivery(it *item, o outcome, now time.Time) {
	v := command.DeliveryResult{Device: it.device, Attempts: it.attempts, State: o.state}
	if it.notif.wantsReceipt(o.state == entity.DeliverySent, p.engine.cfg.allReceipts()) {
		var payload json.RawMessage
		if it.payload != nil && p.stillReaches(it) {
			payload = it.payload.Receipt()
		}
		v.Receipt = newReceipt(it.notif, it.id, it.route, it.registration.token.Display, payload, &o, now)
	}
	p.setAccepted(it.deliveryKey, 0)
	p.recordOutcome(it.notif.number, o)
	p.addVerdict(it.notif, it.deliveryKey, v, now)
}

// stillReaches reports whether a receipt may contain the item's payload. It must not if the device
// has left its user, because the next user may be able to read the receipt.
func (p *pool) stillReaches(it *item) bool {
	if it.user == 0 {
		return true
	}
	v, err := p.queue.view()
	if err != nil {
		return false
	}
	reaches, err := p.engine.reaches(v, p.queue.app, it.user, it.device)
	return errors.Join(err, v.Close()) == nil && reaches
}

// recordOutcome updates the metrics for a finished delivery. If the delivery failed because of a
// problem with the notifier, recordOutcome also saves the reason for the failure.
func (p *pool) recordOutcome(notification entity.Seq, o outcome) {
	switch o.state {
	case entity.DeliverySent:
		p.engine.counts.of(p.kind()).sent.Inc()
	case entity.DeliveryFailed, entity.DeliveryRejected:
		code := fmt.Sprint(o.code)
		p.engine.counts.fail(p.kind(), code)
		if o.state == entity.DeliveryRejected {
			why := o.reason()
			if p.route != nil {
				why = "notifier " + p.route.label() + ", " + why
			}
			p.queue.setRejection(notification, why)
		}
	}
}

func (p *pool) kind() string {
	if p.route == nil {
		return "unknown"
	}
	return p.route.kind
}

// recordSuccess records a successful send. It resets the circuit breaker and, if the pool has been
// throttled, gradually raises the pool's concurrency limit again.
func (p *pool) recordSuccess(current bool) {
	if !current {
		return
	}
	p.breaker.reset()
	p.successes++
	if p.successes >= growAfter && p.route != nil && p.limit < p.engine.cfg.inFlight(p.route.kind) {
		p.successes = 0
		p.limit++
	}
}

// slowDown halves the pool's concurrency limit and suspends sending. It does nothing while sending
// is already suspended, so that a burst of rate limit responses halves the limit only once.
func (p *pool) slowDown(now time.Time, wait time.Duration) {
	if now.Before(p.throttledUntil) {
		return
	}
	p.limit, p.successes = max(1, p.limit/2), 0
	p.throttledUntil = now.Add(min(max(wait, time.Second), time.Minute))
	p.releaseReady(func(*item) bool { return true })
}
