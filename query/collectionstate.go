package query

import (
	"cmp"
	"errors"
	"maps"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxCachedBytes is the value of meter.cached above which a search discards the state of the
// collections that have no matcher. Failing instead could reveal a connection to a hidden entity.
const maxCachedBytes = 4 << 20

// collectionStateSize is the size of a [collectionState] with its names and empty settings.
const collectionStateSize = 2 << 10

// collectionState holds the data that a search needs for one of the collections that it reads.
type collectionState struct {
	from      Collection
	settings  *entity.Settings // collection settings; nil until first read
	condition ql.Node          // the query's condition; nil matches all entities
	matcher   *matcher         // matcher for the condition; nil until first used
	// invalid is the reason why the query is invalid for this collection. It is reported at the first
	// readable entity, because an earlier error would reveal a connection to a hidden one.
	invalid error
	cached  int // the collection's part of meter.cached
	// orphans holds all orphans of the collection. It is nil until an entity has too many ancestors.
	orphans *seqSet

	// The following fields are nil unless the read rule can hide entities from the viewer.
	readRule *rule.Rule
	rule     ql.Node           // readRule with the viewer's user ID and groups substituted
	readable *rankset.Superset // superset of the readable entities, computed from indexes; nil until first used

	hidesOrphans   bool           // see [rule.Rule.DeniesOrphans]
	usesProperties bool           // whether the read rule has a ${user.PROPERTY}
	usesGroups     bool           // whether the read rule depends on the viewer's groups
	hasSubqueries  bool           // whether the condition or the read rule has subqueries
	hasNear        bool           // whether the condition has "near"
	resolved       *ql.Query      // the query after resolving its subqueries; nil if it has none
	joins          []*ql.Subquery // see [ql.Query.Joins]
	// The following fields are set by [search.substitute].
	substituted bool
	values      []ql.Node      // conjuncts that it has added to the condition, if a composite index could use them
	large       []*ql.Subquery // subqueries that have too many values
	// sufficient maps a subquery to equalities that imply it.
	sufficient map[ql.Node]ql.Node
}

// isRestricted reports whether the collection needs the plans in restricted.go.
func (p *collectionState) isRestricted() bool { return p.rule != nil || p.hasSubqueries || p.hasNear }

// hidesAll reports whether the read rule hides every entity.
func (p *collectionState) hidesAll() bool {
	truth, ok := p.rule.(*ql.Truth)
	return ok && !truth.Value
}

// collectionState returns the search's state for a collection, creating it on first use. It returns
// nil if the collection is not part of the query or the search has failed.
func (s *search) collectionState(c entity.CollectionID) *collectionState {
	if p, ok := s.parts[c]; ok {
		return p
	}
	if s.meter.cached > maxCachedBytes && s.subquery == nil {
		maps.DeleteFunc(s.parts, func(_ entity.CollectionID, p *collectionState) bool { return p != nil && p.matcher == nil })
		s.meter.cached = 0
		if s.fail(s.meter.yield()) {
			return nil
		}
	}
	var p *collectionState
	if from, ok := s.source(c); ok {
		p = &collectionState{from: from, condition: conditionOf(s.req.Query), hasNear: s.order != nil && s.order.near != nil}
		if (s.req.Edges != nil && s.cache(p, collectionStateSize) != nil) || s.fail(s.loadReadRule(p)) {
			return nil
		}
		p.invalid = s.checkQuery(p)
		isOnlyCollection := s.req.Edges == nil || s.req.Edges.Only == c
		if isOnlyCollection && (s.fail(p.invalid) || s.fail(s.openSubqueries(p))) {
			return nil
		}
	}
	if s.parts == nil {
		s.parts = make(map[entity.CollectionID]*collectionState)
	}
	s.parts[c] = p
	return p
}

// loadReadRule stores the collection's read rule in p if the rule can hide entities from the
// viewer.
func (s *search) loadReadRule(p *collectionState) error {
	inheritsDenial := s.subquery != nil && s.subquery.DeniesOrphans
	if s.req.For.unrestricted && !s.req.HideOrphans && !inheritsDenial {
		return nil
	}
	settings, err := s.settings(p)
	if err != nil {
		return err
	}
	if inheritsDenial { // The subquery's condition already has the read rule.
		return s.hideOrphans(p)
	}
	if s.req.HideOrphans && s.req.orphans == nil {
		reached, err := cascadeReaches(s.view, s.req.App, settings)
		if err != nil {
			return err
		}
		if reached {
			if err := s.hideOrphans(p); err != nil {
				return err
			}
		}
	}
	if !s.req.For.RestrictedBy(settings) {
		return nil
	}
	s.caller.viewer = s.req.For
	r, err := s.caller.rule(s.view, s.req.App, settings)
	if err != nil {
		return err
	}
	p.rule = r.Condition(&s.caller.Caller)
	p.usesGroups = r.UsesGroups()
	p.usesProperties = r.UsesCallerProperties()
	if r.DeniesOrphans(settings) {
		if err := s.hideOrphans(p); err != nil {
			return err
		}
	}
	if p.rule == nil {
		return nil
	}
	p.readRule = r
	if s.readsProfiles() && !s.req.For.User.IsZero() { // Users can always see themselves.
		p.rule = ql.Any(p.rule, equalsID("uuid", s.req.For.User))
	}
	if len(r.Subqueries()) > 0 {
		s.enableProbes(nil)
		p.hasSubqueries = true
		if s.fail(s.checkReady(r)) {
			return s.err
		}
	}
	return s.cache(p, conditionSize(p.rule))
}

// hideOrphans makes [search.admit] reject the orphans of p if a cascade is pending.
func (s *search) hideOrphans(p *collectionState) (err error) {
	p.hidesOrphans, err = IsCascading(s.view, s.req.App)
	if p.hidesOrphans { // No index proves this test, so every plan passes its entities to admit.
		p.rule = conjunction(p.rule, &ql.Exists{Property: "uuid", Stored: true})
		s.enableProbes(nil)
	}
	return err
}

// cache accounts for data that was loaded into p. An error also fails the search.
func (s *search) cache(p *collectionState, bytes int) error {
	p.cached, s.meter.cached = p.cached+bytes, s.meter.cached+bytes
	err := s.meter.reserve()
	s.fail(err)
	return err
}

// checkReady calls [rule.Source.CheckReady] for each subquery of a rule. A probe would return the
// error only for some entities, which may be hidden.
func (s *search) checkReady(r *rule.Rule) (err error) {
	if s.prober.iterator == nil { // A search that only builds a scope is never closed.
		defer func() {
			closeErr := s.prober.closeIterator()
			err = cmp.Or(err, closeErr)
		}()
	}
	for _, n := range r.Subqueries() {
		if err := s.prober.source.CheckReady(n); err != nil {
			return err
		}
	}
	return nil
}

// checkQuery resolves the query for the collection p, and calls [checkVisible] and [model.Check].
func (s *search) checkQuery(p *collectionState) error {
	q := s.req.Query
	if q == nil || !hasClauses(q) {
		return nil
	}
	settings, err := s.settings(p)
	if err != nil {
		return err
	}
	if err := checkVisible(q, s.req.For.queryMask(settings, s.readsProfiles())); err != nil {
		return err
	}
	if s.subquery == nil {
		q, err = s.req.resolve(s.view, settings)
		if err != nil {
			return err
		}
	}
	if ql.HasSubquery(q.Where) || q.Joins != nil {
		if s.req.Explain && !s.req.For.unrestricted {
			return fault.New(fault.Unauthorized, "only administrators may explain queries that have subqueries")
		}
		s.enableProbes(nil)
		p.hasSubqueries = true
		p.joins = q.Joins
	}
	if q != s.req.Query || ql.HasSubquery(q.Where) {
		p.resolved = q
		p.condition = q.Where
		if err := s.cache(p, conditionSize(q.Where)); err != nil {
			return err
		}
	}
	place := model.InQuery
	if s.req.Edges != nil && s.req.Edges.Only == 0 {
		place = model.InMixedQuery
		fixed, _ := ql.Fixed(q.Where, "type").(*ql.Compare)
		if fixed != nil && !casefold.Equal(fixed.Value.String, p.from.Type) {
			return nil // No entity of the collection can match.
		}
	}
	return model.Check(place, q, settings, p.from.Properties)
}

// hasClauses reports whether q has a condition, a sort order, columns or an aggregate.
func hasClauses(q *ql.Query) bool {
	return q.Where != nil || q.Order != nil || q.Columns != nil || q.Aggregate != nil
}

// query returns the request's query, resolved for the request's collection. It may be nil.
func (s *search) query() *ql.Query {
	if p := s.parts[s.req.From.ID]; p != nil && p.resolved != nil {
		return p.resolved
	}
	return s.req.Query
}

// isUnderRule reports whether a read rule can apply to the search.
func (s *search) isUnderRule() bool {
	p := s.parts[s.req.From.ID]
	return s.meter.restricted && (s.req.Edges != nil || (p != nil && p.rule != nil))
}

// isRestricted reports whether the search has subqueries, joins or "near", or can encounter hidden
// entities. A query over connections can reach any collection, including collections that the
// viewer has no permission to read.
func (s *search) isRestricted() bool {
	if s.req.Edges != nil {
		if only := s.req.Edges.Only; only != 0 {
			s.collectionState(only) // Reject a query on a hidden property even if there are no connections.
		}
		return !s.req.For.unrestricted || s.req.HideOrphans
	}
	if s.req.From.ID == 0 && !ql.HasSubquery(conditionOf(s.req.Query)) {
		return false
	}
	p := s.collectionState(s.req.From.ID)
	return p != nil && p.isRestricted()
}

// canHide reports whether a restricted search or one of its subqueries can encounter hidden
// entities.
func (s *search) canHide() bool {
	if s.req.Edges != nil || s.parts[s.req.From.ID].rule != nil {
		return true
	}
	if s.prober == nil {
		return false
	}
	for _, inner := range s.prober.searches {
		if inner.parts[inner.req.From.ID].rule != nil {
			return true
		}
	}
	return false
}

// admit reports whether the viewer may read an entity that was just loaded, and records the cost of
// loading it. If the entity is hidden, admit zeroes *e. It also returns false if the search has
// failed.
//
// A search that can encounter hidden entities must call admit before any other use of an entity.
// This ensures that a hidden entity is never compared with the query and never needs a memory
// reservation.
func (s *search) admit(c entity.CollectionID, e *entity.Entity) bool {
	p := s.collectionState(c)
	if p == nil {
		return false
	}
	readable, size := true, len(e.JSON)
	isSelf := s.readsProfiles() && e.ID == s.req.For.User && !e.ID.IsZero()
	if p.readRule != nil && !isSelf {
		var err error
		if readable, err = p.readRule.Matches(&s.caller.Caller, e, rule.Stored); s.fail(err) {
			return false
		}
	}
	hidesOrphans := p.hidesOrphans && !s.admitsOrphans
	if readable && hidesOrphans && !isSelf {
		orphan, err := s.isOrphan(p, e)
		readable = !s.fail(err) && !orphan
	}
	if readable {
		return !s.fail(p.invalid) && !s.fail(s.meter.read(size))
	}
	// No memory was reserved for this entity, because the viewer may not read it. Drop all
	// references to the entity so that it can be garbage collected while other queries run.
	*e = entity.Entity{}
	if size > freeMemory && s.entities != nil {
		s.fail(s.entities.close())
		s.entities = nil
	}
	s.waste.total += sizeKeys(size)
	s.fail(s.meter.add(sizeKeys(size)))
	return false
}

// isOrphan reports whether the search must hide an entity because a pending cascade will delete it.
func (s *search) isOrphan(p *collectionState, e *entity.Entity) (bool, error) {
	if !s.req.HideOrphans {
		// A rule denies an entity with too many ancestors, which must not depend on a cache.
		return mayBeOrphan(s.prober.source, p.settings, e)
	}
	if p.orphans == nil {
		found, err := s.prober.source.HasQueuedAncestor(p.settings, e)
		if !errors.Is(err, rule.ErrTooManyAncestors) {
			return found, err
		}
		p.orphans, err = newOrphanLister(s, s.view, s.req.App, p.from.ID).listAll()
		if err != nil {
			return false, err
		}
	}
	return p.orphans.has(e.Seq), nil
}

// settings returns the result of [settingsFor] for p's collection, reading it on first use.
func (s *search) settings(p *collectionState) (*entity.Settings, error) {
	if p.settings == nil {
		settings, size, err := storage.SharedSettings(s.view, s.req.App, p.from.ID)
		if err != nil {
			return nil, err
		}
		if err := s.cache(p, size+listOverhead(settings)); err != nil {
			return nil, err
		}
		p.settings = settingsFor(s.req.Query, settings)
	}
	return p.settings, nil
}

// listOverhead returns the size of the string headers in the lists of s that can be long.
func listOverhead(s *entity.Settings) int {
	n := len(s.Model.ReadOnly) + len(s.Model.Immutable) + len(s.Model.Hidden) + len(s.Model.Public) + len(s.Model.Writable) + len(s.Model.Choices) + len(s.Unvalidated) + len(s.Times)
	for _, p := range append([]entity.IndexPlan{s.Plan}, s.Older...) {
		n += len(p.Fields) + len(p.Declared) + len(p.Stamped) + len(p.Required) + 2*len(p.Words.Paths)
	}
	return 16 * n
}

// matcher returns the matcher for a collection, or nil if the collection is unknown or the search
// has failed.
func (s *search) matcher(c entity.CollectionID) *matcher {
	p := s.collectionState(c)
	if p == nil {
		return nil
	}
	if p.matcher == nil {
		settings, err := s.settings(p)
		size := p.cached + conditionSize(p.condition) + s.order.matcherSize()
		s.meter.cached -= p.cached
		p.cached = 0
		if s.fail(err) || s.fail(s.meter.retain(size)) || s.fail(s.openSubqueries(p)) {
			return nil
		}
		p.matcher = &matcher{settings: settings, search: s, joins: p.joins}
		p.matcher.Meter = &s.meter
		p.matcher.init(p.condition, s.order, &settings.Plan, p.from.Type)
	}
	return p.matcher
}

// source returns the collection with the given ID, or false if that collection is not part of the
// query.
func (s *search) source(c entity.CollectionID) (Collection, bool) {
	if s.req.Edges != nil {
		return s.req.Edges.Collection(c)
	}
	return s.req.From, c == s.req.From.ID
}

// matches reports whether an entity in collection c satisfies the query's condition. It returns
// false if the search has failed.
func (s *search) matches(c entity.CollectionID, e *entity.Entity) bool {
	p := s.collectionState(c)
	if p == nil || p.condition == nil {
		return p != nil
	}
	l := s.matcher(c)
	if l == nil {
		return false
	}
	matches, ok := s.evaluate(l, e)
	return matches && ok
}

// authorizeExplain returns an Unauthorized error if a viewer that may be subject to a read rule
// requests the query plan, because the plan's statistics could reveal hidden entities.
func (s *search) authorizeExplain() error {
	if !s.req.Explain || s.req.For.unrestricted {
		return nil
	}
	if s.req.Edges != nil {
		return fault.New(fault.Unauthorized, "only administrators may explain queries over connections")
	}
	mask, err := s.req.For.MaskIn(s.view, s.req.App, s.req.From.ID)
	if err != nil {
		return err
	}
	if mask != nil {
		return fault.New(fault.Unauthorized, "only administrators may explain queries over a collection that has hidden properties")
	}
	restricted, err := s.req.For.RestrictedIn(s.view, s.req.App, s.req.From.ID)
	if err != nil {
		return err
	}
	if restricted {
		return fault.New(fault.Unauthorized, "only administrators may explain queries over a collection that has a read rule")
	}
	return nil
}
