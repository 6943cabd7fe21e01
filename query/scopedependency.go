package query

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// A Dependency describes the inner entities that can affect a result through one subquery, or
// the scope's own entities if its read rule uses ${now} or denies orphans.
type Dependency struct {
	From Collection // has ID 0 if the collection does not exist, and no Type for a rule's subquery
	// Where and Rule are true for each of these entities. They come from the inner condition and read
	// rule, contain no subqueries or variables, and are nil if they exclude nothing.
	Where, Rule ql.Node
	Basis       Basis
	Times       []TimePath // paths of these entities that are compared with ${now}
	// Referrers is set if the subquery only tests that the target of a reference exists. A target then
	// matters only if one of these entities refers to it.
	Referrers *Referrers

	subquery *ql.Subquery
	fixed    *ql.Compare // equality with which the outer condition fixes the value; may be nil
}

// Referrers describes the entities of a collection that hold a reference in a top-level property.
type Referrers struct {
	Collection entity.CollectionID
	Property   string
	Where      ql.Node // like [Dependency.Where]
}

// IsOwn reports whether the dependency describes the scope's own entities, not a subquery.
func (d *Dependency) IsOwn() bool { return d.subquery == nil }

// IsTimeOnly reports whether only the clock can affect the result through the dependency.
func (d *Dependency) IsTimeOnly() bool { return d.IsOwn() && d.Times != nil }

// Dependencies returns the request's query with resolved subqueries, and the result of
// [Scope.Dependencies] for its collection. It validates the query as [Engine.Run] does.
func Dependencies(v *storage.View, req *Request) (*ql.Query, []Dependency, error) {
	s, q, err := newScope(model.InQuery, v, req)
	if err != nil {
		return nil, nil, err
	}
	return q, s.dependencies, nil
}

// Dependencies returns an element for each subquery of the query and of the read rule, including
// nested subqueries and those of inner read rules. The caller must not modify the result.
func (s *Scope) Dependencies() []Dependency { return s.dependencies }

// withoutSubqueries returns a condition that is true whenever n, which may be nil, is true, at
// any time.
func withoutSubqueries(n ql.Node) ql.Node {
	return withoutTrue(ql.MapTests(n, true, func(n ql.Node, positive bool) ql.Node {
		if _, ok := n.(*ql.Subquery); ok || timeTest(n) != nil {
			return &ql.Truth{Value: positive}
		}
		return n
	}))
}

// setCandidates sets s.candidates from a rule and a condition. It omits patterns, because they must
// not be matched against an entity that a probe can still hide.
func (s *Scope) setCandidates(readRule, condition ql.Node) {
	s.candidates = ql.MapTests(ql.WithoutElements(conjunction(readRule, condition)), true, func(n ql.Node, positive bool) ql.Node {
		if ql.HasSubquery(n) || hasPattern(n) || timeTest(n) != nil {
			return &ql.Truth{Value: positive}
		}
		return n
	})
}

// findDependencies completes a scope whose query or rule has subqueries.
func (s *Scope) findDependencies(v *storage.View, req *Request, resolved *ql.Query) error {
	outer := s.newSearch(v)
	if resolved != nil {
		outer.parts[s.From.ID].joins = resolved.Joins
	}
	outer.req.Query, outer.req.Inner = req.Query, req.Inner
	if s.readRule != nil && outer.fail(outer.checkReady(s.readRule)) {
		return outer.err
	}
	s.addDependencies(outer)
	if paths := timePaths(s.rule); paths != nil {
		s.dependencies = append(s.dependencies, Dependency{From: s.From, Where: withoutSubqueries(s.condition), Rule: withoutSubqueries(s.rule), Times: paths})
	}
	s.caller, s.caller.Probe = outer.caller.Caller, nil
	s.setCandidates(s.rule, s.condition)
	return outer.err
}

