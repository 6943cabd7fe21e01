package work

// This file contains the work that nothing limits. Only commands of protocol 13 do any.

// NoCeiling is the [Terms.Ceiling] of protocol 13. It leaves the allowances [Deletion],
// [FirstDependent] and [Completion] unlimited.
const NoCeiling Units = 0

// Uncounted calls run without any limit, and returns its work instead of counting it. It panics if
// the command has a ceiling.
func (b *Budget) Uncounted(run func() error) (Units, error) {
	m := &b.meter
	if m.ceiling != NoCeiling {
		panic("work: uncounted work in a command that has a ceiling")
	}
	before := *m
	m.limit = 0
	m.throttle = 0
	err := run()
	cost := m.used - before.used
	before.onLarge = m.onLarge
	*m = before
	return cost, err
}
