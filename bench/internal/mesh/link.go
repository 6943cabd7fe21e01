package mesh

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"time"
)

// Rule specifies how packets from one node to another are treated. The zero Rule passes all packets
// unchanged. Rules do not apply to ARP, so that faults affect only IP traffic, as they would behind
// a router.
type Rule struct {
	Cut           bool
	Delay         time.Duration
	Jitter        time.Duration // maximum random deviation from Delay; causes reordering
	Loss          float64       // fraction of packets that are dropped
	Duplicate     float64       // fraction of packets that are duplicated
	BitsPerSecond int           // bandwidth limit; 0 means unlimited
}

// maxQueueDelay is the maximum queueing delay on a bandwidth-limited link. Further packets are
// dropped, as in a router.
const maxQueueDelay = 500 * time.Millisecond

// arrivalTimes returns the arrival times of a packet that is sent now. There is normally one
// arrival time, but a dropped packet has none and a duplicated packet has two. The idleAt argument
// is the time at which the link finishes transmitting earlier packets. The newIdleAt result is the
// time at which it also finishes transmitting this packet.
func (r Rule) arrivalTimes(rng *rand.Rand, now, idleAt time.Time, size int) (arrivals []time.Time, newIdleAt time.Time) {
	if r.Cut || (r.Loss > 0 && rng.Float64() < r.Loss) {
		return nil, idleAt
	}
	sent := now
	if r.BitsPerSecond > 0 {
		if idleAt.Before(now) {
			idleAt = now
		}
		if idleAt.Sub(now) > maxQueueDelay {
			return nil, idleAt
		}
		idleAt = idleAt.Add(time.Duration(size) * 8 * time.Second / time.Duration(r.BitsPerSecond))
		sent = idleAt
	}
	copies := 1
	if r.Duplicate > 0 && rng.Float64() < r.Duplicate {
		copies = 2
	}
	for range copies {
		delay := r.Delay
		if r.Jitter > 0 {
			delay += time.Duration(rng.Int64N(2*int64(r.Jitter)+1)) - r.Jitter
		}
		arrivals = append(arrivals, sent.Add(max(0, delay)))
	}
	return arrivals, idleAt
}

// link is a one-way connection between two switch ports.
type link struct {
	deliver func(frame []byte)

	mu     sync.Mutex
	rule   Rule
	rng    *rand.Rand
	idleAt time.Time // time at which the link finishes transmitting its queued packets
}

func newLink(seed uint64, deliver func([]byte)) *link {
	return &link{deliver: deliver, rng: rand.New(rand.NewPCG(seed, 0))}
}

func (l *link) set(r Rule) {
	l.mu.Lock()
	l.rule = r
	l.mu.Unlock()
}

// send transmits a frame over the link. The caller may reuse frame after send returns. A delayed
// frame is delivered later by a timer, and is discarded if the destination port has been closed by
// then.
func (l *link) send(frame []byte, exempt bool) {
	l.mu.Lock()
	now, rule := time.Now(), l.rule
	if exempt {
		rule = Rule{}
	}
	var arrivals []time.Time
	arrivals, l.idleAt = rule.arrivalTimes(l.rng, now, l.idleAt, len(frame))
	l.mu.Unlock()
	for _, at := range arrivals {
		if !at.After(now) {
			l.deliver(frame)
			continue
		}
		frameCopy := bytes.Clone(frame)
		time.AfterFunc(at.Sub(now), func() { l.deliver(frameCopy) })
	}
}
