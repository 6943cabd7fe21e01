package auth

import (
	"math/bits"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
)

// PathElement is one position in a path that may have several equivalent spellings. For example, an
// entity can be identified by its UUID or by any of its names.
type PathElement struct {
	// Spellings lists the equivalent spellings of the element. There must be at least one spelling,
	// and each must have at least one segment.
	Spellings [][]string
	// User reports whether the element identifies an application user, and Self reports whether
	// that user is the caller. If the element identifies a user other than the caller, ${user}
	// never matches it, even if the two users share a name.
	User, Self bool
	// LiteralOnly reports whether the element can be matched only by a literal, and not by a
	// wildcard or a variable.
	LiteralOnly bool
}

// Literal converts path segments to elements that each have a single spelling.
func Literal(segments []string) []PathElement {
	elements := make([]PathElement, len(segments))
	for i := range segments {
		elements[i].Spellings = [][]string{segments[i : i+1]}
	}
	return elements
}

// states is the set of active positions while matching a pattern. Bit i is set if the first i
// pattern segments have been matched. A pattern has at most 63 segments.
type states uint64

// close returns s plus the positions that are reachable when ** matches zero segments.
func (s states) close(pat []segment) states {
	for i := range pat {
		if s>>i&1 != 0 && pat[i].deep {
			s |= 1 << (i + 1)
		}
	}
	return s
}

// step returns the states that follow s after consuming one path segment. If literalOnly is set,
// only a literal can match the segment.
func (s states) step(pat []segment, element *PathElement, before, text string, first, literalOnly bool, user self) (next states) {
	for left := s; left != 0; left &= left - 1 {
		switch i := bits.TrailingZeros64(uint64(left)); {
		case i == len(pat), literalOnly && pat[i].literal == "":
		case pat[i].deep:
			next |= 1 << i
		case !user.budget.charge(segmentSteps(text, false)):
			return 0
		case pat[i].matchesAt(element, text, first, user.at(&pat[i], before), user.budget):
			next |= 1 << (i + 1)
		}
	}
	return next.close(pat)
}

// matchesAt is like [segment.matches], but matches one spelling of a path element. If the element
// identifies a user, ${user} matches only if that user is the caller, regardless of the spelling.
func (s *segment) matchesAt(element *PathElement, text string, first bool, user string, b *stepBudget) bool {
	if element.User && s.user {
		return element.Self && len(s.parts) == 1
	}
	return s.matches(text, first, user, b)
}

// isCaller reports whether the element refers to the caller, either because Self is set or because
// one of its spellings is "me" or the given user name.
func (p *PathElement) isCaller(user string) bool {
	return p.Self || slices.ContainsFunc(p.Spellings, func(s []string) bool {
		return len(s) == 1 && (casefold.Equal(s[0], user) || strings.EqualFold(s[0], "me"))
	})
}

// matchElements is like matchPath, but takes a path whose elements may each have several equivalent
// spellings, such as an entity's UUID and name. It succeeds if the pattern matches any spelling of
// the path.
func matchElements(pat []segment, elements []PathElement, user self, own bool) bool {
	now := states(1).close(pat)
	for i := range elements {
		below := own && i > 0 && elements[i-1].isCaller(user.name)
		collection := ""
		if i > 0 && len(elements[i-1].Spellings[0]) == 1 {
			collection = elements[i-1].Spellings[0][0]
		}
		var next states
		for _, spelling := range elements[i].Spellings {
			at, before := now, collection
			for j, text := range spelling {
				if !user.budget.charge(len(pat)/2 + segmentSteps(text, own)) {
					return false
				}
				at = at.step(pat, &elements[i], before, text, i+j == 0, elements[i].LiteralOnly || (below && j == 0 && confersPermissions(text)), user)
				before = text
			}
			next |= at
		}
		now = next
		if now == 0 {
			return false
		}
	}
	return now>>len(pat)&1 != 0
}

