package query

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Advice describes how to make a query cheaper. Its lists contain only elements that the
// collection settings of the same names lack.
type Advice struct {
	Message  string     `json:"message"`
	Indexes  [][]string `json:"indexes,omitempty" doc:"composite indexes to add to the setting indexes"`
	Search   []string   `json:"search,omitempty" doc:"properties to add to the setting search"`
	Vectors  []string   `json:"vectors,omitempty" doc:"properties to add to the setting vectors"`
	Words    []string   `json:"words,omitempty" doc:"properties to add to the setting words"`
	Fields   []string   `json:"fields,omitempty" doc:"properties to add to the setting fields"`
	Building bool       `json:"building,omitempty" doc:"whether an index for the query is still being built"`

	lacksIndex bool // whether an index is missing or incomplete
}

// indexNeeds describes the indexes that can serve a query. It contains no values and does not
// depend on the collection settings. Nodes exchange it as JSON.
type indexNeeds struct {
	Properties  []string     `json:"properties,omitempty"` // all tested properties
	Search      []string     `json:"search,omitempty"`
	Vector      string       `json:"vector,omitempty"`  // property of "near"
	Words       []string     `json:"words,omitempty"`   // properties of "contains"
	Fixed       []string     `json:"fixed,omitempty"`   // properties that have one value or are null
	Scanned     []neededKey  `json:"scanned,omitempty"` // keys that must follow Fixed in an index
	Sorted      bool         `json:"sorted,omitempty"`  // whether the directions in Scanned matter
	Aggregate   bool         `json:"aggregate,omitempty"`
	IndexedOnly bool         `json:"indexedOnly,omitempty"`
	Hint        string       `json:"hint,omitempty"`  // message to use if no index is missing
	Inner       []innerNeeds `json:"inner,omitempty"` // as of the run; see [stillNeeded]
}

// innerNeeds lists unindexed properties of the collection that a subquery searches.
type innerNeeds struct {
	Collection string   `json:"collection"`
	Fields     []string `json:"fields"`
}

type neededKey struct {
	Property string `json:"property"`
	Desc     bool   `json:"desc,omitempty"`
}

// maxAdvisedFields limits the length of a message about a query with many properties.
const maxAdvisedFields = 16

const defaultHint = "add a condition that an index can narrow down, such as an equality, a range, a word search or a location search"

// tooCostly returns the error for a query that exceeds its limit on examined keys or memory. The
// message suggests how to make the query cheaper. The message includes counts only if the viewer
// may read all entities, because counts could reveal hidden entities.
func (s *search) tooCostly() error {
	if s.meter.canHide && s.meter.retained <= MaxMemory/2 {
		return fault.New(fault.QueryTooCostly, "query would examine too many keys: %s", defaultHint)
	}
	if s.meter.canHide {
		return fault.New(fault.QueryTooCostly, "query exceeds its memory limit; simplify the condition or specify an entity type")
	}
	if !s.req.For.unrestricted {
		return fault.New(fault.QueryTooCostly, "query would examine too many keys: %s", s.advice(false).Message)
	}
	return fault.New(fault.QueryTooCostly, "query would examine more than %d keys: %s", s.meter.limit+s.req.Spent, s.advice(false).Message)
}

// advice returns the advice for the search. If underRule is set, the advice is for callers who are
// subject to the read rule. It then reveals parts of the rule, so only administrators may see it.
func (s *search) advice(underRule bool) Advice {
	settings, err := storage.ReadSettings(s.view, s.req.App, s.req.From.ID)
	if err != nil {
		return Advice{Message: defaultHint}
	}
	return s.indexNeeds().advise(&settings, underRule)
}

// explainAdvice adds advice to the plan that an administrator has requested.
func (s *search) explainAdvice(plan *Plan) error {
	if plan == nil || !s.req.For.unrestricted {
		return nil
	}
	settings, err := storage.ReadSettings(s.view, s.req.App, s.req.From.ID)
	if err != nil {
		return err
	}
	needs := s.indexNeeds()
	if a := needs.advise(&settings, false); a.lacksIndex || s.examinedMany(s.matchCount()) {
		plan.Advice = &a
	}
	if a := needs.advise(&settings, true); a.lacksIndex && (Viewer{}).RestrictedBy(&settings) {
		plan.UserAdvice = &a
	}
	return nil
}

