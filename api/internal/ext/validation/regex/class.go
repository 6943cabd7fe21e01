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
	spans               []span   // sorted and disjoint
	properties          []string // escapes such as \p{Letter}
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
		others, next = append(others, span{next, s.low - 1}), s.high+1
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

// steps returns the cost of testing whether a character is in the class.
func (c *class) steps() int {
	n := 1 + 3*len(c.properties) + bits.Len(uint(len(c.spans)))/3
	if c.ignoreCase {
		n += 3
	}
	return n
}

var validProperties sync.Map // set of escapes; the number of valid escapes is small

// isProperty reports whether ECMAScript defines an escape such as \p{Script=Greek}. The escape must
// end at its first closing brace.
func isProperty(escape string) bool {
	if _, ok := validProperties.Load(escape); ok {
		return true
	}
	_, err := syntax.Parse(escape, syntax.ParseOptions{RegexOptions: syntax.ECMAScript | syntax.Unicode})
	if err == nil {
		validProperties.Store(escape, nil)
	}
	return err == nil
}

// goProperty returns Go's spelling of a valid property escape, or "" if Go lacks the property.
func goProperty(escape string) string {
	name := escape[len(`\p{`) : len(escape)-1]
	kind, value, hasValue := strings.Cut(name, "=")
	tables := unicode.Categories
	switch {
	case !hasValue:
	case kind == "gc", kind == "General_Category":
		name = value
	case kind == "sc", kind == "Script":
		name, tables = value, unicode.Scripts
	}
	name = cmp.Or(unicode.CategoryAliases[name], name)
	if tables[name] == nil {
		return ""
	}
	return escape[:len(`\p{`)] + name + "}"
}
