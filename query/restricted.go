package query

import (
	"cmp"
	"errors"
	"iter"
	"math"
	"slices"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file executes restricted searches of collections. Its plans are designed for collections in
// which a read rule hides entities from the viewer.
//
// The ordinary planner measures set sizes and switches plans at fixed thresholds. An attacker could
// pad a set up to a threshold, so that the index key of a single hidden entity triggers a much
// slower plan, and the response time would reveal that entity. The plans in this file therefore
// never depend on set sizes. The base plan visits the entities that appear in the index lookups of
// both the rule and the query. Competing plans, called rivals (see rival.go), read other indexes.
// All plans run in alternating time slices, and the first to finish supplies the page. This design
// has three properties:
//
//   - Every plan produces the same page, and the cost of a query is a small multiple of the cost of
//     its best plan.
//   - A hidden entity adds only the time needed to skip it. It does not affect the order in which a
//     plan evaluates readable entities. This matters because an attacker can make readable entities
//     arbitrarily expensive to evaluate.
//   - No plan retains memory for hidden entities.
//
// Index ranges that contain only readable entities need no such care; see readablerange.go.

// errPlanCanceled stops a plan because a competing plan has finished.
var errPlanCanceled = errors.New("query plan canceled because another plan finished first")

// maxBranches limits the number of alternatives into which a read rule is expanded. It is larger
// than the maximum number of groups that a caller can belong to.
const maxBranches = 256

// maxSharedRuns is the maximum number of index key ranges in a query that are combined with each
// other before they are intersected with the read rule. Combining them first reads only as far as
// the page requires, but each key of a hidden entity then costs one seek in every range. If a query
// has more ranges, each range is therefore intersected with the rule separately.
const maxSharedRuns = 8

// runRestricted executes a query on a collection whose read rule can hide entities from the viewer,
// or a query with subqueries, joins or "near".
func (s *search) runRestricted(part *collectionState) {
	if s.req.Limit == 0 {
		s.explain(func() *Plan { return &Plan{Kind: "candidates"} })
		return
	}
	s.substitute(part)
	if part.hidesAll() {
		return
	}
	from := uint64(0)
	if s.order.isDefault() {
		var ok bool
		if from, ok = s.firstRank(); !ok {
			return
		}
	}
	p := s.newPlanner(part)
	if p == nil {
		return
	}
	branches := p.branches(part.rule)
	if p.walkReadable(branches) {
		return
	}
	var base func()
	var rivals []*rival
	best, plan := s.newTopK(), "rule"
	if w := p.sortedWalk(part, branches); w != nil {
		r := p.newRival("candidates")
		r.run = func() bool { r.offerAll(r.candidates()); return true }
		r.delay = s.tune.headStart
		base = func() { p.emitWalk(w) }
		plan = "walk"
		rivals = append(p.rivals(p.factors, from), r)
	} else {
		ranges, rest := p.rangeCandidates(branches)
		candidates := rankset.Intersect(p.compositeRuns(branches), p.candidates(), ranges)
		base = func() { p.scanCandidates(&candidates, from, best) }
		rivals = append(p.orderedRivals(branches), p.rivals(rest, from)...)
		if part.rule == nil {
			plan = "candidates"
		}
	}
	rivals = append(rivals, p.valueRivals(part)...)
	if s.err != nil {
		return
	}
	if winner := s.race(rivals, base); winner != nil {
		s.discardRows()
		best, plan = winner.best, winner.name
	}
	s.explain(func() *Plan { return &Plan{Kind: plan, Examined: s.meter.examined} })
	s.emitItems(best.sorted())
}

// candidates returns a finite superset of the readable entities that match the query.
func (p *planner) candidates() rankset.Superset {
	s := p.search
	part := s.collectionState(p.catalog.collection)
	b := filterBuilder{catalog: p.catalog}
	var readable rankset.Superset
	if n := p.selectedAlternative(part.rule); n != nil {
		readable = b.build(n, false)
	} else {
		readable = *s.readable(part)
	}
	set := b.build(part.condition, false)
	nulls := p.nullCandidates()
	if set.Runs > maxSharedRuns {
		// Ignore null tests, because a hidden entity's missing value would cost a seek in each run.
		b = filterBuilder{catalog: p.catalog, among: readable.Filter}
		set = b.build(part.condition, false)
		nulls = rankset.Superset{}
	}
	set = rankset.Intersect(readable, set, nulls, p.vectorEntries())
	if !set.Finite {
		all, _ := keys.EntityRange(s.view.Partition(), s.req.App, p.catalog.storage)
		set = rankset.Intersect(set, b.run(all))
	}
	return set
}

// selectedAlternative returns an equality that satisfies the rule and that the query also requires,
// such as one of the viewer's teams. It returns nil if there is none. The rest of the rule then has
// no effect on the query.
func (p *planner) selectedAlternative(rule ql.Node) ql.Node {
	switch n := rule.(type) {
	case *ql.Or:
		for _, part := range n.List {
			if selected := p.selectedAlternative(part); selected != nil {
				return selected
			}
		}
	case *ql.Compare:
		requires := func(f *term) bool {
			return f.isEquality() && f.leaf.property.name == n.Property && *f.leaf.equal == n.Value
		}
		isProvableEquality := n.Op == ql.Equal && !n.IsPattern() && n.IsProvable()
		if isProvableEquality && slices.ContainsFunc(p.factors, requires) {
			return n
		}
	}
	return nil
}

// scanCandidates implements the base plan, which evaluates every candidate entity, starting at the
// given rank. If the query uses the default order, it adds matches to the page until the page is
// full. Otherwise it adds all matches to best, which keeps those that sort first.
func (p *planner) scanCandidates(candidates *rankset.Superset, from uint64, best *topK) {
	s := p.search
	var unproven rankset.Superset
	if (s.offset > 0 || len(p.factors) > 0) && s.order.isDefault() {
		unproven = p.unprovenCandidates()
	}
	canUseEntry := func(uint64) bool { return false }
	if p.vectors != nil {
		canUseEntry = p.provenReadable()
	}
	for at, ok := candidates.Seek(from); ok && s.err == nil; at, ok = candidates.Seek(at + 1) {
		if s.isSeparate(s.order.seq(at)) || (canUseEntry(at) && p.isTooFar(best, at)) {
			continue
		}
		if s.skipped < s.offset && !unproven.Contains(at) {
			s.skipped++
			continue
		}
		end := p.item(at).end
		e, readable := s.fetchReadable(end)
		if !readable {
			continue
		}
		if !unproven.Contains(at) { // The indexes prove the condition.
			if !s.emit(end.Collection, &e, 0, NoDistance) {
				return
			}
			continue
		}
		if !s.order.isDefault() {
			s.consider(best, p.matcher, &e, end, 0)
		} else if matches, _ := s.evaluate(p.matcher, &e); matches && !s.emit(end.Collection, &e, 0, p.matcher.distance) {
			return
		}
		p.mismatches += bit(!p.matcher.matched)
	}
}

// branch is one of the alternatives (OR operands) of a read rule. Only the alternative's equality
// comparisons are kept.
type branch struct {
	equalities []ql.Node
	terms      []*term // index lookup for each equality comparison
	sufficient bool    // whether every entity that the lookups find is readable
}

// branches splits a read rule into alternatives, such that every readable match satisfies at least
// one of them. Branches are needed only for composite indexes, so the result is empty if the
// collection has none. Each value of a small subquery is also an alternative.
func (p *planner) branches(rule ql.Node) (list []branch) {
	if len(p.catalog.composites()) == 0 {
		return nil
	}
	terms := map[ql.Node]*term{}
	exact := true
	rule = cmp.Or(p.selectedAlternative(rule), rule)
	if values := p.search.collectionState(p.catalog.collection).values; values != nil {
		rule = &ql.And{List: append([]ql.Node{rule}, values...)}
	}
	all := alternatives(rule, &exact)
	for _, equalities := range all {
		b := branch{equalities: equalities, sufficient: exact}
		for _, n := range equalities {
			if terms[n] == nil {
				terms[n] = p.catalog.term(n)
			}
			b.terms = append(b.terms, terms[n])
			b.sufficient = b.sufficient && terms[n].isEquality()
		}
		list = append(list, b)
	}
	return list
}

// alternatives approximates n as an OR of ANDs of equality comparisons. The result is true whenever
// n is true. Other comparisons are dropped, as are the parts of n that would make the result exceed
// maxBranches; *exact is then set to false.
func alternatives(n ql.Node, exact *bool) [][]ql.Node {
	always := [][]ql.Node{nil}
	switch n := n.(type) {
	case nil:
		return always
	case *ql.Caller: // It becomes an equality when the rule is applied to a caller.
		return [][]ql.Node{{n}}
	case *ql.Compare:
		if n.Op == ql.Equal {
			return [][]ql.Node{{n}}
		}
	case *ql.Element:
		*exact = false
		return alternatives(n.Implied(), exact)
	case *ql.Or:
		var all [][]ql.Node
		for _, part := range n.List {
			all = append(all, alternatives(part, exact)...)
		}
		if len(all) <= maxBranches {
			return all
		}
	case *ql.And:
		all := always
		for _, part := range n.List {
			more := alternatives(part, exact)
			if len(all)*len(more) > maxBranches {
				*exact = false
				continue
			}
			var product [][]ql.Node
			for _, a := range all {
				for _, b := range more {
					product = append(product, slices.Concat(a, b))
				}
			}
			all = product
		}
		return all
	}
	*exact = false
	return always
}

// forBranch returns a planner that is limited to the entities matching one branch of the read rule.
func (p *planner) forBranch(b *branch) *planner {
	p.search.fail(p.search.meter.add(len(p.factors) / 8)) // Count the time spent planning this branch as work done by the search.
	return &planner{search: p.search, catalog: p.catalog, matcher: p.matcher, factors: slices.Concat(b.terms, p.factors)}
}

// compositeRuns uses composite indexes to compute a superset of the query result. It needs a
// suitable index for each "or" branch of the read rule. An index is suitable if every property in
// it is constrained to a single value by either the branch or the query. If any branch has no
// suitable index, the result includes every entity.
func (p *planner) compositeRuns(branches []branch) rankset.Superset {
	if len(branches) == 0 {
		return rankset.Superset{}
	}
	b := filterBuilder{catalog: p.catalog}
	var sets []rankset.Superset
	for i := range branches {
		branchPlanner := p.forBranch(&branches[i])
		var runs []rankset.Superset
		// Iterate backward, because withComposites puts the composite index lookups at the end.
		for _, f := range slices.Backward(branchPlanner.withComposites()) {
			if slices.Contains(branchPlanner.factors, f) {
				break
			}
			runs = append(runs, b.indexed(f))
		}
		if len(runs) == 0 || p.search.err != nil {
			return rankset.Superset{}
		}
		sets = append(sets, rankset.Intersect(runs...))
	}
	return rankset.Unite(append(sets, p.partiallyIndexed())...)
}

// partiallyIndexed returns the entities that a range scan, an index walk or a composite index could
// miss because some of their index entries were omitted.
func (p *planner) partiallyIndexed() rankset.Superset {
	if !p.catalog.settings.HasPartialEntities {
		return rankset.Empty()
	}
	names := p.search.queriedProperties()
	composite := len(p.catalog.composites()) > 0
	if part := p.search.collectionState(p.catalog.collection); (composite || part.hasSubqueries) && part.readRule != nil {
		names = append(names, part.readRule.Properties()...)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "type" || !p.catalog.settings.Plan.Covers(name) })
	b := filterBuilder{catalog: p.catalog}
	return b.omitted(names, composite)
}

