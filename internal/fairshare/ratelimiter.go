package fairshare

import (
	"encoding/binary"
	"math"
	"sync"
	"time"
)

// RateLimiter enforces per-second rate limits with a token bucket for each client. A client that
// has been idle for a second may send a burst of one second's quota. Nodes exchange their counts
// with [RateLimiter.Export] and [RateLimiter.Merge], so that limits apply to the whole cluster. A
// RateLimiter is safe for concurrent use.
type RateLimiter struct {
	capacity int

	mu       sync.Mutex
	buckets  Buckets[rateKey]
	pending  map[rateKey]countDelta // requests counted since the last call to Export; nil until Export is first called
	rejected uint64
	counted  chan struct{} // signaled when a request is added to pending; has a buffer of one
}

// rateKey identifies a token bucket. It consists of the application or organization that set the
// limit, and the client whose requests are counted.
type rateKey struct{ owner, client Client }

// Limit is a rate limit in requests per second.
type Limit struct {
	Owner  Client // application or organization that the limit belongs to
	Client Client // client being counted; the zero Client counts all clients together
	Rate   int    // requests per second, from 1 to MaxLimit
}

// MaxLimit is the highest supported rate limit, in requests per second.
const MaxLimit = 1_000_000

// refillInterval returns the time needed to regain one token at the given rate per second.
func refillInterval(most int) time.Duration { return time.Second / time.Duration(most) }

// NewRateLimiter returns a limiter that tracks at most the given number of clients. When it is
// full, adding a client evicts another.
func NewRateLimiter(most int) *RateLimiter {
	return &RateLimiter{capacity: most, buckets: Buckets[rateKey]{}, counted: make(chan struct{}, 1)}
}

// Quota describes the remaining allowance under a rate limit.
type Quota struct {
	Index      int           // index of the limit in the slice passed to Take
	Remaining  int           // number of requests that are allowed immediately
	RetryAfter time.Duration // time until the next request is allowed; zero if the quota was not exhausted
}

// Take counts one request against each of the limits, which must not be empty. If any limit is
// exhausted, it counts nothing and returns false. The returned quota describes the limit with the
// fewest remaining requests.
func (m *RateLimiter) Take(limits []Limit) (Quota, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	var tightest Quota
	for i, l := range limits {
		busy := m.buckets[rateKey{l.Owner, l.Client}].Debt(now)
		left := max(0, int((time.Second-busy)/refillInterval(l.Rate)))
		if i == 0 || left < tightest.Remaining {
			tightest = Quota{Index: i, Remaining: left, RetryAfter: max(0, busy+refillInterval(l.Rate)-time.Second)}
		}
	}
	if tightest.Remaining == 0 {
		m.rejected++
		return tightest, false
	}
	m.count(now, limits)
	tightest.Remaining--
	return tightest, true
}

// TakeSpare is like [RateLimiter.Take] for work that can wait. It succeeds only while each limit
// has the quota for the given part of a second left. It returns 0, or the time after which to
// retry.
func (m *RateLimiter) TakeSpare(limits []Limit, reserve time.Duration) (delay time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for _, l := range limits {
		busy := m.buckets[rateKey{l.Owner, l.Client}].Debt(now)
		delay = max(delay, min(busy, busy+refillInterval(l.Rate)+reserve-time.Second))
	}
	if delay == 0 {
		m.count(now, limits)
	}
	return delay
}

func (m *RateLimiter) count(now time.Time, limits []Limit) {
	for _, l := range limits {
		key := rateKey{l.Owner, l.Client}
		Charge(m.buckets, now, key, refillInterval(l.Rate), m.capacity)
		if n := m.pending[key]; m.pending != nil && len(m.pending) < m.capacity {
			m.pending[key] = countDelta{key, l.Rate, n.count + 1}
			select {
			case m.counted <- struct{}{}:
			default:
			}
		}
	}
}

// Rejected returns the number of times that [RateLimiter.Take] has returned false.
func (m *RateLimiter) Rejected() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rejected
}

// countDelta is the number of requests by one client that have not yet been reported to other
// nodes.
type countDelta struct {
	rateKey
	rate, count int
}

// maxDeltaSeconds limits how many requests a single report from another node can add to a token
// bucket. The limit is maxDeltaSeconds times the bucket's per-second rate.
const maxDeltaSeconds = 10

// appendDelta encodes a count delta: the owner (17 bytes), the client (17 bytes), the rate limit
// (uvarint) and the count (uvarint).
func appendDelta(dst []byte, n *countDelta) []byte {
	dst = append(append(dst, n.owner.kind), n.owner.id[:]...)
	dst = append(append(dst, n.client.kind), n.client.id[:]...)
	dst = binary.AppendUvarint(dst, uint64(n.rate))
	return binary.AppendUvarint(dst, uint64(n.count))
}

// parseDeltas decodes the number of count deltas (uvarint), followed by the deltas. It returns
// false if data is malformed.
func parseDeltas(data []byte) (all []countDelta, ok bool) {
	const keyBytes = 2 * 17
	length, data, ok := cutUvarint(data)
	for ok && len(all) < length && len(data) >= keyBytes {
		var n countDelta
		n.owner.kind, n.owner.id = data[0], UUID(data[1:])
		n.client.kind, n.client.id = data[17], UUID(data[18:])
		n.rate, data, ok = cutUvarint(data[keyBytes:])
		if !ok || n.rate == 0 || n.rate > MaxLimit {
			return nil, false
		}
		n.count, data, ok = cutUvarint(data)
		all = append(all, n)
	}
	return all, ok && len(all) == length && len(data) == 0
}

func cutUvarint(data []byte) (value int, rest []byte, ok bool) {
	n, size := binary.Uvarint(data)
	if size <= 0 || n > math.MaxInt32 {
		return 0, nil, false
	}
	return int(n), data[size:], true
}

// Counted returns a channel that receives a value when there may be new counts to export. It
// receives nothing until [RateLimiter.Export] has been called once.
func (m *RateLimiter) Counted() <-chan struct{} { return m.counted }

// Export returns the requests counted since the previous call, encoded for [RateLimiter.Merge] on
// other nodes. It returns nil if there are none.
func (m *RateLimiter) Export() []byte {
	m.mu.Lock()
	pending := m.pending
	m.pending = map[rateKey]countDelta{}
	m.mu.Unlock()
	if len(pending) == 0 {
		return nil
	}
	data := binary.AppendUvarint(nil, uint64(len(pending)))
	for _, n := range pending {
		data = appendDelta(data, &n)
	}
	return data
}

// Merge adds the counts that another node's meter has exported. It returns false if data is
// malformed.
func (m *RateLimiter) Merge(data []byte) bool {
	all, ok := parseDeltas(data)
	if !ok {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for _, n := range all {
		count := min(n.count, maxDeltaSeconds*n.rate)
		Charge(m.buckets, now, n.rateKey, time.Duration(count)*refillInterval(n.rate), m.capacity)
	}
	return true
}
