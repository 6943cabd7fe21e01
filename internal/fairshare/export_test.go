package fairshare

// Len returns the number of clients that the meter tracks.
func (m *Meter) Len() int { return len(m.buckets) }
