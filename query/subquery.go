package query

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file evaluates subqueries for one value at a time, which is called a probe. Each subquery
// has an inner search, which applies the inner read rule and condition as any other search does.

// An InnerSource describes the collection that a subquery names, and reports whether the caller has
// the permission to list it. The ID of the result is ignored.
type InnerSource func(name string) (c Collection, mayList bool, err error)

// usersName is the collection whose public profiles a subquery can test without a permission.
const usersName = "users"

var errCannotProbe = fault.New(fault.IllegalArgument, "subquery cannot be evaluated in this context")

// These constants limit a [probeCache].
const (
	freeCachedProbes = 800 // number of results that need no memory reservation
	maxCachedProbes  = 200_000
	cachedProbeSize  = 64 // in bytes
)

// probeCache holds the results of probes for one view and one viewer. The zero value is empty.
type probeCache struct {
	results map[probeKey]bool
	// meter, which may be nil, lends the memory for further results. A lack of memory must not fail
	// the search, because the cache also holds the values of hidden entities.
	meter    *searchMeter
	borrowed int // number of results for which meter has lent memory

	costly  *costlyProbes // results of rules' probes that took long; nil until first used
	targets targetCache   // large targets of joins

	// reachedLimit is set to true when a rule's probe reaches its limit, and when a result that may
	// depend on such a probe is reused.
	reachedLimit *bool
}

type probeKey struct {
	subquery *ql.Subquery
	value    entity.ID
}

// put stores a result. If the cache is full, it evicts a single arbitrary entry, so that a hidden
// entity cannot cause many probes to be repeated.
func (c *probeCache) put(n *ql.Subquery, value entity.ID, found bool) {
	switch {
	case c.results == nil:
		c.results = map[probeKey]bool{}
	case len(c.results) < freeCachedProbes+c.borrowed:
	case len(c.results) < maxCachedProbes && c.meter != nil && c.meter.borrow(freeCachedProbes*cachedProbeSize):
		c.borrowed += freeCachedProbes
	default:
		for key := range c.results {
			delete(c.results, key)
			break
		}
	}
	c.results[probeKey{n, value}] = found
}

// prober holds the state of the subqueries of one plan. It implements [rule.Reader].
type prober struct {
	*storage.View
	meter    *searchMeter
	source   *rule.Source
	cache    *probeCache // shared with competing plans
	searches map[*ql.Subquery]*search
	iterator *storage.Iterator // iterator over keys and lookups; nil until first used
}

// enableProbes prepares the search for subqueries. The cache may be nil.
func (s *search) enableProbes(cache *probeCache) {
	if s.prober != nil {
		return
	}
	if cache == nil {
		cache = &probeCache{meter: &s.meter, costly: costlyProbesOf(s.view)}
	}
	if cache.reachedLimit == nil {
		cache.reachedLimit = &s.caller.reachedLimit
	}
	p := &prober{View: s.view, meter: &s.meter, source: rule.ViewSource(s.view, s.req.App), cache: cache, searches: map[*ql.Subquery]*search{}}
	s.caller.Probe = cache.ruleProbe(p.source)
	p.source.Reader = p
	s.prober = p
}

// charge counts examined keys. It yields only during an exceptionally long probe, because the
// search may be holding a hidden entity, for which it has reserved no memory.
func (p *prober) charge(n int) error {
	p.meter.examined += n
	if p.meter.examined < p.meter.check+16*checkEvery {
		return nil
	}
	return p.meter.Pause(0)
}

// Get implements [rule.Reader]. If dst is nil, the caller must not modify the result.
func (p *prober) Get(dst, key []byte) ([]byte, bool, error) {
	if err := p.charge(1); err != nil {
		return nil, false, err
	}
	value, found, err := p.Shared(key)
	p.meter.examined += sizeKeys(len(value))
	if dst != nil {
		value = append(dst, value...)
	}
	return value, found, err
}

