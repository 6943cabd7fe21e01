package regex

import (
	"cmp"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/dlclark/regexp2/v2/syntax"
)

// span is an inclusive range of code points.
type span struct{ low, high rune }

// class is a set of code points.
type class struct {
	spans               []span // sorted and disjoint
	properties          []func(rune) bool
	negated, ignoreCase bool
}

var (
	digits     = []span{{'0', '9'}}
	word       = []span{{'0', '9'}, {'A', 'Z'}, {'_', '_'}, {'a', 'z'}}
	foldedWord = slices.Concat(word, []span{{0x17f, 0x17f}, {0x212a, 0x212a}}) // adds the long s and the Kelvin sign
	newlines   = []span{{'\n', '\n'}, {'\r', '\r'}, {0x2028, 0x2029}}
	spaces     = []span{
		{'\t', '\r'}, {' ', ' '}, {0xa0, 0xa0}, {0x1680, 0x1680}, {0x2000, 0x200a}, {0x2028, 0x2029},
		{0x202f, 0x202f}, {0x205f, 0x205f}, {0x3000, 0x3000}, {0xfeff, 0xfeff},
	}

	shorthands = map[rune][]span{'d': digits, 'D': complement(digits), 's': spaces, 'S': complement(spaces), 'w': word, 'W': complement(word)}
)

func complement(spans []span) (others []span) {
	next := rune(0)
	for _, s := range spans {
		others = append(others, span{next, s.low - 1})
		next = s.high + 1
	}
	return append(others, span{next, unicode.MaxRune})
}

// merge sorts spans in place, and returns a copy in which they do not overlap.
func merge(spans []span) []span {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.low, b.low) })
	merged := spans[:0]
	for _, s := range spans {
		if last := len(merged) - 1; last >= 0 && s.low <= merged[last].high+1 {
			merged[last].high = max(merged[last].high, s.high)
		} else {
			merged = append(merged, s)
		}
	}
	return slices.Clone(merged)
}

// lists is like contains, but ignores the flags of the class.
func (c *class) lists(r rune) bool {
	for spans := c.spans; len(spans) > 0; {
		switch middle := len(spans) / 2; {
		case r < spans[middle].low:
			spans = spans[:middle]
		case r > spans[middle].high:
			spans = spans[middle+1:]
		default:
			return true
		}
	}
	return slices.ContainsFunc(c.properties, func(has func(rune) bool) bool { return has(r) })
}

func (c *class) contains(r rune) bool {
	found := c.lists(r)
	if c.ignoreCase {
		for other := unicode.SimpleFold(r); !found && other != r; other = unicode.SimpleFold(other) {
			found = c.lists(other)
		}
	}
	return found != c.negated
}

// steps returns the cost of contains, in addition to the cost of an instruction.
func (c *class) steps(r rune) int {
	n := 3*len(c.properties) + bits.Len(uint(len(c.spans)))/3
	switch {
	case !c.ignoreCase:
		return n
	case r > unicode.MaxASCII:
		return 4*n + stepsPerFold
	}
	return 3*n + 1
}

var properties sync.Map // func(rune) bool by escape; the number of valid escapes is small

// property returns the predicate for an escape such as \p{Script=Greek}, or nil if ECMAScript does
// not define the property. The escape must end at its first closing brace.
func property(escape string) (has func(rune) bool) {
	if known, ok := properties.Load(escape); ok {
		return known.(func(rune) bool)
	}
	escape = strings.Clone(escape) // The cache must not retain the pattern.
	tree, err := syntax.Parse(escape, syntax.ParseOptions{RegexOptions: syntax.ECMAScript | syntax.Unicode})
	if err != nil {
		return nil
	}
	switch n := tree.Root.Children[0]; n.T {
	case syntax.NtSet:
		has = n.Set.Contains
	case syntax.NtOne, syntax.NtNotone:
		has = func(r rune) bool { return (r == n.Ch) == (n.T == syntax.NtOne) }
	case syntax.NtNothing:
		has = func(rune) bool { return false }
	default:
		return nil
	}
	properties.Store(escape, has)
	return has
}