// matchesElements is like [pattern.matches], but takes a path whose elements may each have several
// equivalent spellings, such as an entity's UUID and name. It succeeds if the pattern matches any
// spelling of the path.
func (pat *pattern) matchesElements(op Op, elements []PathElement, caller Caller) bool {
	if !caller.budget.charge(2 + len(pat.segments)/2) {
		return false
	}
	users := [2]self{{budget: caller.budget}}
	if pat.user {
		if !caller.budget.charge(stepsPerPattern+len(caller.Username)) || caller.ID.IsZero() {
			return false
		}
		users = caller.identities()
	}
	for i, user := range users {
		if pat.user && user.name == "" {
			continue
		}
		if !pat.user && i > 0 {
			continue
		}
		own := pat.user && op&(Put|Post) != 0
		if matchElements(pat.segments, elements, user, own) {
			return true
		}
		if pat.lastAny && op&(Put|Delete) == 0 && matchElements(pat.segments[:len(pat.segments)-1], elements, user, own) {
			return true
		}
	}
	return false
}

// grantsAt is like [Set.grants], but takes a path whose elements may each have several equivalent
// spellings, such as an entity's UUID and name. It succeeds if the set allows op on any spelling of
// the path.
func (s *Set) grantsAt(op Op, p *elementLookup, caller Caller) bool {
	if s.everything&op != 0 && !p.literalOnly {
		return true
	}
	o := &s.byOp[bits.TrailingZeros8(byte(op))]
	any := func(patterns []*pattern) bool {
		for _, pat := range patterns {
			if ok := pat.matchesElements(op, p.elements, caller); ok || !caller.budget.charge(0) {
				return ok
			}
		}
		return false
	}
	for _, second := range p.seconds {
		if any(o.find(p.first, second)) {
			return true
		}
	}
	return any(o.find(p.first, anySecond)) || any(o.rest)
}

// elementLookup holds path elements and the keys used to look them up in a [Set].
type elementLookup struct {
	elements    []PathElement
	first       string
	seconds     []string
	literalOnly bool // whether any element must be matched by a literal
}

func element(elements []PathElement) elementLookup {
	p := elementLookup{elements: elements, seconds: []string{""}}
	p.literalOnly = slices.ContainsFunc(elements, func(element PathElement) bool { return element.LiteralOnly })
	if len(elements) > 0 {
		p.first = newPathLookup(elements[0].Spellings[0]).first
	}
	if len(elements) > 1 {
		p.seconds = p.seconds[:0]
		for _, spelling := range elements[1].Spellings {
			p.seconds = append(p.seconds, casefold.String(spelling[0]))
		}
	}
	return p
}

// MayAt reports whether op is allowed on any spelling of the path formed by elements. The first
// element must be a collection spelled as a single segment.
func (a *Access) MayAt(op Op, elements []PathElement) bool {
	if a.everything {
		return true
	}
	if op == 0 {
		return false
	}
	if !a.caller.budget.charge(stepsPerInflect + 4*len(a.grants)) {
		return false
	}
	p := element(elements)
	for _, set := range a.grants {
		if set.grantsAt(op, &p, a.caller) {
			return true
		}
	}
	return false
}

// CheckAt is like [Access.MayAt], but returns [Access.DenialError] if the operation is not allowed.
func (a *Access) CheckAt(op Op, elements ...PathElement) error {
	if a.MayAt(op, elements) {
		return nil
	}
	return a.DenialError()
}

// GrantingPattern returns the path pattern of a permission that allows op on path or on any
// spelling of elements. It returns "" if there is no such permission. op must be a single
// operation.
func (a *Access) GrantingPattern(op Op, path []string, elements []PathElement) string {
	for _, set := range a.grants {
		if set.everything&op != 0 {
			return "/**"
		}
		for pat := range set.byOp[bits.TrailingZeros8(byte(op))].patterns() {
			if pat.matches(op, path, a.caller) || pat.matchesElements(op, elements, a.caller) {
				return pat.canonicalString()
			}
		}
	}
	return ""
}