// indexNeeds analyzes the query. The search's order must be set.
func (s *search) indexNeeds() *indexNeeds {
	n, q := &indexNeeds{Hint: s.hint(), Inner: s.innerNeeds()}, s.query()
	if q == nil || s.req.Edges != nil || s.req.List != nil {
		return n
	}
	sortKeys := s.order.keys
	if q.Joins != nil { // No index serves the order or the groups.
		q = &ql.Query{Where: q.Where}
		sortKeys = nil
	}
	n.Properties = slices.Compact(slices.Sorted(slices.Values(q.Properties())))
	n.IndexedOnly = q.IndexedOnly
	n.Aggregate = q.Aggregate != nil
	ql.Walk(q.Where, func(c ql.Node) {
		if c, ok := c.(*ql.Contains); ok && len(n.Words) < maxAdvisedFields && !cond.IsSystem(c.Property) {
			n.Words = appendMissing(n.Words, c.Property)
		}
	})
	if s.order.search != nil {
		n.Search = s.order.search.Properties
	}
	if s.order.near != nil {
		n.Vector = s.order.near.Property
		n.Properties = slices.DeleteFunc(n.Properties, func(name string) bool { return name == n.Vector })
	}
	if n.Search != nil || n.Vector != "" {
		return n
	}
	ranged := ""
	for _, c := range conjunctsOf(q.Where) {
		if name := fixedProperty(c); name != "" && len(n.Fixed) < entity.MaxCompositeKeys {
			n.Fixed = appendMissing(n.Fixed, name)
		} else if c, ok := c.(*ql.Compare); ok && c.Op != ql.Equal {
			ranged = cmp.Or(ranged, c.Property)
		}
	}
	if slices.Contains(n.Fixed, "uuid") { // The query matches at most one entity.
		n.Fixed = nil
		return n
	}
	for _, key := range sortKeys {
		if key.kind == byDistance || key.kind == byCollation {
			break
		}
		n.scan(key.property, key.desc)
	}
	n.Sorted = len(n.Scanned) > 0
	if !n.Sorted {
		grouped, computed := aggregatedColumns(q.Aggregate)
		n.scan(grouped, false)
		n.scan(ranged, false)
		n.scan(computed.Property, computed.Desc)
	}
	return n
}

// scan appends a key to n.Scanned, unless the property is empty or would be redundant.
func (n *indexNeeds) scan(property string, desc bool) {
	if property == "" || property == "type" {
		return
	}
	repeated := slices.ContainsFunc(n.Scanned, func(k neededKey) bool { return k.Property == property })
	if !repeated && !slices.Contains(n.Fixed, property) {
		n.Scanned = append(n.Scanned, neededKey{property, desc})
	}
}

// aggregatedColumns returns the properties that an aggregate, which may be nil, groups by and
// computes. Both are empty if one index cannot provide all of the aggregate's values.
func aggregatedColumns(a *ql.Aggregate) (grouped string, computed neededKey) {
	if a == nil {
		return "", computed
	}
	for _, o := range a.Outputs {
		switch {
		case o.Func == ql.Count:
		case o.Func == ql.Value && grouped == "":
			grouped = o.Property
		case !o.Func.Groups() && cmp.Or(computed.Property, o.Property) == o.Property:
			computed = neededKey{o.Property, o.Func == ql.Max}
		default:
			return "", neededKey{}
		}
	}
	return grouped, computed
}

// fixedProperty returns the property that a condition limits to one position in a composite index,
// or "" if there is none.
func fixedProperty(n ql.Node) string {
	switch n := n.(type) {
	case *ql.Subquery: // The plans read the entries of each value separately.
		if !n.Negated {
			return n.Property
		}
	case *ql.Caller:
		if n.Op == ql.Equal {
			return n.Property
		}
	case *ql.Compare:
		if n.Op == ql.Equal && !n.IsPattern() && n.Property != "type" {
			return n.Property
		}
	case *ql.Or:
		if len(n.List) == 1 {
			return fixedProperty(n.List[0])
		}
	case *ql.Not:
		if exists, ok := n.Of.(*ql.Exists); ok && exists.Property != "type" {
			return exists.Property
		}
	}
	return ""
}

