package rule

import (
	"errors"
	"sync"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Version specifies whether a rule is evaluated against the stored version of an entity or the
// version being written.
type Version byte

// These constants are the possible values of [Version]. The version matters only if a rule tests a
// list with ${groups} or a subquery. One element of a stored list must pass, but every element of a
// written list.
const (
	Stored  Version = iota
	Written         // the version that the caller is writing
)

// These constants are the prices of comparing a string with a variable. They are part of the
// replication protocol; see package work.
const (
	priceCaller work.Units = 100 // cost of parsing a value as a UUID
	priceGroup  work.Units = 2   // cost of comparing a UUID with one of the caller's groups
	priceTime   work.Units = 500 // cost of formatting a time
)

// evaluation provides the variables and subqueries of a rule to its matcher.
type evaluation struct {
	*Caller
	rule    *Rule
	matcher cond.Matcher
}

var evaluations = sync.Pool{New: func() any { return new(evaluation) }}

// read evaluates the rule's comparisons for an entity. The caller must release the result, even
// after an error.
func (r *Rule) read(meter *work.Meter, c *Caller, e *entity.Entity, v Version) (*evaluation, error) {
	l := evaluations.Get().(*evaluation)
	l.Caller, l.rule = c, r
	m := &l.matcher
	m.Variables = l
	m.Subqueries = l
	m.Price = meter
	m.Written = v == Written
	if c.Protocol13 {
		m.Use(r.unguarded())
	} else {
		m.Use(r.condition())
	}
	return l, m.Read(e)
}

func (l *evaluation) release() {
	l.Caller, l.matcher.Price = nil, nil // The pool must not keep the request alive.
	evaluations.Put(l)
}

// Matches reports whether an entity satisfies the rule for the given caller. It evaluates all
// properties, whether or not they are indexed. It fails if the entity is corrupt or a probe fails,
// except that a subquery is unknown if its probe returns [ErrProbeLimit] or [work.ErrExceeded].
func (r *Rule) Matches(c *Caller, e *entity.Entity, v Version) (bool, error) {
	return r.MatchesMetered(nil, c, e, v)
}

// MatchesMetered is like [Rule.Matches], but charges its work to meter, which may be nil. It
// returns [work.ErrExceeded] if the meter reaches its limit.
func (r *Rule) MatchesMetered(meter *work.Meter, c *Caller, e *entity.Entity, v Version) (bool, error) {
	l, err := r.read(meter, c, e, v)
	defer l.release()
	if err != nil {
		return false, err
	}
	return l.matcher.Result(e)
}

// FailedPart is like [Rule.MatchesMetered], but returns the text of the first top-level conjunct of
// the rule that the entity does not satisfy, or "" if the entity satisfies the rule.
func (r *Rule) FailedPart(meter *work.Meter, c *Caller, e *entity.Entity, v Version) (string, error) {
	l, err := r.read(meter, c, e, v)
	defer l.release()
	if err != nil {
		return "", err
	}
	if and, ok := r.root.(*ql.And); ok {
		at, err := l.matcher.FirstFailed(e)
		if err != nil {
			return "", err
		}
		if at < 0 {
			return "", nil
		}
		return ql.Format(and.List[at]), nil
	}
	ok, err := l.matcher.Result(e)
	if err != nil {
		return "", err
	}
	if ok {
		return "", nil
	}
	return r.String(), nil
}

// Holds implements [cond.Variables].
func (l *evaluation) Holds(test ql.Node, v *entity.Value) bool {
	if meter := l.matcher.Price; meter != nil && v != nil && v.Class == entity.StringClass {
		meter.Add(priceCaller + work.Of(len(l.Groups), priceGroup))
		if variableOf(test).Variable == ql.Now {
			meter.Add(priceTime)
		}
	}
	return l.Caller.Holds(test, v)
}

// Test implements [cond.Subqueries].
func (l *evaluation) Test(n *ql.Subquery, e entity.Entity) (bool, error) {
	s := l.rule.subquery(n)
	switch {
	case !s.Resolved:
		return false, ErrUnresolved
	case l.Probe == nil:
		return false, errNoProbe
	case s.isUnknown(l.Caller):
		return false, nil
	}
	// An unknown test takes the value that cannot grant access.
	ifUnknown := s.inverted
	holds, err := cond.TestSubquery(l.matcher.Price, n, &e, l.matcher.Written, func(value entity.ID) (bool, error) {
		found, err := l.Probe(l.Caller, s, value)
		if errors.Is(err, ErrProbeLimit) {
			return ifUnknown != n.Negated, nil
		}
		return found, err
	})
	if l.matcher.Price == nil && errors.Is(err, work.ErrExceeded) { // Only the probes have a meter.
		return ifUnknown, nil
	}
	return holds, err
}