// race runs the base plan on the calling goroutine, and gives each competing plan one time slice
// whenever the base plan yields. It returns the first competing plan to finish, or nil if the base
// plan finishes first.
func (s *search) race(rivals []*rival, base func()) (winner *rival) {
	if len(rivals) == 0 {
		base()
		return nil
	}
	defer func() {
		s.meter.switchPlan = nil
		if errors.Is(s.err, errPlanCanceled) {
			s.err = nil
		}
		for _, r := range rivals {
			s.fail(r.close())
			s.meter.examined += r.search.meter.examined
			if s.err == nil { // The base plan has its own limit.
				s.meter.limit += r.search.meter.examined
			}
		}
	}()
	step := func(r *rival) error {
		finished, err := r.step()
		if finished {
			winner = r
			return errPlanCanceled
		}
		return err
	}
	s.meter.switchPlan = func() error {
		examined := 0
		for _, r := range rivals {
			examined += r.search.meter.examined
		}
		if examined > s.meter.limit { // The competing plans share one limit.
			return nil
		}
		for _, r := range rivals {
			if err := step(r); err != nil {
				return err
			}
		}
		return nil
	}
	if rivals[0].first && s.fail(step(rivals[0])) {
		return winner
	}
	s.meter.slice = s.tune.baseSlice
	s.meter.startSlice()
	base()
	return winner
}

