package query

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A Scope is the set of entities that a query selects for one viewer in one collection. It combines
// the query's condition with the read rule that applies to the viewer. Scopes are immutable and are
// used by live queries.
type Scope struct {
	From         Collection
	Selection    *ql.Query // has only the selected properties; nil if the query selects whole entities
	SelectionKey string    // identifies Selection
	fingerprint  []byte
	condition    ql.Node          // the query's condition; nil matches all entities
	plan         entity.IndexPlan // reduced to the properties that the query and the rule use
	basis        Basis
	groups       bool
	mask         *model.Mask // nil if the viewer can read all properties
	properties   bool        // whether a rule has a ${user.PROPERTY}
	// The following offsets in fingerprint are for [Scope.LegacyFingerprint].
	widenedAt   int // end of the condition if [settingsFor] has widened the plan, otherwise 0
	unindexedAt int // start of the list of unindexed properties

	app    entity.AppID
	viewer Viewer
	caller rule.Caller

	// The following fields are set only if the scope has dependencies.
	query        *ql.Query // as requested
	dependencies []Dependency
	references   []entity.Reference
	hidesOrphans bool    // see [rule.Rule.DeniesOrphans]
	candidates   ql.Node // condition without subqueries that is true for all entities in the scope
	search       *search // set only by [Scope.On]
	unbound      *Scope  // scope from which [Scope.On] created this one

	// The following fields are set only if the read rule can hide entities from the viewer.
	readRule *rule.Rule
	rule     ql.Node // readRule with the caller's user ID and groups substituted
}

// Basis identifies the collection settings that a [Scope] depends on. Basis values can be compared
// with ==.
type Basis struct {
	generation uint32 // generation of the index plan
	rule       string // encoded syntax tree of the read rule
	mask       string // identifies the hidden and public properties
	locked     bool   // result of [rule.IsLocked]
	stamp      string // a ${user} stamp makes a property a reference
	times      string // identifies the paths whose times a condition converts
	oldSearch  int    // number of search indexes for which [entity.Settings.IgnoresSymbols] is true
}

// BasisOf returns the [Basis] for the given collection settings.
func BasisOf(settings *entity.Settings) Basis {
	var times []byte
	for _, path := range settings.Times {
		times = append(binary.AppendUvarint(times, uint64(len(path))), path...)
	}
	oldSearch := 0
	for _, k := range settings.Plan.Constraints {
		oldSearch += bit(k.Kind == entity.SearchConstraint && settings.IgnoresSymbols(k.Properties[0]))
	}
	return Basis{
		oldSearch:  oldSearch,
		generation: settings.Plan.Generation,
		rule:       settings.Rules[entity.RuleRead].Tree,
		mask:       model.MaskOf(settings, entity.ID{}).Key(),
		locked:     rule.IsLocked(settings),
		stamp:      settings.Stamp,
		times:      string(times),
	}
}

