package push

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits on metric cardinality and collection cost.
const (
	maxCodes       = 64   // distinct error codes per provider; further codes are reported as "other"
	maxBacklogScan = 1000 // maximum number of (notifier, notification) pairs scanned per application
	maxBacklogApps = 200
)

// counts holds the delivery counters. Each provider's time series are created on first use.
type counts struct {
	sent, retries, failed *prometheus.CounterVec

	mu struct {
		sync.Mutex
		providers map[string]*providerCounts
	}
}

type providerCounts struct {
	sent, retries prometheus.Counter
	failed        map[string]prometheus.Counter // by error code; guarded by counts.mu
}

func newCounts(reg prometheus.Registerer) *counts {
	c := &counts{
		sent:    metrics.CounterVec(reg, "trellis_push_sent_total", "Number of messages accepted by push services.", "provider"),
		retries: metrics.CounterVec(reg, "trellis_push_retries_total", "Number of delivery attempts that were rescheduled. An increase means that a push service is failing or rate limiting.", "provider"),
		failed:  metrics.CounterVec(reg, "trellis_push_failed_total", "Number of deliveries that failed permanently, by receipt error code.", "provider", "code"),
	}
	c.mu.providers = map[string]*providerCounts{}
	return c
}

// of returns the counters of a provider.
func (c *counts) of(provider string) *providerCounts {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.mu.providers[provider]
	if p == nil {
		p = &providerCounts{c.sent.WithLabelValues(provider), c.retries.WithLabelValues(provider), map[string]prometheus.Counter{}}
		c.mu.providers[provider] = p
	}
	return p
}

// fail counts a delivery that failed permanently.
func (c *counts) fail(provider, code string) {
	p := c.of(provider)
	c.mu.Lock()
	defer c.mu.Unlock()
	// Report the code as "other" if there are too many distinct codes or it is not valid UTF-8. A
	// push service can return any bytes, and WithLabelValues panics on invalid UTF-8.
	if p.failed[code] == nil && (len(p.failed) >= maxCodes || !utf8.ValidString(code)) {
		code = "other"
	}
	if p.failed[code] == nil {
		p.failed[code] = c.failed.WithLabelValues(provider, code)
	}
	p.failed[code].Inc()
}

// backlog describes the unfinished deliveries in the partitions that this node leads.
type backlog struct {
	open   uint64 // number of unfinished deliveries; may be too low if counting stopped at the scan limit
	oldest int64  // earliest due time, in milliseconds since the epoch; 0 if there is none
}

// collect reports the engine's gauges.
func (e *Engine) collect(out metrics.Scrape) {
	e.mu.Lock()
	lanes := slices.Collect(maps.Values(e.mu.queues))
	e.mu.Unlock()
	var s backlog
	busy, age := 0, 0.0
	for i, l := range lanes {
		busy += l.claims.count()
		if i < maxBacklogApps && l.isLeader() {
			// Ignore the error. It means that another node now leads the partition and reports the
			// partition's backlog.
			_ = e.addBacklog(l, &s)
		}
	}
	if s.oldest != 0 {
		age = max(0, time.Since(time.UnixMilli(s.oldest)).Seconds())
	}
	out.Gauge("trellis_push_open", "Number of unfinished deliveries in the partitions this node leads, including those awaiting a retry. A steady increase means that deliveries are created faster than push services accept them.", float64(s.open))
	out.Gauge("trellis_push_oldest_seconds", "Time for which the oldest unfinished delivery has been due. An increase means that a push service is unresponsive or a notifier is paused.", age)
	out.Gauge("trellis_push_notifiers", "Number of notifiers that are active or were recently active on this node.", float64(e.pools.Load()))
	out.Gauge("trellis_push_busy", "Number of deliveries held in memory whose outcome has not yet been written.", float64(busy))
	out.Gauge("trellis_push_in_flight", "Number of in-flight messages that count against the limit shared by all notifiers. An application can use half of push-in-flight, after which its messages wait.", float64(e.slots.Used()))
}

func (e *Engine) addBacklog(l *appQueue, s *backlog) (err error) {
	v, err := l.view()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	list, err := storage.PendingNotifications(v, l.app, nil, maxBacklogScan)
	if err != nil {
		return err
	}
	seen := map[uint64]bool{}
	for _, w := range list {
		if s.oldest == 0 || w.Due < s.oldest {
			s.oldest = w.Due
		}
		if seen[uint64(w.Notification)] {
			continue
		}
		seen[uint64(w.Notification)] = true
		stats, _, err := tables.DeliveryStats.In(l.app).Get(v, w.Notification)
		if err != nil {
			return err
		}
		s.open += stats.Open
	}
	return nil
}
