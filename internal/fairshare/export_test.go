package fairshare

// Len returns the number of clients that the meter tracks.
func (m *RateLimiter) Len() int { return len(m.buckets) }

// LongWork is the number of processed bytes from which a budget pauses for urgent work.
const LongWork = longWork