// AppendKey appends bytes that are equal for two values only if the values are equal.
func (b Basis) AppendKey(dst []byte) []byte {
	for _, n := range []int{int(b.generation), len(b.rule), len(b.mask), bit(b.locked), len(b.stamp), len(b.times), b.oldSearch} {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	for _, text := range []string{b.rule, b.mask, b.stamp, b.times} {
		dst = append(dst, text...)
	}
	return dst
}

func (b Basis) size() int { return len(b.rule) + len(b.mask) + len(b.stamp) + len(b.times) }

// NewScope returns the scope of a query for a viewer, using the settings and group memberships in
// v. The query may be nil, and must not have subqueries; see [Engine.NewScope].
func NewScope(v *storage.View, app entity.AppID, from Collection, q *ql.Query, viewer Viewer) (*Scope, error) {
	s, _, err := newScope(model.InLiveQuery, v, &Request{App: app, From: from, Query: q, For: viewer})
	return s, err
}

// newScope returns the scope of a request, and its resolved query.
func newScope(place model.Place, v *storage.View, req *Request) (*Scope, *ql.Query, error) {
	app := req.App
	from := req.From
	q := req.Query
	viewer := req.For
	if q != nil && q.IsApproximate() {
		return nil, nil, ErrApproximate()
	}
	settings, err := storage.ReadSettings(v, app, from.ID)
	if err != nil {
		return nil, nil, err
	}
	if err := viewer.CheckQuery(q, &settings, from.Properties); err != nil {
		return nil, nil, err
	}
	q, err = req.resolve(v, &settings)
	if err != nil {
		return nil, nil, err
	}
	if q != nil && !q.Literal { // A stored webhook must keep working.
		if err := model.Check(place, q, settingsFor(q, &settings), from.Properties); err != nil {
			return nil, nil, err
		}
	}
	s := &Scope{From: from, app: app, viewer: viewer, condition: conditionOf(q), basis: BasisOf(&settings)}
	plan := &settingsFor(q, &settings).Plan
	s.plan = entity.IndexPlan{Generation: plan.Generation, None: plan.None, All: plan.All}
	if q != nil {
		s.keepFields(plan, q.Properties())
	}
	s.fingerprint = binary.BigEndian.AppendUint32(nil, uint32(from.ID))
	// This constant keeps the fingerprints of release 0.3 for collections with the default plan.
	s.fingerprint = binary.BigEndian.AppendUint32(s.fingerprint, entity.FirstPlan)
	if from.ID == 0 { // All nonexistent collections have ID 0, so distinguish them by name.
		s.fingerprint = append(append(s.fingerprint, from.Name...), 0)
	}
	if s.condition != nil {
		s.fingerprint = append(s.fingerprint, ql.Format(s.condition)...)
	}
	if q != nil && q.Columns != nil {
		s.Selection = &ql.Query{Columns: q.Columns, Labeled: q.Labeled}
		s.SelectionKey = s.Selection.String()
		s.fingerprint = append(append(s.fingerprint, 6), s.SelectionKey...)
	}
	if s.plan.All != settings.Plan.All {
		s.widenedAt = len(s.fingerprint)
	}
	s.mask = viewer.Mask(&settings)
	if s.mask != nil {
		s.fingerprint = append(append(s.fingerprint, 1), s.mask.Key()...)
	}

	if viewer.RestrictedBy(&settings) {
		if err := s.loadReadRule(v, &settings, plan); err != nil {
			return nil, nil, err
		}
	}
	hasJoins := q != nil && q.Joins != nil
	hasSubqueries := hasJoins || ql.HasSubquery(s.condition) || ql.HasSubquery(s.rule)
	if hasSubqueries || timePaths(s.rule) != nil || s.hidesOrphans {
		s.query = req.Query
		s.references = settings.Model.References
		if err := s.findDependencies(v, req, q); err != nil {
			return nil, nil, err
		}
	}
	if s.hidesOrphans && place == model.InLiveQuery {
		s.dependencies = append(s.dependencies, Dependency{From: from})
	}
	if s.rule == nil && s.dependencies == nil {
		s.caller = rule.Caller{}
	}
	s.appendUnindexed(q)
	return s, q, nil
}

// appendUnindexed completes the fingerprint with the only aspect of the index plan that can affect
// the result: the tested properties that it omits. q may be nil.
func (s *Scope) appendUnindexed(q *ql.Query) {
	s.unindexedAt = len(s.fingerprint)
	if s.plan.All && s.plan.Indexes() {
		return
	}
	names := ql.AppendProperties(nil, s.rule)
	if q != nil {
		names = append(names, q.Properties()...)
	}
	names = slices.DeleteFunc(names, s.plan.Covers)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		s.fingerprint = append(s.fingerprint, 4, byte(bit(s.plan.None)))
		s.fingerprint = append(binary.AppendUvarint(s.fingerprint, uint64(len(name))), name...)
	}
}

func (s *Scope) loadReadRule(v *storage.View, settings *entity.Settings, plan *entity.IndexPlan) error {
	caller := caller{viewer: s.viewer}
	r, err := caller.rule(v, s.app, settings)
	if err != nil {
		return err
	}
	s.groups = r.UsesGroups()
	s.properties = r.UsesCallerProperties()
	s.caller = caller.Caller
	s.rule, s.hidesOrphans = r.Condition(&caller.Caller), r.DeniesOrphans(settings)
	if s.rule == nil && s.hidesOrphans { // The scope must differ from an administrator's.
		s.rule = &ql.Exists{Property: "uuid", Stored: true}
	}
	if s.rule != nil {
		s.readRule = r
		if len(r.Subqueries()) > 0 && !ql.HasSubquery(s.rule) {
			// For this viewer, each subquery is empty or cannot affect the verdict.
			s.caller.Probe = func(*rule.Caller, *rule.Subquery, entity.ID) (bool, error) { return false, nil }
		}
		s.keepFields(plan, ql.AppendProperties(nil, s.rule))
		s.fingerprint = append(append(s.fingerprint, 0), ruleFingerprint(r, s.rule)...)
	}
	return nil
}

// keepFields makes the scope's plan agree with the collection's plan on the given properties.
func (s *Scope) keepFields(plan *entity.IndexPlan, names []string) {
	if plan.All {
		return
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		// A field includes its nested properties, unlike a property that is always indexed.
		if plan.Covers(name + ".") {
			s.plan.Fields = append(s.plan.Fields, name)
		}
	}
}

// Candidates returns a condition without subqueries that is true for every entity in the scope. A
// nil condition is true for all entities.
func (s *Scope) Candidates() ql.Node {
	if s.candidates != nil {
		return s.candidates
	}
	return conjunction(s.rule, s.condition)
}