// rival is a query plan that competes with the base plan. It has its own search, which runs as a
// coroutine so that it can be suspended in the middle of an entity.
type rival struct {
	planner
	name  string
	first bool // whether this plan gets a time slice before the base plan starts
	delay int  // number of time slices that the plan still skips
	// run executes the plan and stores the results in the best field. It returns false if the plan
	// cannot execute the query.
	run  func() bool
	best *topK

	omitted   rankset.Superset // entities that lack some index entries; caches the result of partiallyIndexed
	evaluated *seqSet          // readable entities that the plan has evaluated; nil if they are not tracked
	matches   *seqSet          // if it is not nil, receives all matches instead of best

	resume   func() (struct{}, bool) // resumes the coroutine; nil until the first time slice
	stop     func()
	done     bool
	complete bool // whether run returned true
}

// fork returns a search for another plan on the same collection. It has no key limit.
func (s *search) fork(c entity.CollectionID) *search {
	own := *s.collectionState(c)
	own.matcher = nil
	own.readable = nil
	own.cached = 0
	forked := &search{cfg: s.cfg, tune: s.tune, view: s.view, req: s.req, order: s.order, after: s.after}
	forked.execution = &execution{caller: s.caller}
	if s.prober != nil {
		forked.enableProbes(s.prober.cache)
	}
	forked.parts = map[entity.CollectionID]*collectionState{c: &own}
	forked.meter = searchMeter{ctx: s.meter.ctx, budget: s.meter.budget, yieldTime: s.meter.yieldTime}
	forked.meter.restrict(s.meter.deadline, true)
	forked.meter.limit = math.MaxInt
	return forked
}

