package work

// Terms specifies the work that one command may do.
type Terms struct {
	// Amount is the limit that applies without an [Allowance]. Zero means no limit.
	Amount Units
	// Ceiling is the limit that no allowance lifts. It is zero only in protocol 13.
	Ceiling Units
	// OnLarge, if not nil, is called once, when the work first exceeds [Large]. It may block until
	// memory is available.
	OnLarge func()
}

// SliceOf returns the part of an amount after which an operation on many items stops, and leaves
// its remaining items for a later command.
func SliceOf(amount Units) Units { return amount / 5 }

// Controller sets the terms of a [Budget]. The state machine keeps it private, and gives its
// handlers only the budget. The zero value is ready to use.
type Controller struct{ budget Budget }

// Budget returns the budget, which is the same for all commands.
func (c *Controller) Budget() *Budget { return &c.budget }

// Start discards the work of the previous command, and applies the terms of the next one.
func (c *Controller) Start(t Terms) {
	c.budget = Budget{
		meter:  Meter{limit: t.Amount, ceiling: t.Ceiling, onLarge: t.OnLarge},
		amount: t.Amount,
		slice:  SliceOf(t.Amount),
	}
}

// Budget owns the meter of a command, and grants the allowances that change its limit. It is not
// safe for concurrent use.
type Budget struct {
	meter  Meter
	amount Units
	slice  Units
}

// Meter returns the meter that counts the command's work.
func (b *Budget) Meter() *Meter { return &b.meter }

// Amount returns [Terms.Amount].
func (b *Budget) Amount() Units { return b.amount }

// Slice returns the limit of the allowance [LaterItem].
func (b *Budget) Slice() Units { return b.slice }

// IsSliceUsed reports whether an operation on many items should stop.
func (b *Budget) IsSliceUsed() bool { return b.meter.used >= b.slice }

// Throttle adds a limit for the rest of the command, which no allowance lifts, and lowers the
// slice.
func (b *Budget) Throttle(limit, slice Units) {
	b.meter.throttle = limit
	b.slice = min(b.slice, slice)
}

// ReachedThrottle reports whether a charge has failed only because of [Budget.Throttle]. The
// command may then have skipped work, and must be reverted.
func (b *Budget) ReachedThrottle() bool { return b.meter.reachedThrottle }

// ReachedCeiling is like [Budget.ReachedThrottle] for [Terms.Ceiling].
func (b *Budget) ReachedCeiling() bool { return b.meter.reachedCeiling }

// An Allowance is a reason to run part of a command under another limit. Its arithmetic is part of
// the replication protocol. Every limit applies to the total work of the command.
type Allowance byte

const (
	// LaterItem is for an item that a later command can process instead. The limit is the slice.
	LaterItem Allowance = iota
	// Precheck is for examining later items before any item is written. The limit is a quarter of
	// the slice, which leaves the rest for writing them.
	Precheck
	// Optional is for work that a background task can finish. It may use half of the remaining
	// amount, and reaching that limit does not count as [Meter.Exceeded].
	Optional

	// LargeEntity is for the first item of an import or a reindex. The limit is slightly more than
	// twice the amount, because release 0.1.0 accepted entities of that cost.
	LargeEntity
	// Rewrite is for an update that must succeed for any entity that a user can store. The limit is
	// three times the amount. It cannot cover every update, because later settings can multiply the
	// cost, and it is small because a rejected update can be repeated.
	Rewrite
	// Account is like Rewrite for an update of an account, whose holder must not be able to make the
	// command fail. It leaves the later operations of the command their own work. It is granted only
	// while the command has used less than a slice.
	Account
	// Restrictions is like Account for finding the references that restrict a cascade, which other
	// users can make expensive. It needs protocol 14.
	Restrictions

	// Deletion ensures that one stored entity can always be deleted, which costs about as much as
	// writing it did. Only the ceiling applies. It is granted like Account.
	Deletion
	// FirstDependent is like Deletion for the first entity of a cascade's step, and includes finding
	// the entity's own dependents. It is always granted.
	FirstDependent
	// Completion is for the remaining work of an item that has already been written in part, and
	// therefore must not be left for a later command. Only the ceiling applies.
	Completion
)

// isSeparate reports whether the allowance leaves the rest of the command its own work.
func (a Allowance) isSeparate() bool { return a == Account || a == Restrictions }

// With calls run under the limit of an allowance, and then restores the previous limit.
func (b *Budget) With(a Allowance, run func() error) error {
	m := &b.meter
	before := *m
	if !b.grants(a) {
		return run()
	}
	m.limit = b.limitOf(a)
	err := run()
	m.limit = before.limit
	if a == Optional {
		m.exceeded = before.exceeded
	}
	if a.isSeparate() && m.used >= SliceOf(b.amount) {
		m.limit += m.used - before.used
	}
	return err
}

// grants reports whether the command can use an allowance now.
func (b *Budget) grants(a Allowance) bool {
	if !a.isSeparate() && a != Deletion {
		return true
	}
	hasAllowance := b.meter.limit != b.amount
	return !hasAllowance && b.meter.used < SliceOf(b.amount)
}

func (b *Budget) limitOf(a Allowance) Units {
	switch a {
	case LaterItem:
		return b.slice
	case Precheck:
		return b.slice / 4
	case Optional:
		return b.meter.used + (b.amount-b.meter.used)/2
	case LargeEntity:
		return 2*b.amount + SliceOf(b.amount)
	case Rewrite, Account, Restrictions:
		return 3 * b.amount
	case Deletion, FirstDependent, Completion:
		return 0
	}
	panic("work: unknown allowance")
}

// AtMost calls run, and lets it do at most the given work. It never raises the limit, and has no
// effect while only the ceiling applies.
func (b *Budget) AtMost(cost Units, run func() error) error {
	limit := b.meter.limit
	if limit != 0 {
		b.meter.limit = min(limit, b.meter.used+cost)
	}
	err := run()
	b.meter.limit = limit
	return err
}

// CanAfford reports whether [Meter.Charge] would accept a cost. It has the same effects, except
// that it counts nothing.
func (b *Budget) CanAfford(cost Units) bool {
	ok := b.meter.Charge(cost)
	if ok {
		b.meter.used -= cost
	}
	return ok
}

// RefundTo lowers the counted work to the given total, because the rest was paid in advance or was
// discarded. The refunded work still counts toward the ceiling.
func (b *Budget) RefundTo(total Units) {
	m := &b.meter
	if m.ceiling != 0 {
		m.ceiling = max(1, m.ceiling-(m.used-total))
	}
	m.used = total
}
