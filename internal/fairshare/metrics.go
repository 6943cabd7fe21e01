package fairshare

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/metrics"
)

// Export registers the pool's metrics with reg, which may be nil, and returns p. The name must be
// unique, and ends in "_bytes" if the pool's units are bytes.
func (p *Pool) Export(reg prometheus.Registerer, name string) *Pool {
	metrics.OnScrape(reg, func(out metrics.Scrape) { report(out, name, p.size, p.Used(), p.denials.Load()) })
	return p
}

// Export is like [Pool.Export].
func (q *Queue) Export(reg prometheus.Registerer, name string) *Queue {
	metrics.OnScrape(reg, func(out metrics.Scrape) {
		q.mu.Lock()
		used, denials := q.running.total, q.denials
		q.mu.Unlock()
		report(out, name, q.size, used, denials)
	})
	return q
}

func report(out metrics.Scrape, name string, size, used, denials int64) {
	out.Gauge("trellis_pool_size", "Capacity of a pool that clients share, in bytes if its name ends in _bytes, and otherwise in slots.", float64(size), "pool", name)
	out.Gauge("trellis_pool_used", "Reserved part of a pool, in the unit of trellis_pool_size.", float64(used), "pool", name)
	out.Counter("trellis_pool_denials_total", "Attempts to reserve from a pool that were denied, including optional reservations and attempts that are retried.", float64(denials), "pool", name)
}
