package query

import (
	"slices"

	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file finds the entities whose visibility can change although they are not written.

// TimePath is a case-folded path that a rule compares with ${now} plus an offset in milliseconds.
type TimePath struct {
	Property string
	Offset   int64
}

// timeTest returns the comparison with ${now} that a test of a substituted rule stems from, or nil.
func timeTest(n ql.Node) *ql.Caller {
	if c, ok := n.(*ql.Compare); ok {
		return c.Now
	}
	return nil
}

// timePaths returns the distinct time paths of a condition, which may be nil, outside its
// subqueries.
func timePaths(condition ql.Node) (list []TimePath) {
	ql.Walk(condition, func(n ql.Node) {
		t := timeTest(n)
		if t != nil && !slices.Contains(list, TimePath{t.Property, t.Offset}) {
			list = append(list, TimePath{t.Property, t.Offset})
		}
	})
	return list
}

// withTimeVariables returns a substituted rule with ${now} in place of its value.
func withTimeVariables(condition ql.Node) ql.Node {
	return ql.MapTests(condition, true, func(n ql.Node, _ bool) ql.Node {
		if s, ok := n.(*ql.Subquery); ok {
			copied := *s
			copied.Where = withTimeVariables(s.Where)
			return &copied
		}
		if t := timeTest(n); t != nil {
			return t
		}
		return n
	})
}

// ruleFingerprint returns a text that identifies a substituted rule at all times.
func ruleFingerprint(r *rule.Rule, substituted ql.Node) string {
	if r.UsesTime() {
		substituted = withTimeVariables(substituted)
	}
	return ql.Format(substituted)
}

// UsesTime reports whether the scope can change without a write.
func (s *Scope) UsesTime() bool {
	return slices.ContainsFunc(s.dependencies, func(d Dependency) bool { return d.Times != nil })
}

// At is like [Scope.On] for the view from which s was created, but with another value for ${now}.
// The result has its dependencies in the same order.
func (s *Scope) At(v *storage.View, now int64, m EvaluationMeter) (*Scope, error) {
	other, _, err := newScope(model.InLiveQuery, v.At(now), &Request{App: s.app, From: s.From, For: s.viewer, Query: s.query, Inner: s.innerSource})
	if err != nil {
		return nil, err
	}
	return other.On(v, m), nil
}

// A Span selects the entities that have a value between two inclusive bounds of one class.
type Span struct {
	Property  string // case-folded path
	Low, High entity.Value
}

// Spans returns the values for which a comparison of the path can differ between two times.
func (p TimePath) Spans(a, b int64) (list []Span) {
	for _, class := range []entity.Class{entity.NumberClass, entity.StringClass} {
		span := Span{p.Property, rule.TimeValue(min(a, b)+p.Offset, class), rule.TimeValue(max(a, b)+p.Offset, class)}
		if class == entity.StringClass {
			span.Low.String, _ = cond.TimeBounds(span.Low.String)
			_, span.High.String = cond.TimeBounds(span.High.String)
		}
		list = append(list, span)
	}
	return list
}

// Each calls visit for the entities of a collection that the span selects, regardless of rules. It
// may repeat entities, and include those with values on both sides of the span. It calls pace with
// the size of each entity that it reads, and stops at the first error of either function.
func (s Span) Each(v *storage.View, app entity.AppID, c entity.CollectionID, pace func(bytes int) error, visit func(*entity.Entity) error) error {
	inside := rule.Compile(ql.All(
		&ql.Compare{Property: s.Property, Op: ql.GreaterEqual, Value: s.Low},
		&ql.Compare{Property: s.Property, Op: ql.LessEqual, Value: s.High},
	))
	return s.eachCandidate(v, app, c, func(seq entity.Seq) error {
		e, matches, err := storage.ReadEntity(v, app, c, seq)
		if matches {
			matches, err = inside.Matches(&rule.Caller{}, &e, rule.Stored)
		}
		if matches && err == nil {
			err = visit(&e)
		}
		if err != nil {
			return err
		}
		return pace(len(e.JSON))
	})
}

// eachCandidate visits the span's index entries, and the entities that the index may lack.
func (s Span) eachCandidate(v *storage.View, app entity.AppID, c entity.CollectionID, visit func(entity.Seq) error) error {
	settings, _, err := storage.SharedSettings(v, app, c)
	if err != nil {
		return err
	}
	store, err := v.StorageOf(app, c)
	if err != nil {
		return err
	}
	scan := func(lower, upper []byte, seqOf func(key []byte) entity.Seq) error {
		return v.Each(lower, upper, func(key, _ []byte) error { return visit(seqOf(key)) })
	}
	scanIndex := func(id entity.PropertyID, seqOf func(key []byte) entity.Seq) error {
		prefix := keys.AppendOrdered(nil, v.Partition(), app, store, id)
		return scan(valueRange(prefix, ql.GreaterEqual, &s.Low, false).lower, valueRange(prefix, ql.LessEqual, &s.High, false).upper, seqOf)
	}
	switch {
	case !settings.Usable(s.Property):
		lower, upper := keys.EntityRange(v.Partition(), app, store)
		return scan(lower, upper, keys.Tail)
	case s.Property == "created":
		return scanIndex(keys.PropCreated, keys.TimeTail)
	case s.Property == "modified":
		return scanIndex(keys.PropModified, keys.TimeTail)
	}
	id, indexed, err := storage.PropertyID(v, app, store, s.Property)
	if indexed {
		err = scanIndex(id, keys.Tail)
	}
	if err != nil {
		return err
	}
	if !settings.HasPartialEntities {
		return nil
	}
	bucket, _ := omissionBucket(settings, s.Property)
	omitted := keys.AppendLeftOut(nil, v.Partition(), app, store, bucket)
	return scan(omitted, keys.Successor(omitted), keys.Tail)
}
