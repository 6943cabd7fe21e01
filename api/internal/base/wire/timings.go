package wire

import (
	"time"

	"github.com/trellisdb/trellis/internal/metrics"
)

// Timings records request latency, measured until the response is ready to be sent. It is indexed
// by the first digit of the HTTP status code.
type Timings [6]metrics.Timer

// Observe records the duration of a request that started at start and completed with the given
// status.
func (t *Timings) Observe(status int, start time.Time) {
	t[min(status/100, len(t)-1)].Observe(time.Since(start))
}
