package rule

import (
	"strings"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Widen returns a rule that matches every entity that a query condition can match. Each part that
// a rule of protocol 12 cannot express becomes true, as does every comparison
// beyond the size limits of a rule. A nil condition matches every entity. The condition must be
// resolved, so that a path through a reference is a subquery and becomes true.
func Widen(condition ql.Node) *Rule {
	w := widener{comparisons: ql.MaxComparisons, bytes: ql.MaxRule}
	return Compile(w.widen(condition))
}

// Equivalent returns the encoding of a rule that matches the same entities as a non-nil query
// condition on indexed properties. It returns "" if a rule cannot express the condition.
func Equivalent(condition ql.Node) string {
	exact, nodes := true, 0
	ql.Walk(condition, func(n ql.Node) {
		nodes++
		switch n := n.(type) {
		case *ql.And, *ql.Or, *ql.Not, *ql.In:
		case *ql.Compare:
			exact = exact && isExact(n) && n.IsProvable()
		default:
			exact = false
		}
	})
	if !exact || nodes > maxDepth {
		return ""
	}
	r := Compile(ql.MapTests(condition, true, simplify))
	if tree := r.Tree(); r.comparisons <= ql.MaxComparisons && len(tree) <= ql.MaxRule {
		return tree
	}
	return ""
}

// widener holds the number of comparisons and bytes that a widened condition may still use.
type widener struct{ comparisons, bytes int }

func (w *widener) widen(n ql.Node) ql.Node {
	switch n := n.(type) {
	case *ql.And:
		return ql.All(w.each(n.List)...)
	case *ql.Or:
		return ql.Any(w.each(n.List)...)
	case *ql.Element:
		return w.widen(n.Implied())
	case *ql.Compare:
		size := len(n.Property) + len(n.Value.String)
		if isExact(n) && w.comparisons > 0 && size <= w.bytes {
			w.comparisons--
			w.bytes -= size
			return &ql.Compare{Property: n.Property, Op: n.Op, Value: n.Value}
		}
	}
	return &ql.Truth{Value: true}
}

func (w *widener) each(list []ql.Node) []ql.Node {
	widened := make([]ql.Node, len(list))
	for i, n := range list {
		widened[i] = w.widen(n)
	}
	return widened
}

// isExact reports whether rules and queries agree on the meaning of a comparison.
func isExact(n *ql.Compare) bool {
	root, _, _ := strings.Cut(n.Property, ".")
	if root == "type" || root == "metadata" {
		return false
	}
	if root == "uuid" && n.Op != ql.Equal {
		return false
	}
	class := n.Value.Class
	return class == entity.NumberClass || class == entity.BoolClass || (class == entity.StringClass && !ql.HasWildcard(n.Value.String))
}
