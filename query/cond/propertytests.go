package cond

import (
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// propertyTests contains the comparisons that a condition applies to the values at one
// property path.
//
// Equality comparisons are looked up by value, so their cost does not depend on their number. All
// other comparisons are evaluated one by one.
type propertyTests struct {
	byString map[string][]int32        // maps a string to the condition tree nodes that test for equality with it
	numbers  map[entity.Number][]int32 // maps a number to the condition tree nodes that test for equality with it
	bools    [2][]int32
	ranges   []rangeLeaf
	globs    []globLeaf

	words     map[string][]int32
	runs      []runLeaf
	wordGlobs []wordGlob

	circles []circleLeaf

	exact     []exactLeaf
	variables []int32 // condition tree nodes that compare the property with a variable
	observed  []int   // see [Builder.Observe]
	present   []int32 // condition tree nodes that are true if there is a value at or below the path
	searches  []searchedProperty
}

// rangeLeaf is a comparison with a constant that is not looked up by value: an inequality, or a
// rule's equality. Each request compiles its rules, so they should need no lookup table.
type rangeLeaf struct {
	*ql.Compare
	leaf int32
}

// exactLeaf is a comparison that respects case.
type exactLeaf rangeLeaf

// globLeaf is a comparison with a wildcard pattern.
type globLeaf struct {
	pattern ql.Pattern
	leaf    int32
}

// runLeaf matches strings that contain a given sequence of letters. It is used for writing systems
// that do not separate words with spaces.
type runLeaf struct {
	run  index.Part
	leaf int32
}

// wordGlob matches individual words against a wildcard pattern.
type wordGlob struct {
	globLeaf
	withSuffix        ql.Pattern // the pattern with "*" appended
	hasSingleWildcard bool       // whether the pattern contains "?"
}

// matchesRun reports whether the pattern matches a substring of run.Text that starts at a grapheme
// boundary. If the pattern contains no "?", it is tested only at the first occurrence of its
// literal prefix. That is sufficient because the "*" after the prefix can extend a match at any
// later occurrence back to the first. The work is charged to the given matcher.
func (g *wordGlob) matchesRun(run *index.Part, m *Matcher) bool {
	head, rest := g.pattern.Prefix(), run.Text
	for _, grapheme := range run.Graphemes {
		if !m.Pace(1 + len(head)/StepBytes) {
			return false
		}
		if strings.HasPrefix(rest, head) {
			if !m.Spend(1 + len(rest)/StepBytes) {
				return false
			}
			if matches := g.withSuffix.MatchPaced(rest, m); matches || !g.hasSingleWildcard {
				return matches
			}
		}
		rest = rest[len(grapheme):]
	}
	return false
}

// circleLeaf matches locations within mm millimeters of a point.
type circleLeaf struct {
	lat, lng, millimeters float64
	leaf                  int32
}

// vectorLeaf tests the number of dimensions of a vector. It does not compare the elements.
type vectorLeaf struct {
	*ql.Near
	leaf int32
}

// skippedLeaf tests for a value that comparisons skip.
type skippedLeaf struct {
	*ql.Exists
	leaf int32
}

// compare registers a comparison of the property with a value.
func (w *propertyTests) compare(n *ql.Compare, leaf int32, inRule bool) {
	switch {
	case n.Op != ql.Equal, inRule && n.Exact == "":
		w.ranges = append(w.ranges, rangeLeaf{n, leaf})
	case n.Exact != "":
		w.exact = append(w.exact, exactLeaf{n, leaf})
	case n.Value.Class == entity.NumberClass:
		if w.numbers == nil {
			w.numbers = make(map[entity.Number][]int32)
		}
		w.numbers[n.Value.Number] = append(w.numbers[n.Value.Number], leaf)
	case n.Value.Class == entity.BoolClass:
		w.bools[bit(n.Value.Bool)] = append(w.bools[bit(n.Value.Bool)], leaf)
	case n.IsPattern():
		w.globs = append(w.globs, globLeaf{pattern: ql.NewPattern(n.Value.String), leaf: leaf})
	default:
		if w.byString == nil {
			w.byString = make(map[string][]int32)
		}
		w.byString[n.Value.String] = append(w.byString[n.Value.String], leaf)
	}
}

// contains registers a word search on the property.
func (w *propertyTests) contains(n *ql.Contains, leaf int32) {
	if w.words == nil {
		w.words = make(map[string][]int32)
	}
	if ql.HasWildcard(n.Text) {
		w.wordGlobs = append(w.wordGlobs, wordGlob{globLeaf{pattern: ql.NewPattern(n.Text), leaf: leaf}, ql.NewPattern(n.Text + "*"), strings.Contains(n.Text, "?")})
		return
	}
	for _, part := range index.Parts(nil, n.Text) {
		if part.Script == index.Spaced {
			w.words[part.Text] = append(w.words[part.Text], leaf)
		} else {
			w.runs = append(w.runs, runLeaf{part, leaf})
		}
	}
}

// within registers a location search on the property.
func (w *propertyTests) within(n *ql.Within, leaf int32) {
	w.circles = append(w.circles, circleLeaf{lat: n.Lat, lng: n.Lng, millimeters: Millimeters(n.Meters), leaf: leaf})
}

// Millimeters converts meters to millimeters, the unit in which distances are compared.
func Millimeters(meters float64) float64 { return float64(meters * 1000) }

func bit(b bool) int {
	if b {
		return 1
	}
	return 0
}
