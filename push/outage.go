package push

import (
	"net/url"
	"time"

	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits for the detection of outages.
const (
	outageThreshold   = 10 // number of consecutive failures after which a host counts as down
	maxOutagePause    = 15 * time.Second
	outageLogInterval = time.Minute
	maxOutageHosts    = 256 // number of failing hosts that a pool remembers
)

// ownHost is the host name under which a pool tracks a push service that has a single address.
const ownHost = ""

// outage holds the consecutive failures of one host of a push service. While the host is down, it
// gets one trial message at a time.
//
// If the service has a single address, the pool also pauses between trials, and the deliveries wait
// in storage. Otherwise, the deliveries for that host are rescheduled without a request, because
// they must not hold up those for other hosts.
type outage struct {
	failures int
	last     provider.Result
	until    time.Time // end of the pause
	trial    *item     // message that is in flight, or nil
}

func (o *outage) isDown() bool { return o != nil && o.failures >= outageThreshold }

// host returns the host to which the item is sent.
func (it *item) host() string {
	if it.route == nil || (it.route.kind != provider.WebPush && it.route.kind != provider.Windows) {
		return ownHost
	}
	u, err := url.Parse(it.registration.token.Display)
	if err != nil {
		return "-"
	}
	return u.Scheme + "://" + u.Host
}

// outageOf returns the outage of the item's host, or nil.
func (p *pool) outageOf(it *item) *outage {
	if len(p.outages) == 0 {
		return nil
	}
	return p.outages[it.host()]
}

// noteAvailability updates the outage of a host after an attempt.
func (p *pool) noteAvailability(it *item, r provider.Result, now time.Time) {
	o := p.outageOf(it)
	if r.Outcome != provider.Retry || r.Level != provider.NotifierLevel {
		if o != nil {
			p.endOutage(it.host())
		}
		return
	}
	host := it.host()
	if o == nil {
		o = p.startOutage(host)
		p.logOutage(r, now)
	}
	o.last = r
	if o.trial == it {
		o.trial = nil
	}
	if host != ownHost {
		o.failures++
		return
	}
	p.queue.setOutage(p.notifier, &r)
	// A service can fail permanently for some tokens, whose retries must not pause the others.
	if it.attempts > 0 || now.Before(o.until) {
		return
	}
	o.failures++
	if o.isDown() {
		pause := min(retryBase<<min(o.failures-outageThreshold, maxDoublings), maxOutagePause)
		o.until = now.Add(min(max(pause, r.RetryAfter), p.engine.cfg.RetryCap))
		// The devices must be read again after the pause, because they can change hands.
		p.releaseReady(func(*item) bool { return true })
	}
}

// logOutage reports the first failure of a host. The users choose the hosts of some providers, so
// the rate of the messages is limited.
func (p *pool) logOutage(r provider.Result, now time.Time) {
	if now.Sub(p.lastOutageLog) < outageLogInterval {
		return
	}
	p.lastOutageLog = now
	p.engine.log.Warn("push service failed; retrying", "application", p.queue.app, "notifier", p.route.label(), "code", r.Code)
}

func (p *pool) startOutage(host string) *outage {
	if len(p.outages) >= maxOutageHosts {
		clear(p.outages)
	}
	o := &outage{}
	p.outages[host] = o
	return o
}

func (p *pool) endOutage(host string) {
	delete(p.outages, host)
	if host == ownHost {
		p.queue.setOutage(p.notifier, nil)
	}
}

// setOutage saves the latest failure of a notifier's push service, or forgets it if r is nil.
func (l *appQueue) setOutage(notifier entity.Seq, r *provider.Result) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r == nil {
		delete(l.mu.outages, notifier)
		return
	}
	l.mu.outages[notifier] = *r
}

// expiredOutcome returns the outcome of a delivery whose notification has expired. If the
// notifier's push service is failing, the outcome reports that failure.
func (l *appQueue) expiredOutcome(notifier entity.Seq, attempts int) outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r, isFailing := l.mu.outages[notifier]; isFailing {
		return failedOutcome(r, attempts)
	}
	return outcome{state: entity.DeliveryFailed, code: 0, message: "the notification has expired", attempts: attempts}
}