// hint returns advice that does not involve a new index, or "" for [defaultHint].
func (s *search) hint() string {
	for _, o := range s.omissions {
		if o.overLimit && s.req.For.unrestricted {
			return fmt.Sprintf("%s because their values are too large or too numerous; add a condition on another property", o)
		} else if o.overLimit {
			return fmt.Sprintf("%q is not indexed in some entities because their values are too large or too numerous; add a condition on another property", o.property)
		}
	}
	switch {
	case s.req.Edges != nil:
		return "specify the verb and the type of the connections, or remove the condition and the sort order"
	case s.req.List != nil:
		return "query the list without another order, or query the activities collection, which is indexed"
	case s.offset > 0 && !s.examinedMany(s.req.Limit):
		return "use the cursor of the previous page instead of a large offset"
	case s.order.near != nil:
		return "near compares every candidate; add an equality that narrows them down, such as a team or a document"
	case s.order.search != nil:
		return "search for longer or rarer words, or add a condition that an index can narrow down"
	case s.lacksPoints:
		return "the GeoJSON points are not indexed yet; update one entity that has a point, and wait for the reindex that this starts"
	case s.order.circle != nil:
		return "use a smaller radius"
	}
	return ""
}

// innerNeeds returns the properties that the probes of the query's subqueries lack indexes for.
func (s *search) innerNeeds() (list []innerNeeds) {
	source := rule.ViewSource(s.view, s.req.App)
	for _, n := range ql.Subqueries(conditionOf(s.query())) {
		if n.Resolved && needsSearch(n) {
			names := ql.AppendProperties([]string{n.Column}, n.Where)
			list = append(list, innerNeeds{n.Collection, appendMissing(nil, names[:min(len(names), maxAdvisedFields)]...)})
		}
	}
	return stillNeeded(source, list)
}

// stillNeeded removes the properties that their collections index, in place.
func stillNeeded(source *rule.Source, list []innerNeeds) (needed []innerNeeds) {
	for _, n := range list {
		settings, err := source.Settings(n.Collection)
		if err != nil || settings == nil { // Advice is optional.
			continue
		}
		n.Fields = slices.DeleteFunc(n.Fields, settings.Plan.Covers)
		if len(n.Fields) > 0 {
			needed = append(needed, n)
		}
	}
	return needed
}

// advise compares the needs of a query with the settings of its collection. It is the only source
// of advice. For underRule, see [search.advice].
func (n *indexNeeds) advise(settings *entity.Settings, underRule bool) (a Advice) {
	plan := &settings.Plan
	for _, name := range n.Properties {
		switch {
		case plan.Covers(name):
			a.Building = a.Building || (plan.HasEntries(name) && !settings.Usable(name))
		case n.IndexedOnly: // The property counts as missing, so an index would change the result.
			return Advice{Message: cmp.Or(n.Hint, defaultHint)}
		case len(a.Fields) < maxAdvisedFields:
			a.Fields = append(a.Fields, name)
		}
	}
	for _, name := range n.Search {
		at := slices.IndexFunc(plan.Constraints, func(k entity.Constraint) bool {
			return k.Kind == entity.SearchConstraint && k.Properties[0] == name
		})
		if at < 0 {
			a.Search = appendMissing(a.Search, name)
		} else if settings.Building(plan.Constraints[at].Number) {
			a.Building = true
		}
	}
	for _, name := range n.Words {
		if !plan.Words.Includes(name) {
			a.Words = append(a.Words, name)
		} else if !settings.HasWords(name) {
			a.Building = true
		}
	}
	if k := plan.VectorIndex(n.Vector); k != nil {
		a.Building = a.Building || settings.Building(k.Number)
	} else if n.Vector != "" {
		a.Vectors = []string{n.Vector}
	}
	for _, prefix := range rulePrefixes(settings, underRule) {
		n.adviseComposite(&a, settings, prefix)
	}

	var steps []string
	for _, inner := range n.Inner {
		steps = appendMissing(steps, fmt.Sprintf("add %s to the setting fields of collection %s", quoteAll(inner.Fields), inner.Collection))
	}
	for _, setting := range []struct {
		name    string
		missing []string
	}{{"fields", a.Fields}, {"search", a.Search}, {"vectors", a.Vectors}, {"words", a.Words}} {
		if setting.missing != nil {
			steps = append(steps, fmt.Sprintf("add %s to the collection setting %s", quoteAll(setting.missing), setting.name))
		}
	}
	for _, index := range a.Indexes {
		steps = append(steps, fmt.Sprintf("add the composite index [%s] to the collection setting indexes", quoteAll(index)))
	}
	if len(plan.Composites)+len(a.Indexes) > entity.MaxComposites || len(settings.Model.Search)+len(a.Search) > ql.MaxSearchProperties {
		steps = append(steps, "first remove an unused index, because the collection would have too many")
	}
	if a.Building {
		steps = append(steps, "an index for this query is still being built")
	}
	a.Message = cmp.Or(strings.Join(steps, "; "), n.Hint, defaultHint)
	a.lacksIndex = steps != nil
	return a
}

