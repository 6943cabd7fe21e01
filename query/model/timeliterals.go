package model

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// convertLiterals returns a condition in which each RFC 3339 time that is compared with one of the
// sorted paths has its stored form. It returns n itself, which may be nil, if nothing changes, and
// never modifies it.
//
// It does not enter subqueries, which [resolver.subquery] converts with the inner paths.
func convertLiterals(n ql.Node, times []string) ql.Node {
	if len(times) == 0 {
		return n
	}
	convertAll := func(list []ql.Node) []ql.Node {
		converted := make([]ql.Node, len(list))
		for i, part := range list {
			converted[i] = convertLiterals(part, times)
		}
		return converted
	}
	switch n := n.(type) {
	case *ql.And:
		if list := convertAll(n.List); !slices.Equal(list, n.List) {
			return &ql.And{List: list, At: n.At}
		}
	case *ql.Or:
		if list := convertAll(n.List); !slices.Equal(list, n.List) {
			return &ql.Or{List: list, Written: convertLiterals(n.Written, times), At: n.At}
		}
	case *ql.Not:
		if operand := convertLiterals(n.Of, times); operand != n.Of {
			return &ql.Not{Of: operand, At: n.At}
		}
	case *ql.Element:
		if where := convertLiterals(n.Where, times); where != n.Where {
			return &ql.Element{Property: n.Property, Where: where, At: n.At}
		}
	case *ql.In:
		if HasTime(times, n.Property) {
			converted := &ql.In{Property: n.Property, At: n.At}
			for _, v := range n.Values {
				converted.Values = append(converted.Values, storedTime(v))
			}
			return converted
		}
	case *ql.Compare:
		if HasTime(times, n.Property) {
			return convertComparison(n)
		}
	}
	return n
}

// convertComparison returns a comparison with the stored form of its time, or n if that is the
// same.
func convertComparison(n *ql.Compare) *ql.Compare {
	text, ok := canonicalLiteral(n.Value)
	if !ok {
		return n
	}
	converted := *n
	converted.Value.String = strings.ToLower(text)
	if n.Exact != "" {
		converted.Exact = text
	}
	if converted == *n {
		return n
	}
	return &converted
}

// canonicalLiteral returns the stored form of a literal, or false if it is not a time that has one.
func canonicalLiteral(v entity.Value) (string, bool) {
	t, isTime := isotime.ParseRFC3339(v.String)
	if !isTime {
		return "", false
	}
	return isotime.Canonical(t)
}

// storedTime returns the case-folded stored form of a time, and any other literal unchanged.
func storedTime(v entity.Value) entity.Value {
	if text, ok := canonicalLiteral(v); ok {
		v.String = strings.ToLower(text)
	}
	return v
}

// withStoredTimes applies [convertLiterals] to a query. It returns q itself if nothing changes.
func withStoredTimes(q *ql.Query, s *entity.Settings) *ql.Query {
	condition := convertLiterals(q.Where, s.Times)
	if condition == q.Where {
		return q
	}
	converted := *q
	converted.Where = condition
	return &converted
}

// ConvertRuleTimes converts the times in a rule without subqueries, or in the condition of a write,
// for a collection with the settings s. text is the stored text of a rule, or empty. It returns r
// itself if nothing changes.
func ConvertRuleTimes(r *rule.Rule, text string, s *entity.Settings) *rule.Rule {
	r = withWrittenTimes(r, text)
	root := convertLiterals(r.Root(), s.Times)
	if root == r.Root() {
		return r
	}
	return rule.Compile(root)
}

// withWrittenTimes returns the rule for a stored text if a time of that text has been converted in
// its tree r, and otherwise r. Resolving must then start from the text, because the path may no
// longer be converted.
func withWrittenTimes(r *rule.Rule, text string) *rule.Rule {
	stored := appendTimeLiterals(nil, r.Root())
	if len(stored) == 0 || text == "" {
		return r
	}
	written, err := rule.ParseStored(text)
	if err != nil { // The tree of a rule that an earlier release has stored remains valid.
		return r
	}
	for _, literal := range appendTimeLiterals(nil, written.Root()) {
		at := slices.Index(stored, literal)
		if at < 0 {
			return written
		}
		stored = slices.Delete(stored, at, at+1) // The text may use a time for several paths.
	}
	return r
}

// appendTimeLiterals appends the times in a rule's condition and in its subqueries. Those of "=="
// keep their case.
func appendTimeLiterals(list []string, condition ql.Node) []string {
	add := func(literal string) {
		if _, isTime := isotime.ParseRFC3339(literal); isTime {
			list = append(list, literal)
		}
	}
	ql.Walk(condition, func(n ql.Node) {
		switch n := n.(type) {
		case *ql.Compare:
			add(cmp.Or(n.Exact, n.Value.String))
		case *ql.Attribute:
			add(n.Value.String)
		case *ql.Subquery:
			if !n.IsInherited() { // The rule's text lacks the conditions that it inherits.
				list = appendTimeLiterals(list, n.Where)
			}
		}
	})
	return list
}

// ConvertCallerTimes converts the times that a resolved rule compares with properties of the
// caller, as in ${user.expires} > '2027-02-01T10:00:00+02:00'. It returns r itself if nothing
// changes.
func ConvertCallerTimes(r *rule.Rule, lookup SettingsLookup) (*rule.Rule, error) {
	if !r.UsesCallerProperties() {
		return r, nil
	}
	s, err := lookup(users)
	if err != nil {
		return nil, err
	}
	if s == nil {
		return r, nil
	}
	changed := false
	var convert func(n ql.Node, positive bool) ql.Node
	convert = func(n ql.Node, _ bool) ql.Node {
		switch n := n.(type) {
		case *ql.Subquery:
			converted := *n
			converted.Where = ql.MapTests(n.Where, true, convert)
			return &converted
		case *ql.Attribute:
			if value := storedTime(n.Value); value != n.Value && HasTime(s.Times, n.Name) {
				changed = true
				return &ql.Attribute{Name: n.Name, Op: n.Op, Value: value, At: n.At}
			}
		}
		return n
	}
	root := ql.MapTests(r.Root(), true, convert)
	if !changed {
		return r, nil
	}
	return rule.Compile(root), nil
}