// While implements [rule.Reader]. All calls share one iterator, so visit must not call While.
func (p *prober) While(lower, upper []byte, visit func(key, value []byte) (bool, error)) (err error) {
	if p.iterator != nil {
		p.iterator.SetBounds(lower, upper)
	} else if p.iterator, err = p.Scan(lower, upper); err != nil {
		return err
	}
	before := p.iterator.Skipped()
	for more := p.iterator.First(); more; more = more && err == nil && p.iterator.Next() {
		more, err = visit(p.iterator.Key(), p.iterator.Value())
	}
	skipped := min(p.iterator.Skipped()-before, maxSkipCharge)
	iteratorErr := p.iterator.Err()
	chargeErr := p.charge(1 + skipped*bit(skipped >= minSkipCharge))
	return cmp.Or(err, iteratorErr, chargeErr)
}

// closeIterator closes the iterator of [prober.While], if there is one.
func (p *prober) closeIterator() error {
	if p.iterator == nil {
		return nil
	}
	err := p.iterator.Close()
	p.iterator = nil
	return err
}

// close closes all iterators. Probes remain possible.
func (p *prober) close() error {
	err := p.closeIterator()
	for _, inner := range p.searches {
		closeErr := inner.close()
		err = cmp.Or(err, closeErr)
		inner.forgetFilters()
	}
	return err
}

// innerCollection returns the collection that a subquery of the query names, without its ID. It
// returns an Unauthorized error if the caller lacks the permission.
func (r *Request) innerCollection(name string) (Collection, error) {
	if r.Inner == nil {
		return Collection{}, fault.New(fault.IllegalArgument, "query of this request must not have a subquery or a path through a reference")
	}
	c, mayList, err := r.Inner(name)
	switch {
	case err != nil:
	case c.Name != name:
		err = fault.New(fault.IllegalArgument, "subquery must name the collection as %.100q (got %.100q)", c.Name, name)
	case !mayList && name != usersName:
		err = fault.New(fault.Unauthorized, "subquery requires the permission to list collection %.100q", name)
	}
	return c, err
}

// resolve returns the request's query with resolved subqueries. It checks the permission for an
// inner collection and its hidden properties first, because other errors describe its settings.
func (r *Request) resolve(v *storage.View, settings *entity.Settings) (*ql.Query, error) {
	q, err := model.ResolveQuery(r.Query, settings, func(name string) (*entity.Settings, error) {
		if _, err := r.innerCollection(name); err != nil {
			return nil, err
		}
		return rule.ViewSource(v, r.App).Settings(name)
	}, func(n *ql.Subquery, inner *entity.Settings) error {
		return checkVisible(innerQuery(n), r.For.queryMask(inner, n.Collection == usersName))
	})
	if err != nil {
		return nil, err
	}
	// Unlike the target of a reference, a collection that the client names may be misspelled.
	for _, n := range ql.Subqueries(conditionOf(r.Query)) {
		if n.Resolved || n.Collection == usersName || n.Collection == "groups" {
			continue
		}
		if inner, err := rule.ViewSource(v, r.App).Settings(n.Collection); err != nil {
			return nil, err
		} else if inner == nil {
			return nil, fault.New(fault.IllegalArgument, "subquery needs collection %.100q, which does not exist; check its name, or create it", n.Collection)
		}
	}
	return q, nil
}

// queryMask is like [Viewer.Mask], but can restrict users and guests to public profiles.
func (w Viewer) queryMask(settings *entity.Settings, profiles bool) *model.Mask {
	if profiles && !w.unrestricted {
		return model.ProfileMask(settings)
	}
	return w.Mask(settings)
}

func innerQuery(n *ql.Subquery) *ql.Query {
	return &ql.Query{Where: withoutTrue(n.Where), Columns: []ql.Column{{Property: n.Column}}}
}

// eachSubquery calls visit for the subqueries of a condition, but not for those nested in them.
func eachSubquery(condition ql.Node, visit func(*ql.Subquery)) {
	ql.Walk(condition, func(n ql.Node) {
		if n, ok := n.(*ql.Subquery); ok {
			visit(n)
		}
	})
}

// openSubqueries creates the inner searches of a collection's condition, so that their errors do
// not depend on the entities.
func (s *search) openSubqueries(p *collectionState) (err error) {
	if p.hasSubqueries {
		eachSubquery(p.withJoins(), func(n *ql.Subquery) {
			if err == nil {
				_, err = s.inner(n)
			}
		})
	}
	return err
}

