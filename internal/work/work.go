// Package work measures the cost of a computation in deterministic units, so that every replica
// stops a command at the same point regardless of its speed.
//
// One unit is about one nanosecond of CPU time on a small cloud server, assuming worst-case input.
// Typical input is processed faster. The costs that callers charge determine the outcome of
// replicated commands, so they are part of the replication protocol (see docs/versions.md).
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

// Meter counts work against a limit. The zero value counts without a limit. [Meter.Add] and
// [Meter.Charge] accept a nil Meter, which neither counts nor limits. A Meter is not safe for
// concurrent use.
type Meter struct {
	// Used is the work counted so far.
	Used Units
	// Limit is the maximum total work that Charge allows. Zero means no limit.
	Limit Units
	// Exceeded reports whether a call to Charge has failed.
	Exceeded bool
	// Ceiling is a second limit that Charge enforces in addition to Limit. A computation may adjust
	// Limit as it runs, whereas Ceiling stays fixed and bounds the computation as a whole. Zero
	// means no ceiling.
	Ceiling Units
	// Aborted reports whether a call to Charge has failed solely because of Ceiling.
	Aborted bool
	// OnLarge, if not nil, is called once, when Used first exceeds [Large]. It may block until
	// memory is available.
	OnLarge func()
}

// Large is the work above which a computation may need much memory. Computations keep up to about
// one byte for each unit. The value never affects a result.
const Large = 10 * Millisecond

// MarkLarge calls OnLarge unless it has been called. Only code that uses memory without counting
// work needs to call it. m may be nil.
func (m *Meter) MarkLarge() {
	if m != nil && m.OnLarge != nil {
		m.OnLarge()
		m.OnLarge = nil
	}
}

// Charge counts work that the caller is about to do. If the work would exceed the limit, Charge
// counts nothing, sets Exceeded and returns false, and the caller must not do the work.
func (m *Meter) Charge(cost Units) bool {
	if m == nil {
		return true
	}
	if m.Limit != 0 && m.Used+cost > m.Limit {
		m.Exceeded = true
		return false
	}
	if m.Ceiling != 0 && m.Used+cost > m.Ceiling {
		m.Exceeded, m.Aborted = true, true
		return false
	}
	if m.Used += cost; m.Used > Large {
		m.MarkLarge()
	}
	return true
}

// Add counts work unconditionally, even if it exceeds the limit. Once the limit is exceeded,
// subsequent calls to Charge fail.
func (m *Meter) Add(cost Units) {
	if m != nil {
		if m.Used += cost; m.Used > Large {
			m.MarkLarge()
		}
	}
}
