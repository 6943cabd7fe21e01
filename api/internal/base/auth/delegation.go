package auth

import (
	"iter"
	"math/bits"
)

// CanGrant reports whether the caller may grant the permission p. The caller must already have all
// the access that p allows. The boolean argument is true if the caller is also the recipient, in
// which case ${user} in p refers to the caller. The check is conservative: for each path pattern in
// p, one of the caller's patterns must by itself match all the same paths.
func (a *Access) CanGrant(p *Permission, self bool) bool {
	if a.everything {
		return true
	}
	if a.cannotGrant || !a.caller.budget.charge(stepsPerInflect*Size(p.text)) {
		return false
	}
	for ops := p.ops; ops != 0; ops &= ops - 1 {
		op := ops & -ops
		for i := range p.patterns {
			if !a.covers(op, &p.patterns[i], self) {
				return false
			}
		}
	}
	return true
}

// covers reports whether any single pattern of the caller covers the given pattern for op.
func (a *Access) covers(op Op, given *pattern, self bool) bool {
	if !a.caller.budget.charge(stepsPerPattern + 20*len(a.grants)) {
		return false
	}
	user := a.caller.ID.String()
	for _, set := range a.grants {
		if set.everything&op != 0 {
			return true
		}
		for held := range set.byOp[bits.TrailingZeros8(byte(op))].patterns() {
			if !a.caller.budget.charge(8 + len(held.segments)/2) {
				return false
			}
			c := cover{budget: a.caller.budget, op: op, user: user, self: self, own: held.user && op&(Put|Post) != 0}
			if (held.user && a.caller.ID.IsZero()) || !c.coversPath(held, given.segments) {
				continue
			}
			// A pattern such as /cats/* also matches /cats. If such a pattern is being granted, the
			// caller's own pattern must therefore also match the shorter path.
			if !given.lastAny || op&(Put|Delete) != 0 || c.coversPath(held, given.segments[:len(given.segments)-1]) {
				return true
			}
		}
	}
	return false
}

// patterns returns an iterator over all patterns in the index.
func (o *opIndex) patterns() iter.Seq[*pattern] {
	return func(yield func(*pattern) bool) {
		for _, list := range [...][]*pattern{o.rest, o.sorted} {
			for _, p := range list {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// cover holds the parameters for checking whether one of the caller's patterns matches every path
// that a pattern being granted matches.
type cover struct {
	budget *stepBudget

	op   Op
	user string // UUID of the caller
	self bool   // whether the caller is also the recipient
	own  bool   // whether wildcards must not match a segment such as "roles", through which a user gains permissions
}

// coversPath reports whether the caller's pattern matches every path that the pattern being granted
// matches.
func (c *cover) coversPath(held *pattern, given []segment) bool {
	if c.segments(held.segments, given) {
		return true
	}
	return held.lastAny && c.op&(Put|Delete) == 0 && c.segments(held.segments[:len(held.segments)-1], given)
}

// segments reports whether the caller's pattern matches every path that the pattern being granted
// matches. Both patterns are given as lists of segments. It tracks all possible positions in the
// caller's pattern simultaneously, so ** needs no backtracking.
func (c *cover) segments(held, given []segment) bool {
	now := states(1).close(held)
	for j := range given {
		var next states
		for left := now; left != 0; left &= left - 1 {
			switch i := bits.TrailingZeros64(uint64(left)); {
			case !c.budget.charge(len(held)/2 + len(given[j].parts) + segmentSteps(given[j].literal, c.own)):
				return false
			case i == len(held):
			case held[i].deep:
				if c.wildcardCovers(&given[j]) {
					next |= 1 << i
				}
			case c.segment(&held[i], &given[j], j == 0):
				next |= 1 << (i + 1)
			}
		}
		now = next.close(held)
		if now == 0 {
			return false
		}
	}
	return now>>len(held)&1 != 0
}

// wildcardCovers reports whether a * or ** in the caller's pattern covers the given segment.
func (c *cover) wildcardCovers(given *segment) bool {
	return !c.own || (given.literal != "" && !confersPermissions(given.literal))
}

func (c *cover) segment(held, given *segment, first bool) bool {
	switch {
	case given.deep:
		return false
	case held.data:
		return first && (given.data || (given.literal != "" && c.budget.isData(given.literal)))
	case held.literal != "" && first:
		return held.canonical == given.canonical
	case held.literal != "":
		return held.literal == given.literal
	case len(held.parts) == 1 && held.parts[0].kind == partRun:
		return c.wildcardCovers(given)
	case len(held.parts) == 1 && held.parts[0].kind == partUser:
		return (given.literal == c.user && !first) || (c.self && len(given.parts) == 1 && given.parts[0].kind == partUser)
	}
	return held.equal(given)
}

// equal reports whether two pattern segments are identical and do not contain ${user}.
func (s *segment) equal(t *segment) bool {
	if len(s.parts) != len(t.parts) {
		return false
	}
	for i := range s.parts {
		if s.parts[i] != t.parts[i] || s.parts[i].kind == partUser {
			return false
		}
	}
	return true
}