// inner returns the search over the inner collection of a subquery, creating it on first use.
func (s *search) inner(n *ql.Subquery) (_ *search, err error) {
	if !n.Resolved {
		return nil, rule.ErrUnresolved
	}
	if s.prober == nil {
		return nil, errCannotProbe
	}
	if inner := s.prober.searches[n]; inner != nil {
		return inner, nil
	}
	q := innerQuery(n)
	req := &Request{App: s.req.App, From: Collection{Name: n.Collection}, For: Unrestricted, Query: q, Inner: s.req.Inner, HideOrphans: s.req.HideOrphans}
	if !n.Stored {
		req.For = s.req.For.inSubquery(n.Collection)
		q.Exact = s.req.Query != nil && s.req.Query.Exact
		if req.From, err = s.req.innerCollection(n.Collection); err == nil {
			err = validateProperties(q)
		}
	}
	if err == nil {
		req.From.ID, _, err = s.prober.source.Collection(n.Collection)
	}
	if err != nil {
		return nil, err
	}
	inner := &search{execution: s.execution, cfg: s.cfg, tune: s.tune, view: s.view, req: req, order: &order{maxStringLen: keys.MaxValue}, subquery: n}
	if n.Stored {
		inner.enclosingRule = s.ruleOfSubqueries()
	}
	inner.matcher(req.From.ID)
	if inner.err != nil {
		return nil, inner.err
	}
	s.prober.searches[n] = inner
	return inner, nil
}

// columnSamples is the maximum number of entities that [search.checkColumn] reads.
const columnSamples = 16

// checkColumn returns an IllegalArgument error if the column of a query's inner search has values,
// but no UUID. The subquery would then be empty, and "not in" would match everything. It samples
// the oldest entities, so that a later write cannot make the queries of all users fail.
func (s *search) checkColumn() error {
	n, from := s.subquery, s.req.From.ID
	if n.Stored || from == 0 {
		return nil
	}
	holdsIDs := n.Column == "uuid" || model.TargetOf(s.parts[from].settings, n.Column) != ""
	if holdsIDs {
		return nil
	}
	var hasValue, hasID bool
	all := s.scan(keys.EntityRange(s.view.Partition(), s.req.App, s.storageOf(from)))
	for i, ok := 0, all.last(); ok && i < columnSamples && !hasID; i, ok = i+1, all.prev() {
		e, exists := s.getUncharged(entity.End{Collection: from, Seq: keys.Tail(all.key())})
		if exists && s.admit(from, &e) {
			_ = cond.EachID(nil, &e, n.Column, func(_ entity.ID, isID bool) bool { // Without a meter, EachID cannot fail.
				hasValue, hasID = true, isID
				return !isID
			})
		}
	}
	if hasValue && !hasID {
		s.fail(fault.New(fault.IllegalArgument, "column %.100q of a subquery must hold UUIDs; relate the entities by UUID, or list the values with in (…)", n.Column))
	}
	return s.takeError()
}

// withoutTrue returns nil for the constant true, and otherwise n.
func withoutTrue(n ql.Node) ql.Node {
	if truth, ok := n.(*ql.Truth); ok && truth.Value {
		return nil
	}
	return n
}

// readsProfiles reports whether s is the inner search of a subquery on users.
func (s *search) readsProfiles() bool { return s.subquery != nil && s.req.From.Name == usersName }

// takeError returns and clears the search's error. An inner search passes its errors to the outer
// search, and must remain usable after a plan has been canceled.
func (s *search) takeError() (err error) {
	if s.err != nil {
		s.forgetFilters()
	}
	err, s.err = s.err, nil
	return err
}

// accepts reports whether an entity of the request's collection is readable and matches the query.
func (s *search) accepts(e *entity.Entity) (bool, error) {
	own := *e // admit zeroes a hidden entity.
	ok := s.admit(s.req.From.ID, &own) && s.matches(s.req.From.ID, &own)
	return ok && s.err == nil, s.takeError()
}