// Circle returns the condition from whose center [Row.Distance] is measured, or nil.
func (s *Scope) Circle() *ql.Within {
	if list := (&ql.Query{Where: s.condition}).Circles(); len(list) > 0 && s.plan.Covers(list[0].Property) {
		return list[0]
	}
	return nil
}

// Restricted reports whether the read rule can hide entities from the scope's viewer.
func (s *Scope) Restricted() bool { return s.rule != nil }

// Hides reports whether the read rule hides a version of an entity from the scope's viewer. It does
// not evaluate the query. It returns an error if the entity is corrupt, or if the rule needs a
// probe and the scope is not a result of [Scope.On].
func (s *Scope) Hides(e *entity.Entity) (bool, error) {
	if s.rule == nil {
		return false, nil
	}
	readable, err := s.readRule.Matches(&s.caller, e, rule.Stored)
	finishErr := s.finishProbes()
	return !readable, cmp.Or(err, finishErr)
}

// Admit is like [Viewer.Admit], for the scope's viewer and read rule. It rejects the rows of other
// collections, and does not evaluate the query.
func (s *Scope) Admit(row *Row) (bool, error) {
	if s.fingerprint == nil || row.Collection != s.From.ID {
		return false, nil
	}
	if s.rule == nil || (row.admitted && row.viewer == s.viewer) {
		return true, nil
	}
	hidden, err := s.Hides(&row.Entity)
	row.viewer = s.viewer
	if err != nil {
		row.admitted = false
		return false, err
	}
	row.admitted = !hidden
	return row.admitted, nil
}

// Fingerprint returns a key that identifies the scope. Two scopes have the same fingerprint if and
// only if they apply the same condition, in the same way, and the same effective read rule to the
// same collection. It includes the conditions and read rules of subqueries, but not their values
// or the time. Index settings affect it only if they can affect the result.
func (s *Scope) Fingerprint() []byte { return s.fingerprint }

// LegacyPlans is the number of index plans for which a position of release 0.3 remains valid: its
// own, and those that the conversions of search indexes and of rules add.
const LegacyPlans = 3

// LegacyFingerprint returns the scope's fingerprint in release 0.3, which changed with every index
// plan, for the plan that is age generations old. A webhook can still store a position that is
// bound to it.
func (s *Scope) LegacyFingerprint(age uint32) []byte {
	const generationAt = 4 // after the collection's ID
	// Without an unindexed property, a current fingerprint equals the legacy one of the first plan.
	// Its positions must not survive a plan that stops indexing a property.
	if len(s.fingerprint) > s.unindexedAt {
		age = 0
	}
	legacy := slices.Clone(s.fingerprint[:s.unindexedAt])
	binary.BigEndian.PutUint32(legacy[generationAt:], s.basis.generation-age)
	if s.widenedAt > 0 {
		legacy = slices.Insert(legacy, s.widenedAt, 2)
	}
	return legacy
}

// Size estimates the memory, in bytes, that the scope uses, including its entries in a
// [ScopeMatcher].
func (s *Scope) Size() int {
	size := scopeSize + len(s.SelectionKey) + cap(s.fingerprint) + conditionSize(s.condition) + nameSize*len(s.plan.Fields)
	size += s.basis.size() * 5 / 4 // Allocations are rounded up.
	if s.mask != nil {
		size += len(s.basis.mask) + nameSize*strings.Count(s.basis.mask, ".")
	}
	for i := range s.dependencies {
		d := &s.dependencies[i]
		size += scopeSize + conditionSize(d.Rule) + d.Basis.size()
		if d.subquery != nil {
			size += conditionSize(d.subquery)
		}
		if d.Referrers != nil {
			size += conditionSize(d.Referrers.Where)
		}
	}
	if s.rule != nil || s.dependencies != nil {
		size += conditionSize(s.candidates) + conditionSize(s.rule) + 2*len(s.basis.rule) + nodeSize + len(entity.ID{})*len(s.caller.Groups)
		size += 80 * len(s.caller.Roles)
		for _, value := range s.caller.Values {
			size += nodeSize + len(value.String)
		}
	}
	return size
}

// Basis returns the [Basis] of the collection settings from which the scope was created.
func (s *Scope) Basis() Basis { return s.basis }

// UsesAccount reports whether the scope depends on the viewer's group memberships or properties.
func (s *Scope) UsesAccount() bool { return s.groups || s.properties }

// UsesProperties reports whether the scope depends on properties of the viewer. They may be hidden,
// so the viewer must not learn an unkeyed hash of the fingerprint.
func (s *Scope) UsesProperties() bool { return s.properties }

// Mask returns the mask to apply to the scope's entities before they are sent to the viewer. It
// returns nil if the viewer can read all properties.
func (s *Scope) Mask() *model.Mask { return s.mask }