func (s *Scope) addDependencies(outer *search) {
	p := outer.collectionState(outer.req.From.ID)
	s.groups = s.groups || p.usesGroups
	s.properties = s.properties || p.usesProperties
	eachSubquery(&ql.And{List: []ql.Node{p.rule, p.withJoins()}}, func(n *ql.Subquery) {
		inner, err := outer.inner(n)
		if outer.fail(err) {
			return
		}
		part := inner.collectionState(inner.req.From.ID)
		d := Dependency{From: part.from, Where: withoutSubqueries(n.Where), Rule: withoutSubqueries(part.rule), Basis: BasisOf(part.settings), subquery: n}
		if model.IsSingleID(p.settings, n.Property) {
			d.fixed, _ = ql.Fixed(p.condition, n.Property).(*ql.Compare)
		}
		if d.fixed != nil {
			value, _ := entity.ParseID(d.fixed.Value.String)
			d.Where = conjunction(d.Where, equalsID(n.Column, value))
		}
		d.Times = timePaths(conjunction(n.Where, part.rule))
		testsOnlyExistence := n.Stored && n.Every && withoutTrue(n.Where) == nil
		if testsOnlyExistence && n.Property != "uuid" && ql.Fixed(p.condition, n.Property) == nil {
			d.Referrers = &Referrers{p.from.ID, n.Property, withoutSubqueries(conjunction(p.rule, p.condition))}
		}
		s.dependencies = append(s.dependencies, d)
		s.fingerprint = binary.BigEndian.AppendUint32(append(s.fingerprint, 3), uint32(d.From.ID))
		if part.readRule != nil {
			s.fingerprint = append(s.fingerprint, ruleFingerprint(part.readRule, part.rule)...)
		}
		s.addDependencies(inner)
		outer.fail(inner.takeError())
	})
}

// innerSource implements [InnerSource] for the collections that were authorized when the scope was
// created.
func (s *Scope) innerSource(name string) (Collection, bool, error) {
	if i := slices.IndexFunc(s.dependencies, func(d Dependency) bool { return d.From.Name == name && !d.IsOwn() && !d.subquery.Stored }); i >= 0 {
		return s.dependencies[i].From, true, nil
	}
	return Collection{Name: name}, false, nil
}

// newSearch returns a search that can evaluate the scope for given entities. It uses the group
// memberships with which the scope was created.
func (s *Scope) newSearch(v *storage.View) *search {
	x := &search{execution: new(execution), tune: new(defaultTuning()), view: v.Prepaid(nil), order: &order{maxStringLen: keys.MaxValue}}
	x.req = &Request{App: s.app, From: s.From, For: s.viewer, Inner: s.innerSource}
	x.meter = searchMeter{ctx: context.Background(), limit: math.MaxInt}
	x.caller = caller{Caller: s.caller, viewer: s.viewer, groupsLoaded: s.groups}
	x.parts = map[entity.CollectionID]*collectionState{s.From.ID: {
		from: s.From, settings: &entity.Settings{Plan: s.plan, Model: entity.Model{References: s.references}}, condition: s.condition, readRule: s.readRule, rule: s.rule, hasSubqueries: true,
		hidesOrphans: s.hidesOrphans,
	}}
	x.enableProbes(new(probeCache))
	return x
}