// ruleOfSubqueries returns the read rule that the search's stored subqueries come from, or nil.
func (s *search) ruleOfSubqueries() *rule.Rule {
	if p := s.parts[s.req.From.ID]; p != nil && p.readRule != nil {
		return p.readRule
	}
	return s.enclosingRule
}

// probe reports whether a value is in the set of a subquery. For a subquery of a read rule, it
// shares its result with [search.admit], and can return [rule.ErrProbeLimit].
func (s *search) probe(n *ql.Subquery, value entity.ID) (bool, error) {
	if r := s.ruleOfSubqueries(); r != nil {
		compiled := r.Subqueries()
		if i := slices.IndexFunc(compiled, func(c *rule.Subquery) bool { return c.Subquery == n.Origin }); i >= 0 {
			return s.caller.Probe(&s.caller.Caller, compiled[i], value)
		}
	}
	inner, err := s.inner(n)
	if err != nil {
		return false, err
	}
	found, cached := s.prober.cache.results[probeKey{n, value}]
	switch {
	case cached:
		return found, nil
	case needsSearch(n):
		found, err = inner.hasValue(value)
	default:
		found, err = s.prober.source.Find(n, entity.ID{}, value, inner.accepts)
	}
	if err == nil {
		s.prober.cache.put(n, value, found)
	}
	return found, err
}

// needsSearch reports whether the probes of a resolved subquery depend on the ordinary indexes.
func needsSearch(n *ql.Subquery) bool { return n.Key == nil && n.Column != "uuid" }

// columnProbe holds the index filters that all probes of an inner search share.
type columnProbe struct {
	catalog *catalog
	entries runCursor        // reads the entries of one value
	omitted rankset.Superset // entities whose column is not indexed
	matches rankset.Superset // entities that can be readable and match the condition
}

func (s *search) newColumnProbe(part *collectionState) *columnProbe {
	b := filterBuilder{catalog: s.newCatalog(part.settings)}
	p := &columnProbe{catalog: b.catalog, entries: runCursor{search: s}, omitted: b.omitted([]string{s.subquery.Column}, false)}
	for _, n := range slices.Concat([]ql.Node{part.rule}, conjunctsOf(part.condition)) {
		// Many seeks would cost more than loading the entity.
		if set := b.build(n, false); p.matches.Runs+set.Runs <= maxSharedRuns {
			p.matches = rankset.Intersect(p.matches, set)
		}
	}
	return p
}

// candidates returns a finite superset of the matches whose column has a value.
func (p *columnProbe) candidates(value entity.ID) rankset.Superset {
	s, set := p.catalog.search, rankset.Empty()
	switch t := p.catalog.compare(equalsID(s.subquery.Column, value)); t.kind {
	case nothing:
	case atRun:
		set.Filter = p.entries.newRun(t.leaf.run)
	default:
		all, _ := keys.EntityRange(s.view.Partition(), s.req.App, p.catalog.storage)
		set.Filter = p.entries.newRun(all)
	}
	return rankset.Intersect(rankset.Unite(set, p.omitted), p.matches)
}

// forgetFilters must be called after the iterators of an inner search have failed or been closed.
func (s *search) forgetFilters() {
	s.column = nil
	s.cursor = nil
	s.runs = 0
}

// hasValue reports whether an inner search has a match whose column has a value. It stops at the
// first match.
func (s *search) hasValue(value entity.ID) (bool, error) {
	part := s.collectionState(s.req.From.ID)
	if s.column == nil {
		s.column = s.newColumnProbe(part)
	}
	set := s.column.candidates(value)
	for at, ok := set.Seek(0); ok && s.err == nil; at, ok = set.Seek(at + 1) {
		e, exists := s.getUncharged(entity.End{Collection: part.from.ID, Seq: s.order.seq(at)})
		if !exists || !s.admit(part.from.ID, &e) || s.fail(s.meter.add(sizeKeys(len(e.JSON)))) {
			continue
		}
		found, _ := cond.HasID(nil, &e, s.subquery.Column, value) // Without a meter, HasID cannot fail.
		if found && s.matches(part.from.ID, &e) {
			return true, nil
		}
	}
	return false, s.takeError()
}
