package regex

import (
	"regexp/syntax"
	"strings"
	"unicode/utf8"
)

// goParseSteps estimates the work of [syntax.Parse]. Two constructs cost far more than their length
// suggests: a Unicode class copies a table, and a case-insensitive range is folded one character at
// a time.
func goParseSteps(text string) int {
	steps := 100*len(text) + 20_000*(strings.Count(text, `\p`)+strings.Count(text, `\P`))
	foldsCase := false
	for rest, ok := text, true; ok && !foldsCase; {
		if _, rest, ok = strings.Cut(rest, "(?"); ok {
			foldsCase = strings.HasPrefix(strings.TrimLeft(rest, "msU"), "i")
		}
	}
	for i := 0; foldsCase && i+1 < len(text); i++ {
		switch {
		case text[i] != '-':
		case text[i+1] >= utf8.RuneSelf || strings.HasPrefix(text[i+1:], `\x{`):
			steps += 500_000
		default:
			steps += 2_000
		}
	}
	return steps
}

var lineFeed = []span{{'\n', '\n'}}

// goNodes holds the equivalent of each of Go's operators, without its operands.
var goNodes = map[syntax.Op]node{
	syntax.OpNoMatch:        {op: opClass, class: &class{}},
	syntax.OpAnyChar:        {op: opClass, class: &class{negated: true}},
	syntax.OpAnyCharNotNL:   {op: opClass, class: &class{negated: true, spans: lineFeed}},
	syntax.OpBeginText:      {op: opStart, class: &class{}},
	syntax.OpEndText:        {op: opEnd, class: &class{}},
	syntax.OpBeginLine:      {op: opStart, class: &class{spans: lineFeed}},
	syntax.OpEndLine:        {op: opEnd, class: &class{spans: lineFeed}},
	syntax.OpWordBoundary:   {op: opBoundary, class: &class{spans: word}},
	syntax.OpNoWordBoundary: {op: opBoundary, class: &class{spans: word}, negated: true},
	syntax.OpStar:           {op: opRepeat, max: unbounded},
	syntax.OpPlus:           {op: opRepeat, min: 1, max: unbounded},
	syntax.OpQuest:          {op: opRepeat, max: 1},
	syntax.OpAlternate:      {op: opAlternatives},
}

// fromGo converts a syntax tree of Go's regexp package.
func fromGo(re *syntax.Regexp) *node {
	n := goNodes[re.Op] // The default is a sequence.
	switch re.Op {
	case syntax.OpRepeat:
		n = node{op: opRepeat, min: int32(re.Min), max: int32(re.Max)}
	case syntax.OpLiteral:
		for _, r := range re.Rune {
			n.children = append(n.children, &node{op: opClass, class: &class{spans: []span{{r, r}}, ignoreCase: re.Flags&syntax.FoldCase != 0}})
		}
	case syntax.OpCharClass:
		n = node{op: opClass, class: &class{spans: make([]span, len(re.Rune)/2)}}
		for i := range n.class.spans {
			n.class.spans[i] = span{re.Rune[2*i], re.Rune[2*i+1]}
		}
	}
	for _, sub := range re.Sub {
		n.children = append(n.children, fromGo(sub))
	}
	return &n
}