// NewScope is like the function [NewScope], but also accepts subqueries in the query, and reads
// their values so that a [ScopeMatcher] can exclude more entities. The scope is valid until a
// [Scope.Contribution] changes. If there are subqueries, NewScope waits for the scheduler.
func (e *Engine) NewScope(ctx context.Context, v *storage.View, req *Request) (*Scope, error) {
	s, _, err := newScope(model.InLiveQuery, v, req)
	if err != nil {
		return nil, err
	}
	if s.dependencies == nil {
		return s, nil
	}
	err = e.withMeter(ctx, req, func(m searchMeter) (int, error) {
		x := s.newSearch(v)
		x.cfg = &e.cfg
		x.tune = &e.tune
		x.meter = m
		defer x.meter.release()
		x.meter.restrict(time.Now().Add(e.cfg.MaxTime), true)
		p := x.parts[s.From.ID]
		x.substitute(p)
		s.setCandidates(p.rule, p.condition)
		needed := x.meter.needed()
		searchErr := x.clientError()
		closeErr := x.close()
		return needed, cmp.Or(searchErr, closeErr)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// On returns a copy of the scope that evaluates subqueries on a view, or s itself if it has no
// subqueries. The copy is valid while the view is open, and is not safe for concurrent use. The
// meter may be nil.
func (s *Scope) On(v *storage.View, m EvaluationMeter) *Scope {
	if s.dependencies == nil {
		return s
	}
	bound := *s
	bound.unbound = cmp.Or(s.unbound, s)
	bound.search = bound.unbound.newSearch(v)
	bound.search.meter.caller, bound.caller.Probe = m, bound.search.caller.Probe
	return &bound
}

// ReachedLimit reports whether a rule's subquery has reached its limit since [Scope.On] returned s,
// which may be nil. The rule then hides entities that the viewer may have received earlier, without
// any change of a [Scope.Contribution].
func (s *Scope) ReachedLimit() bool {
	return s != nil && s.search != nil && s.search.caller.reachedLimit
}

// finishProbes closes the iterators of a result of [Scope.On], and yields if necessary.
func (s *Scope) finishProbes() error {
	if s.search == nil {
		return nil
	}
	closeErr := s.search.close()
	meterErr := s.search.meter.add(1)
	return cmp.Or(closeErr, meterErr)
}

// Confirm reports whether the scope contains an entity for which [ScopeMatcher.Match] has returned
// it. The scope must be a result of [Scope.On].
func (s *Scope) Confirm(e *entity.Entity) (bool, error) {
	if s.dependencies == nil {
		return true, nil
	}
	if s.search == nil {
		return false, errCannotProbe
	}
	ok, err := s.search.accepts(e)
	finishErr := s.finishProbes()
	if err := cmp.Or(err, finishErr); err != nil {
		return false, err
	}
	return ok, nil
}

// Contribution encodes the values that a version of an inner entity adds to the set of dependency
// i. It returns "" if e is nil, is hidden or does not match, or if the query fixes another value. A
// change cannot affect the scope if all versions have the same contribution. The scope must be a
// result of [Scope.On].
//
// An entity becomes an orphan without a journal entry, so a subscriber may or may not have received
// it. Orphans therefore still contribute, and their deletion restarts the query.
func (s *Scope) Contribution(i int, e *entity.Entity) (string, error) {
	if s.search == nil {
		return "", errCannotProbe
	}
	if e == nil {
		return "", nil
	}
	s.search.admitsOrphans = true
	defer func() { s.search.admitsOrphans = false }()
	d := &s.dependencies[i]
	if d.IsOwn() {
		return s.orphanContribution(e)
	}
	var values []byte
	for _, id := range rule.Influence(d.subquery, e) {
		if d.fixed == nil || d.fixed.Value.String == id.String() {
			values = append(values, id[:]...)
		}
	}
	if values == nil {
		return "", nil
	}
	var ok bool
	inner, err := s.search.inner(d.subquery)
	if err == nil {
		ok, err = inner.accepts(e)
	}
	finishErr := s.finishProbes()
	if err := cmp.Or(err, finishErr); err != nil {
		return "", err
	}
	if !ok {
		return "", nil
	}
	return string(values), nil
}

// orphanContribution returns the UUID of one of the scope's own entities if an ancestor is missing.
// It does not consult the cascade queue, because the cascade may have finished.
func (s *Scope) orphanContribution(e *entity.Entity) (string, error) {
	ok, err := s.Confirm(e)
	if err != nil {
		return "", err
	}
	if !ok {
		return "", nil
	}
	src := s.search.prober.source
	orphan, err := src.HasAncestor(s.search.parts[s.From.ID].settings, e, func(_ entity.CollectionID, id entity.ID) (bool, error) {
		_, exists, err := storage.LocateID(src.Reader, s.app, id)
		return !exists, err
	})
	if errors.Is(err, rule.ErrTooManyAncestors) { // The entity may be an orphan.
		return e.ID.String(), nil
	}
	if err != nil {
		return "", err
	}
	if !orphan {
		return "", nil
	}
	return e.ID.String(), nil
}
