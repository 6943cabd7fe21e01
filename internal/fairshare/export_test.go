package fairshare

// Len returns the number of clients that the meter tracks.
func (m *RateLimiter) Len() int { return len(m.buckets) }
