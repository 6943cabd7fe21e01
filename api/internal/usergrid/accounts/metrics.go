package accounts

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/metrics"
)

// Values of the result label of the sign-in metric.
const (
	resultSuccess      = "success"
	resultSecondFactor = "second_factor" // the method succeeded, and another step must follow
	resultFailure      = "failure"
	ResultThrottled    = "throttled"
	resultError        = "error"
)

func newSignInCounter(reg prometheus.Registerer) *prometheus.CounterVec {
	v := metrics.CounterVec(reg, "trellis_sign_ins_total", "Sign-in attempts of administrators and application users, by method and result.", "method", "result")
	v.WithLabelValues("password", resultSuccess) // Export the metric before the first sign-in.
	return v
}

// StartAttempt notes that the request tries a sign-in method, which must be a constant. The attempt
// counts as a failure unless c.result is set later.
func (c *Call) StartAttempt(method string) { c.method, c.Result = method, resultFailure }

// countSignIn counts the request's sign-in attempt, if it made one. err is the handler's error.
func (c *Call) countSignIn(err error) {
	if c.method == "" {
		return
	}
	if err != nil {
		switch status, _ := wire.Describe(err); {
		case status == 429:
			c.Result = ResultThrottled
		case status >= 500:
			c.Result = resultError
		}
	}
	c.Accounts.signIns.WithLabelValues(c.method, c.Result).Inc()
}