// rulePrefixes returns the properties that each alternative of the read rule compares for equality.
// It returns one empty list if there are none, or if underRule is false.
func rulePrefixes(settings *entity.Settings, underRule bool) (prefixes [][]string) {
	if r, err := rule.Decode(settings.Rules[entity.RuleRead].Tree); err == nil && underRule {
		root := ql.MapTests(r.Root(), true, func(n ql.Node, _ bool) ql.Node {
			if n, ok := n.(*ql.Subquery); ok && !n.Negated {
				return equalsID(n.Property, entity.ID{})
			}
			return n
		})
		for _, equalities := range alternatives(root, new(bool)) {
			var names []string
			for _, n := range equalities {
				if name := fixedProperty(n); name != "" {
					names = appendMissing(names, name)
				}
			}
			if names != nil && !slices.Contains(names, "uuid") && len(prefixes) < entity.MaxComposites {
				prefixes = append(prefixes, names)
			}
		}
	}
	if prefixes == nil {
		return [][]string{nil}
	}
	return prefixes
}

// adviseComposite adds to a the composite index that starts with the given properties of the read
// rule and serves the query, unless the collection has an equivalent index.
func (n *indexNeeds) adviseComposite(a *Advice, settings *entity.Settings, prefix []string) {
	if len(n.Fixed)+len(n.Scanned) == 0 {
		return
	}
	fixed := appendMissing(prefix, n.Fixed...)
	scanned := slices.DeleteFunc(slices.Clone(n.Scanned), func(k neededKey) bool { return slices.Contains(fixed, k.Property) })
	// If there are too many keys, keep the first scanned one, because it lets a page end early.
	fixed = fixed[:min(len(fixed), entity.MaxCompositeKeys-bit(len(scanned) > 0))]
	scanned = scanned[:min(len(scanned), entity.MaxCompositeKeys-len(fixed))]
	if len(fixed)+len(scanned) < entity.MinCompositeKeys {
		return
	}
	building := false
	for i := range settings.Plan.Composites {
		if x := &settings.Plan.Composites[i]; n.isServedBy(x.Keys, fixed, scanned) {
			if settings.Ready(x) || settings.Plan.None {
				return
			}
			building = true
		}
	}
	index := fixed
	for _, k := range scanned {
		if k.Desc {
			k.Property += " desc"
		}
		index = append(index, k.Property)
	}
	if building {
		a.Building = true
	} else if !slices.ContainsFunc(a.Indexes, func(other []string) bool { return slices.Equal(other, index) }) {
		a.Indexes = append(a.Indexes, index)
	}
}

// isServedBy reports whether an index starts with the fixed properties, in any order, and continues
// with the scanned keys.
func (n *indexNeeds) isServedBy(index []entity.CompositeKey, fixed []string, scanned []neededKey) bool {
	extra := len(index) - len(fixed) - len(scanned)
	if extra < 0 {
		return false
	}
	// An index has the default order only if all of its properties are fixed.
	needsDefaultOrder := len(scanned) == 0 && !n.Aggregate
	if needsDefaultOrder && extra > 0 {
		return false
	}
	if slices.ContainsFunc(index[:len(fixed)], func(k entity.CompositeKey) bool { return !slices.Contains(fixed, k.Property) }) {
		return false
	}
	index = index[len(fixed):]
	for i, k := range scanned {
		if k.Property != index[i].Property || (n.Sorted && (k.Desc == index[i].Desc) != (scanned[0].Desc == index[0].Desc)) {
			return false
		}
	}
	return true
}

// appendMissing appends the names that list does not contain yet.
func appendMissing(list []string, names ...string) []string {
	for _, name := range names {
		if !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list
}

func quoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return strings.Join(quoted, ", ")
}
