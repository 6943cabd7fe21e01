package fairshare

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/metrics"
)

const (
	// overrunInterval is the interval at which a queue with waiters checks for overruns. An address
	// overruns after one to two intervals.
	overrunInterval = 50 * time.Millisecond
	// maxSpareSlots is small because the temporary memory of CPU-bound work is not reserved.
	maxSpareSlots = 2
)

// overruns is the state of a queue that has spare slots. The queue's mutex guards it.
type overruns struct {
	holders  map[Client]holder // keyed by Client.site; nil if the queue has no spare slots
	slots    int               // number of slots that overrunning addresses hold
	count    int64             // number of overruns so far
	watching bool              // whether a call of Queue.checkOverruns is scheduled
}

// holder describes an address from the time that it takes a slot until it holds none.
type holder struct {
	slots       int
	seen        bool // whether the address already held a slot at the start of the current interval
	overrunning bool
}

// AddSpareSlots keeps CPU-bound work that fails to yield from blocking other addresses. An address
// overruns if it holds slots without interruption for [overrunInterval] while an address without a
// slot is waiting. It then gets no further slot, in any application, until it has released all of
// them. In the meantime, each of its slots opens a spare slot, up to [maxSpareSlots]. Only an
// address without a slot can take a spare one, so a single address cannot fill the queue.
//
// AddSpareSlots counts overruns in reg, which may be nil, and returns q. Call it before the queue
// is used, and not for a queue whose slots represent memory.
func (q *Queue) AddSpareSlots(reg prometheus.Registerer, name string) *Queue {
	q.overruns.holders = map[Client]holder{}
	metrics.OnScrape(reg, func(out metrics.Scrape) {
		q.mu.Lock()
		count := q.overruns.count
		q.mu.Unlock()
		out.Counter("trellis_cpu_overruns_total", "Times that an address held CPU slots for more than 50 ms without interruption while another address waited.", float64(count), "queue", name)
	})
	return q
}

// spare returns the number of spare slots that are open, including those in use.
func (o *overruns) spare() int { return min(o.slots, maxSpareSlots) }

// take records that client h has taken slots. A negative number releases slots.
func (o *overruns) take(h Client, slots int) {
	if o.holders == nil {
		return
	}
	site := h.site()
	held := o.holders[site]
	if held.overrunning {
		o.slots += slots
	}
	if held.slots += slots; held.slots == 0 {
		delete(o.holders, site)
	} else {
		o.holders[site] = held
	}
}

// watchOverruns starts an interval, unless one is in progress. The caller must hold q.mu.
func (q *Queue) watchOverruns() {
	o := &q.overruns
	if o.holders == nil || o.watching {
		return
	}
	for site, held := range o.holders {
		held.seen = true
		o.holders[site] = held
	}
	o.watching = true
	time.AfterFunc(overrunInterval, q.checkOverruns)
}

// checkOverruns ends an interval, and starts the next one if any client is still waiting.
func (q *Queue) checkOverruns() {
	q.mu.Lock()
	defer q.mu.Unlock()
	o := &q.overruns
	isWaiting := func(l *clientQueue) bool { return len(l.waiters) > 0 }
	isExcluded := func(l *clientQueue) bool { return isWaiting(l) && o.holders[l.client.site()].slots == 0 }
	if slices.ContainsFunc(q.scheduled, isExcluded) {
		for site, held := range o.holders {
			if held.seen && !held.overrunning {
				held.overrunning = true
				o.holders[site] = held
				o.slots += held.slots
				o.count++
			}
		}
		q.grant()
	}
	if o.watching = false; slices.ContainsFunc(q.scheduled, isWaiting) {
		q.watchOverruns()
	}
}
