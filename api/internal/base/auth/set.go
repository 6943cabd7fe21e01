package auth

import (
	"cmp"
	"math/bits"
	"slices"
	"sort"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/internal/casefold"
)

// Set is a collection of permissions indexed by operation and by the first two path segments, so
// that a check examines only the patterns that could match. It is immutable and safe for concurrent
// use.
type Set struct {
	everything Op         // operations granted on every path
	byOp       [4]opIndex // pattern index for each operation, by bit position
}

// opIndex holds the patterns of one operation. It has no maps, which would exceed [UnitBytes].
type opIndex struct {
	sorted []*pattern // patterns whose first segment is a literal, ordered by their keys
	rest   []*pattern // all other patterns
}

// anySecond is the key of a second segment that is not a literal.
const anySecond = "*"

// NewSet returns a set that contains the given permissions.
func NewSet(permissions []*Permission) *Set {
	s := new(Set)
	for _, p := range permissions {
		for i := range p.patterns {
			if pat := &p.patterns[i]; len(pat.segments) == 1 && pat.segments[0].deep {
				s.everything |= p.ops
			} else {
				for op := p.ops; op != 0; op &= op - 1 {
					s.byOp[bits.TrailingZeros8(byte(op))].add(pat)
				}
			}
		}
	}
	for i := range s.byOp {
		slices.SortFunc(s.byOp[i].sorted, func(a, b *pattern) int { return a.compareKeys(b.segments[0].canonical, b.secondKey()) })
	}
	return s
}

// Everything reports whether the set grants every operation on every path.
func (s *Set) Everything() bool { return s.everything == allOps }

func (o *opIndex) add(pat *pattern) {
	segments := pat.segments
	if len(segments) == 0 || segments[0].literal == "" {
		o.rest = append(o.rest, pat)
		return
	}
	o.sorted = append(o.sorted, pat)
}

// secondKey returns the index key of the second segment, or "" if there is only one segment.
func (pat *pattern) secondKey() string {
	if len(pat.segments) == 1 {
		return ""
	}
	return cmp.Or(pat.segments[1].literal, anySecond)
}

func (pat *pattern) compareKeys(first, second string) int {
	if c := strings.Compare(pat.segments[0].canonical, first); c != 0 {
		return c
	}
	return strings.Compare(pat.secondKey(), second)
}

// find returns the patterns whose first two segments have the given keys.
func (o *opIndex) find(first, second string) []*pattern {
	tail := o.sorted[sort.Search(len(o.sorted), func(i int) bool { return o.sorted[i].compareKeys(first, second) >= 0 }):]
	return tail[:sort.Search(len(tail), func(i int) bool { return tail[i].compareKeys(first, second) > 0 })]
}

// MayReadIn reports whether a permission might allow reading some entity of a collection. It
// assumes that a pattern that does not start with a literal does.
func (a *Access) MayReadIn(collection string) bool { return a.mayReach(Get, collection) }

// MayUse is like [Access.MayReadIn] for any operation.
func (a *Access) MayUse(collection string) bool {
	return slices.ContainsFunc([]Op{Get, Put, Post, Delete}, func(op Op) bool { return a.mayReach(op, collection) })
}

func (a *Access) mayReach(op Op, collection string) bool {
	first := inflect.Collection(collection)
	return a.everything || slices.ContainsFunc(a.grants, func(s *Set) bool {
		o := &s.byOp[bits.TrailingZeros8(byte(op))]
		_, found := sort.Find(len(o.sorted), func(i int) int { return strings.Compare(first, o.sorted[i].segments[0].canonical) })
		return found || s.everything&op != 0 || len(o.rest) > 0
	})
}

// pathLookup holds a path and the keys used to look it up in a [Set].
type pathLookup struct {
	path          []string
	first, second string
}

func newPathLookup(path []string) pathLookup {
	s := pathLookup{path: path}
	if len(path) > 0 {
		s.first = inflect.Collection(path[0])
	}
	if len(path) > 1 {
		s.second = casefold.String(path[1])
	}
	return s
}

// grants reports whether any permission in the set allows op on a path. op must be a single
// operation.
func (s *Set) grants(op Op, p *pathLookup, caller Caller) bool {
	if s.everything&op != 0 {
		return true
	}
	o := &s.byOp[bits.TrailingZeros8(byte(op))]
	return anyMatches(o.find(p.first, p.second), op, p, caller) || anyMatches(o.find(p.first, anySecond), op, p, caller) ||
		anyMatches(o.rest, op, p, caller)
}

func anyMatches(patterns []*pattern, op Op, p *pathLookup, caller Caller) bool {
	for _, pat := range patterns {
		if ok := pat.matches(op, p.path, caller); ok || !caller.budget.charge(0) {
			return ok
		}
	}
	return false
}