// newRival returns a competing plan for the query of p. The caller must set the plan's run
// function. [search.race] applies the key limit.
func (p *planner) newRival(name string) *rival {
	s := p.search.fork(p.catalog.collection)
	s.separate = p.search.separate
	s.meter.race = p.search.meter.race
	// Share the base plan's cache of property metadata, because the compiled condition holds
	// pointers into that cache.
	c := &catalog{search: s, collection: p.catalog.collection, storage: p.catalog.storage, settings: p.catalog.settings, known: p.catalog.known}
	return &rival{planner: planner{search: s, catalog: c, factors: p.factors}, name: name}
}

// step runs one time slice of the plan and reports whether r.best now contains the page. A
// competing plan that runs out of memory is dropped without an error, because the base plan can
// still finish.
func (r *rival) step() (finished bool, err error) {
	r.delay--
	if r.done || r.delay >= 0 {
		return false, nil
	}
	if r.resume == nil {
		r.resume, r.stop = iter.Pull(r.execute)
	}
	if _, suspended := r.resume(); suspended {
		return false, nil
	}
	r.done, err = true, r.search.err
	if errors.Is(err, errNoMemory) || errors.Is(err, errTooCostly) {
		return false, r.close()
	}
	return r.complete && err == nil, err
}

// execute is the body of the competing plan's coroutine.
func (r *rival) execute(yield func(struct{}) bool) {
	s, stopped := r.search, false
	s.meter.switchPlan = func() error {
		stopped = stopped || !yield(struct{}{})
		if stopped {
			return errPlanCanceled
		}
		return nil
	}
	s.meter.slice = s.tune.rivalSlice
	s.meter.startSlice()
	r.matcher = s.matcher(r.catalog.collection)
	if r.matcher == nil {
		return
	}
	r.best, r.omitted = s.newTopK(), r.partiallyIndexed()
	r.best.members = map[entity.Seq]bool{}
	r.complete = r.run()
	if r.complete && r.catalog.settings.HasPartialEntities {
		r.offerAll(rankset.Intersect(r.omitted, r.candidates()))
	}
}

// close stops the plan and releases its iterators and memory. It may be called more than once.
func (r *rival) close() error {
	if r.stop != nil {
		r.stop()
	}
	r.search.meter.release()
	return r.search.close()
}
