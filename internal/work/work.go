// Package work measures the cost of a computation in deterministic units, so that every replica
// stops a command at the same point regardless of its speed.
//
// One unit is about one nanosecond of CPU time on a small cloud server, assuming worst-case input.
// Typical input is processed faster. The costs that callers charge determine the outcome of
// replicated commands, so they are part of the replication protocol (see
// docs/contributing/releases.md).
package work

import "errors"

// Units is an amount of work.
type Units int64

// Amounts of work, named after the CPU time that they approximate.
const (
	Microsecond Units = 1000
	Millisecond       = 1000 * Microsecond
)

// Of returns the cost of n operations at the given price.
func Of(n int, price Units) Units { return Units(n) * price }

// ErrExceeded is returned by computations that stopped because a [Meter] reached its limit.
var ErrExceeded = errors.New("work limit exceeded")

// Large is the work above which a computation may need much memory. Computations keep up to about
// one byte for each unit. The value never affects a result.
const Large = 10 * Millisecond

// Meter counts work against a limit. Code that holds a Meter can only add work; changing the limit
// requires the [Budget] that owns the meter.
//
// The zero value counts without a limit. [Meter.Add] and [Meter.Charge] accept a nil Meter, which
// neither counts nor limits. A Meter is not safe for concurrent use.
type Meter struct {
	used Units

	// Each of these bounds is an amount of total work, or zero if it does not apply.
	limit    Units // bound that allowances change
	throttle Units // see [Budget.Throttle]
	ceiling  Units // see [Terms.Ceiling]

	exceeded        bool // whether any bound has stopped a charge
	reachedThrottle bool
	reachedCeiling  bool

	onLarge func()
}

// NewMeter returns a meter that allows the given total work.
func NewMeter(limit Units) *Meter { return &Meter{limit: limit} }

// Used returns the work counted so far.
func (m *Meter) Used() Units { return m.used }

// Exceeded reports whether a call to [Meter.Charge] has failed.
func (m *Meter) Exceeded() bool { return m.exceeded }

// Charge counts work that the caller is about to do. If the work would exceed the limit, Charge
// counts nothing and returns false, and the caller must not do the work.
func (m *Meter) Charge(cost Units) bool {
	if m == nil {
		return true
	}
	total := m.used + cost
	switch {
	case m.limit != 0 && total > m.limit:
	case m.throttle != 0 && total > m.throttle:
		m.reachedThrottle = true
	case m.ceiling != 0 && total > m.ceiling:
		m.reachedCeiling = true
	default:
		m.Add(cost)
		return true
	}
	m.exceeded = true
	return false
}

// Add counts work unconditionally, even if it exceeds the limit. Once the limit is exceeded,
// subsequent calls to [Meter.Charge] fail.
func (m *Meter) Add(cost Units) {
	if m == nil {
		return
	}
	m.used += cost
	if m.used > Large {
		m.MarkLarge()
	}
}

// MarkLarge calls [Terms.OnLarge] unless it has been called. Only code that uses memory without
// counting work needs to call it. m may be nil.
func (m *Meter) MarkLarge() {
	if m != nil && m.onLarge != nil {
		m.onLarge()
		m.onLarge = nil
	}
}
