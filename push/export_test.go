package push

import (
	"github.com/trellisdb/trellis/internal/metrics/metricstest"
)

// Counts returns the delivery counters summed over all providers. The failed count includes only
// failures with the given error code.
func (e *Engine) Counts(code string) (sent, retries, failed uint64) {
	e.counts.mu.Lock()
	defer e.counts.mu.Unlock()
	for _, p := range e.counts.mu.providers {
		sent += metricstest.Count(p.sent)
		retries += metricstest.Count(p.retries)
		if c := p.failed[code]; c != nil {
			failed += metricstest.Count(c)
		}
	}
	return sent, retries, failed
}
