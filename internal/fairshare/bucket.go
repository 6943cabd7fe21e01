package fairshare

import "time"

// Bucket is a token bucket whose tokens are measured in the time needed to regain them: at 10
// requests per second, a request costs 100 ms. The caller enforces the bucket's size by comparing
// it with [Bucket.Debt], so a bucket stores no rate and can be overdrawn by work that has already
// happened. The zero value is a full bucket. It is not safe for concurrent use.
type Bucket struct{ fullAt time.Time }

// Debt returns the time until the bucket is full again, or 0 if it is full.
func (b Bucket) Debt(now time.Time) time.Duration { return max(0, b.fullAt.Sub(now)) }

// Charged returns the bucket after paying a cost. A negative cost is a refund.
func (b Bucket) Charged(now time.Time, cost time.Duration) Bucket {
	return Bucket{fullAt: now.Add(b.Debt(now) + cost)}
}

// Buckets holds a [Bucket] for each key. A missing key has a full bucket. It is not safe for
// concurrent use. It has no methods, because every package that can reach it would compile them.
type Buckets[K comparable] map[K]Bucket

// Charge takes a cost from the bucket of a key. A negative cost is a refund. If the map already has
// capacity entries, a new key replaces one of the fullest buckets.
func Charge[K comparable](m Buckets[K], now time.Time, key K, cost time.Duration, capacity int) {
	b, known := m[key]
	if !known {
		evictBucket(m, now, capacity)
	}
	m[key] = b.Charged(now, cost)
}

// evictBucket samples a few buckets and picks the fullest. It deletes that bucket if the bucket is
// completely full or the map is at its capacity.
func evictBucket[K comparable](m Buckets[K], now time.Time, capacity int) {
	const sampleSize = 8
	var victim K
	var least time.Duration
	sampled := 0
	for key, b := range m {
		if debt := b.Debt(now); sampled == 0 || debt < least {
			victim, least = key, debt
		}
		sampled++
		if sampled == sampleSize || least == 0 {
			break
		}
	}
	if least == 0 || len(m) >= capacity {
		delete(m, victim)
	}
}
