package load

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// MaxTrafficMinutes is the longest period for which request rates are available.
	MaxTrafficMinutes = 10
	// trafficInterval is the interval at which the request counters are sampled.
	trafficInterval = 10 * time.Second
	// samplesPerMinute is the number of samples of the request counters per minute.
	samplesPerMinute = int(time.Minute / trafficInterval)
	// trafficSamples is the number of samples that are kept.
	trafficSamples = MaxTrafficMinutes*samplesPerMinute + 1
	// maxTrafficApps is the maximum number of applications whose requests a node counts. Each takes
	// less than 1 KiB.
	maxTrafficApps = 10_000
)

// Indexes into [requestCounts].
const (
	readRequests = iota
	writeRequests
	limitedRequests
	requestKinds
)

// requestCounts holds a number of requests of each kind.
type requestCounts [requestKinds]uint64

func (c requestCounts) sum() uint64 { return c[readRequests] + c[writeRequests] + c[limitedRequests] }

// appTraffic counts the requests of one application.
type appTraffic struct {
	totals [requestKinds]atomic.Uint64
	// samples is a ring of earlier totals. It stores their low 32 bits, which suffices for
	// computing differences. It is guarded by traffic.mu.
	samples [trafficSamples][requestKinds]uint32
}

// since returns the number of requests since the sample in the given slot was taken.
func (a *appTraffic) since(slot int) (counts requestCounts) {
	for kind := range counts {
		counts[kind] = uint64(uint32(a.totals[kind].Load()) - a.samples[slot][kind])
	}
	return counts
}

// traffic counts the recent requests that this node has served, by application. Counting a request
// takes a map lookup and an atomic addition. The zero value is ready to use.
type traffic struct {
	apps sync.Map     // maps an entity.AppID to an *appTraffic
	size atomic.Int64 // number of entries in apps

	mu     sync.Mutex
	newest int                       // slot of the newest sample
	times  [trafficSamples]time.Time // time of each sample; zero if it has not been taken yet
}

func (t *traffic) count(app entity.AppID, kind int) {
	entry, ok := t.apps.Load(app)
	if !ok {
		if t.size.Load() >= maxTrafficApps {
			return // The next sample frees entries.
		}
		entry, ok = t.apps.LoadOrStore(app, new(appTraffic))
		if !ok {
			t.size.Add(1)
		}
	}
	entry.(*appTraffic).totals[kind].Add(1)
}

// sample records the current totals and forgets the applications that were idle throughout the
// history. It also forgets the least busy applications to keep a tenth of the entries free, so that
// many quiet applications cannot hide one that becomes busy.
func (t *traffic) sample(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.newest = (t.newest + 1) % trafficSamples
	t.times[t.newest] = now
	type activity struct {
		app      any
		requests uint64
	}
	var all []activity
	t.apps.Range(func(app, entry any) bool {
		a := entry.(*appTraffic)
		all = append(all, activity{app, a.since(t.newest).sum()}) // The slot still holds the oldest sample.
		for kind := range a.totals {
			a.samples[t.newest][kind] = uint32(a.totals[kind].Load())
		}
		return true
	})
	slices.SortFunc(all, func(a, b activity) int { return cmp.Compare(b.requests, a.requests) })
	for i, a := range all {
		if a.requests == 0 || i >= maxTrafficApps*9/10 {
			t.apps.Delete(a.app)
			t.size.Add(-1)
		}
	}
}

// recent returns the request counts of the last minutes, and the length of the period that they
// cover. The period is up to trafficInterval longer than requested. The time before the node
// started counts as idle.
func (t *traffic) recent(now time.Time, minutes int) (map[entity.AppID]requestCounts, time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot := (t.newest - minutes*samplesPerMinute + trafficSamples) % trafficSamples
	period := time.Duration(minutes) * time.Minute
	if !t.times[slot].IsZero() {
		period = max(period, now.Sub(t.times[slot]))
	}
	counts := map[entity.AppID]requestCounts{}
	t.apps.Range(func(app, entry any) bool {
		if c := entry.(*appTraffic).since(slot); c.sum() > 0 {
			counts[app.(entity.AppID)] = c
		}
		return true
	})
	return counts, period
}

// totals returns the number of an application's requests since it was last idle.
func (t *traffic) totals(app entity.AppID) (counts requestCounts) {
	if entry, ok := t.apps.Load(app); ok {
		for kind := range counts {
			counts[kind] = entry.(*appTraffic).totals[kind].Load()
		}
	}
	return counts
}

// Run samples the request counters until ctx is canceled.
func (t *Tracker) Run(ctx context.Context) {
	tick := time.NewTicker(trafficInterval)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			t.traffic.sample(now)
		case <-ctx.Done():
			return
		}
	}
}

// CountRequest counts a request to app for [Tracker.Applications]. A request that a rate limit has
// rejected counts as neither a read nor a write. CountRequest does not block.
func (t *Tracker) CountRequest(app entity.AppID, write, rateLimited bool) {
	switch {
	case rateLimited:
		t.traffic.count(app, limitedRequests)
	case write:
		t.traffic.count(app, writeRequests)
	default:
		t.traffic.count(app, readRequests)
	}
}
