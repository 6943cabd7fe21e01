package model

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// SettingsLookup returns the settings of a collection, or nil if the collection does not exist.
type SettingsLookup func(collection string) (*entity.Settings, error)

// SubqueryCheck can reject a subquery before its condition and key are resolved.
type SubqueryCheck func(n *ql.Subquery, inner *entity.Settings) error

// ResolveQuery returns a copy of q in which each path through a reference has become a subquery and
// each subquery is resolved, and in which times have their stored form. It returns q itself, which
// may be nil, if nothing changes. It returns an IllegalArgument error for an invalid subquery or
// time. It leaves permissions and hidden properties to lookup and the optional check.
func ResolveQuery(q *ql.Query, outer *entity.Settings, lookup SettingsLookup, check SubqueryCheck) (*ql.Query, error) {
	if q == nil {
		return nil, nil
	}
	if q.Literal {
		return withStoredForms(q, outer), rejectRelations(q.Where, nil, InWebhook.name)
	}
	for _, column := range q.Columns {
		if err := checkOwnPaths(outer, "select", casefold.String(column.Property)); err != nil {
			return nil, err
		}
	}
	times := newTimeCheck(q)
	if err := times.check(q.Where, outer); err != nil {
		return nil, err
	}
	joined := JoinedPaths(q, outer)
	if joined == nil && !HasRelations(q.Where, outer) {
		return withStoredForms(q, outer), nil
	}
	r, resolved := &resolver{lookup: lookup, check: check, times: times}, *q
	var err error
	if resolved.Where, err = r.resolve(q.Where, outer); err != nil {
		return nil, err
	}
	if joined != nil {
		resolved.Joins, err = r.joins(joined, outer)
	}
	return withStoredForms(&resolved, outer), err
}

// ResolveRule is like [ResolveQuery] for a rule, which may already be resolved. Its subqueries can
// need keys that are being built, and lookups that do not exist yet; see [RuleUses].
func ResolveRule(r *rule.Rule, outer *entity.Settings, lookup SettingsLookup) (*rule.Rule, error) {
	return ResolveStoredRule(nil, r, "", outer, lookup)
}

// ResolveStoredRule is like [ResolveRule] for a rule with the given stored text. It charges meter,
// which may be nil, for the rules that r inherits.
func ResolveStoredRule(meter *work.Meter, r *rule.Rule, text string, outer *entity.Settings, lookup SettingsLookup) (*rule.Rule, error) {
	own, err := resolveOwn(r, text, outer, lookup)
	if err != nil {
		return nil, err
	}
	if !own.Inherits() {
		return own, nil
	}
	x := expander{meter: meter, lookup: lookup}
	root, err := x.expand(own.Root(), 0)
	if err != nil {
		return nil, err
	}
	return rule.New(root)
}

// resolveOwn resolves a rule, but leaves the conditions of its inherited subqueries true. If the
// rule follows a list, it resolves the text instead, unless that is empty. The tree may date from
// before the reference became a list, and then has paths that [mergePaths] must no longer merge.
func resolveOwn(r *rule.Rule, text string, outer *entity.Settings, lookup SettingsLookup) (*rule.Rule, error) {
	r = withWrittenTimes(r, text)
	if findRelation(r.Root(), outer) == "" {
		return ConvertRuleTimes(r, "", outer), nil
	}
	resolver := &resolver{lookup: lookup, isRule: true}
	root, err := resolver.resolve(r.Root(), outer)
	if err != nil {
		return nil, err
	}
	if resolver.followsList && text != "" {
		if written, err := rule.ParseStored(text); err == nil {
			return resolveOwn(written, "", outer, lookup)
		}
	}
	return rule.New(convertLiterals(root, outer.Times))
}

// HasRelations reports whether a condition, which may be nil, has a subquery or a path through a
// reference.
func HasRelations(condition ql.Node, s *entity.Settings) bool {
	return findRelation(condition, s) != ""
}

// rejectRelations returns an IllegalArgument error if a condition has a subquery or a path through
// a reference. The condition and the settings may be nil. The message names the condition's use,
// such as "a webhook".
func rejectRelations(condition ql.Node, s *entity.Settings, use string) error {
	if path := findRelation(condition, s); path != "" {
		return illegal("condition of %s must not have a subquery or a path through a reference (got %.100q)", use, path)
	}
	return nil
}

func illegal(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, format, args...)
}

// findRelation returns the property of a subquery in a condition, or a path through a reference, or
// "" if the condition has neither. The settings may be nil.
func findRelation(condition ql.Node, s *entity.Settings) (found string) {
	check := func(paths ...string) {
		for _, path := range paths {
			if found == "" && s != nil && FollowedReference(s, path) != "" {
				found = path
			}
		}
	}
	ql.Walk(condition, func(n ql.Node) {
		switch n := n.(type) {
		case *ql.Subquery:
			found = n.Property
		case *ql.Element: // Its path is invalid if it ends at a reference.
			check(n.Property + ".")
		case *ql.Search:
			check(n.Properties...)
		case *ql.Within:
			check(n.Property)
		case *ql.Near:
			check(n.Property)
		default:
			check(pathOf(n))
		}
	})
	return found
}

// JoinedPaths returns the paths in the order or the aggregate of a query that follow a reference.
func JoinedPaths(q *ql.Query, s *entity.Settings) (paths []string) {
	for _, path := range (&ql.Query{Order: q.Order, Aggregate: q.Aggregate}).Properties() {
		if FollowedReference(s, path) != "" {
			paths = append(paths, path)
		}
	}
	return paths
}

// joins returns the [ql.Query.Joins] for the result of [JoinedPaths].
func (r *resolver) joins(paths []string, s *entity.Settings) ([]*ql.Subquery, error) {
	var tests []ql.Node
	for _, path := range paths {
		tests = append(tests, &ql.Exists{Property: path})
	}
	resolved, err := r.resolve(ql.Any(tests...), s)
	if err != nil {
		return nil, err
	}
	joins := ql.Subqueries(resolved)
	for _, n := range joins {
		if ql.HasSubquery(n.Where) || IsList(s, n.Property) {
			return nil, illegal("path in order by or in an aggregate must follow only one reference, which must not be a list (got a path through %.100q)", n.Property)
		}
	}
	return joins, nil
}

func checkOwnPaths(s *entity.Settings, clause string, paths ...string) error {
	for _, path := range paths {
		if reference := FollowedReference(s, path); reference != "" {
			return illegal("path %.100q in %s must not follow the reference %.100s; use expand to read its target", path, clause, reference)
		}
	}
	return nil
}

// pathOf returns the path of a comparison that can move into a subquery, or "" for any other node.
func pathOf(n ql.Node) string {
	switch n := n.(type) {
	case *ql.Or:
		return pathOf(n.Written)
	case *ql.Compare:
		return n.Property
	case *ql.Caller:
		return n.Property
	case *ql.Contains:
		return n.Property
	case *ql.In:
		return n.Property
	case *ql.Exists:
		return n.Property
	case *ql.Subquery:
		return n.Property
	case *ql.Element:
		return n.Property
	}
	return ""
}

// trimPaths returns a copy of a condition without the prefix that all of its paths start with. Each
// comparison must have a [pathOf].
func trimPaths(n ql.Node, prefix string) ql.Node {
	trimAll := func(list []ql.Node) (trimmed []ql.Node) {
		for _, part := range list {
			trimmed = append(trimmed, trimPaths(part, prefix))
		}
		return trimmed
	}
	path := cmp.Or(strings.TrimPrefix(pathOf(n), prefix), ".") // A path must not be empty.
	switch n := n.(type) {
	case nil:
		return nil
	case *ql.And:
		return &ql.And{List: trimAll(n.List), At: n.At}
	case *ql.Or:
		return &ql.Or{List: trimAll(n.List), Written: trimPaths(n.Written, prefix), At: n.At}
	case *ql.Not:
		return &ql.Not{Of: trimPaths(n.Of, prefix), At: n.At}
	case *ql.Compare:
		c := *n
		c.Property, c.Unequal = path, false // The negation stays outside the subquery.
		return &c
	case *ql.Caller:
		c := *n
		c.Property = path
		return &c
	case *ql.Contains:
		return &ql.Contains{Property: path, Text: n.Text, At: n.At}
	case *ql.In:
		return &ql.In{Property: path, Values: n.Values, At: n.At}
	case *ql.Exists:
		return &ql.Exists{Property: path, At: n.At}
	case *ql.Element:
		return n.TrimPrefix(prefix)
	}
	s := *n.(*ql.Subquery)
	s.Property = path
	return &s
}

// resolver resolves the subqueries of one condition.
type resolver struct {
	lookup SettingsLookup
	check  SubqueryCheck // may be nil
	times  timeCheck     // zero for a rule
	isRule bool
	count  int // number of subqueries so far
	level  int // number of subqueries that enclose the current node
	// followsList reports whether the property of a subquery so far is a list of references.
	followsList bool
}

// resolve returns the resolved form of a condition on a collection with the settings s.
func (r *resolver) resolve(n ql.Node, s *entity.Settings) (ql.Node, error) {
	if !r.isRule && isNotIn(n) { // Unlike in a rule, the negation is true without a target.
		n = expandNegated(n, s)
	}
	switch n := expand(n, s).(type) {
	case *ql.And:
		return r.resolveAll(n.List, s, func(list []ql.Node) ql.Node { return &ql.And{List: list, At: n.At} })
	case *ql.Or:
		if n.Written == nil {
			return r.resolveAll(n.List, s, func(list []ql.Node) ql.Node { return &ql.Or{List: list, At: n.At} })
		}
	case *ql.Not:
		return r.negation(n, s)
	case *ql.Element:
		return n, checkElementPath(n, s)
	case *ql.Search:
		return n, r.checkOuterOnly(s, "search", n.Properties...)
	case *ql.Within:
		return n, r.checkOuterOnly(s, "within", n.Property)
	case *ql.Near:
		return n, r.checkOuterOnly(s, "near", n.Property)
	case *ql.Subquery:
		return r.subquery(*n, s)
	}
	return n, nil
}

// checkElementPath returns an IllegalArgument error if the path of "any" ends at a reference, which
// holds no objects.
func checkElementPath(n *ql.Element, s *entity.Settings) error {
	target := TargetOf(s, n.Property)
	if target == "" {
		return nil
	}
	return illegal("path of any must not end at the reference %.100q; write %.100s in (select uuid from %.100s where …)", n.Property, n.Property, target)
}

// negation resolves "not". In a rule, it moves the negation to the subqueries, because "not in"
// stays false if its target is missing.
func (r *resolver) negation(n *ql.Not, s *entity.Settings) (ql.Node, error) {
	if r.isRule && HasRelations(n.Of, s) {
		expanded := expandAll(n.Of, s)
		if ql.HasSubquery(expanded) { // Otherwise the relation is an "any" that ends at a reference.
			return r.resolve(ql.Negate(expanded, ql.HasSubquery), s)
		}
	}
	operand, err := r.resolve(n.Of, s)
	if not, ok := operand.(*ql.Not); ok {
		return not.Of, err
	}
	return &ql.Not{Of: operand, At: n.At}, err
}

// resolveAll resolves the operands of "and" or "or", and combines them with join.
func (r *resolver) resolveAll(list []ql.Node, s *entity.Settings, join func([]ql.Node) ql.Node) (_ ql.Node, err error) {
	list = mergePaths(list, s, join)
	if len(list) == 1 {
		return r.resolve(list[0], s)
	}
	resolved := make([]ql.Node, len(list))
	for i := 0; i < len(list) && err == nil; i++ {
		resolved[i], err = r.resolve(list[i], s)
	}
	return join(resolved), err
}

// mergePaths replaces the operands that have the same [requiredReference] with one subquery. The
// meaning is unchanged, because a single reference has at most one target. Paths through a list are
// merged only under "or", because different targets can satisfy the operands of "and".
func mergePaths(list []ql.Node, s *entity.Settings, join func([]ql.Node) ql.Node) (merged []ql.Node) {
	groups := map[string][]ql.Node{}
	first := map[string]int{}
	_, isAnd := join(list).(*ql.And)
	for _, n := range list {
		reference := requiredReference(n, s)
		if isAnd && IsList(s, reference) {
			reference = ""
		}
		if groups[reference] == nil {
			first[reference], merged = len(merged), append(merged, n)
		}
		if reference != "" {
			groups[reference] = append(groups[reference], n)
		}
	}
	for reference, group := range groups {
		if len(group) > 1 {
			merged[first[reference]] = new(longForm(join(group), reference, s))
		}
	}
	return merged
}

// requiredReference returns the reference that all paths of a condition follow. It returns "" if
// there is none, or if the condition has a negation, which can be true without a target, or
// an "and" over a list.
func requiredReference(n ql.Node, s *entity.Settings) (reference string) {
	if path := pathOf(n); path != "" && !isNotIn(n) {
		return FollowedReference(s, path)
	}
	var list []ql.Node
	switch n := n.(type) {
	case *ql.And:
		list = n.List
	case *ql.Or:
		if n.Written == nil {
			list = n.List
		}
	}
	for i, part := range list {
		next := requiredReference(part, s)
		if next == "" || (i > 0 && next != reference) {
			return ""
		}
		reference = next
	}
	if _, isAnd := n.(*ql.And); isAnd && IsList(s, reference) {
		return ""
	}
	return reference
}

func (r *resolver) checkOuterOnly(s *entity.Settings, operator string, paths ...string) error {
	if r.level > 0 {
		return illegal("subquery must not use %s", operator)
	}
	return checkOwnPaths(s, operator, paths...)
}

// longForm returns the unresolved subquery for a condition whose paths start with a reference.
func longForm(n ql.Node, reference string, s *entity.Settings) ql.Subquery {
	return ql.Subquery{Property: reference, Column: "uuid", Collection: TargetOf(s, reference), Where: trimPaths(n, reference+"."), At: n.Pos()}
}

// expand returns the [longForm] of a test whose path follows a reference, and any other node
// unchanged.
func expand(n ql.Node, s *entity.Settings) ql.Node {
	reference := FollowedReference(s, pathOf(n))
	if reference == "" {
		return n
	}
	if isNotIn(n) && IsList(s, reference) {
		return expandNegated(n, s)
	}
	return new(longForm(n, reference, s))
}

// expandNegated is like [expand] for "not in", but negates the outer subquery, so that no target
// may be in the set.
func expandNegated(n ql.Node, s *entity.Settings) ql.Node {
	return ql.Negate(expand(ql.Negate(n, ql.HasSubquery), s), ql.HasSubquery)
}

func isNotIn(n ql.Node) bool {
	s, ok := n.(*ql.Subquery)
	return ok && s.Negated
}

// expandAll applies [mergePaths] and [expand] to every part of a rule's condition.
func expandAll(n ql.Node, s *entity.Settings) ql.Node {
	expandList := func(list []ql.Node, join func(...ql.Node) ql.Node) ql.Node {
		list = mergePaths(list, s, func(group []ql.Node) ql.Node { return join(group...) })
		for i := range list {
			list[i] = expandAll(list[i], s)
		}
		return join(list...)
	}
	switch n := n.(type) {
	case *ql.And:
		return expandList(n.List, ql.All)
	case *ql.Or:
		return expandList(n.List, ql.Any)
	case *ql.Not:
		return &ql.Not{Of: expandAll(n.Of, s), At: n.At}
	}
	return expand(n, s)
}

func (r *resolver) subquery(n ql.Subquery, outer *entity.Settings) (ql.Node, error) {
	if n.IsInherited() {
		if err := bindParent(&n, outer); err != nil {
			return nil, err
		}
	}
	builtIn := entity.IsBuiltIn(n.Collection)
	if entity.RenameOf(n.Collection) != 0 {
		inner, err := r.lookup(n.Collection)
		if err != nil {
			return nil, err
		}
		if inner != nil {
			builtIn = inner.Model.IsBuiltIn(n.Collection)
		}
	}
	switch r.count++; {
	case r.count > ql.MaxSubqueries || r.level == ql.MaxSubqueryLevels:
		return nil, illegal("condition must have at most %d subqueries in %d levels, including paths through references", ql.MaxSubqueries, ql.MaxSubqueryLevels)
	case !canHoldID(n.Property) || !canHoldID(n.Column):
		return nil, illegal("subquery must compare uuid or top-level properties that can hold a UUID (got %.100q and %.100q)", n.Property, n.Column)
	case builtIn && n.Collection != users && n.Collection != groups:
		return nil, illegal("subquery must select from a data collection, users or groups (got %s)", n.Collection)
	case builtIn && n.Column != "uuid":
		return nil, illegal("subquery on %s must select uuid", n.Collection)
	}
	inner, err := r.lookup(n.Collection)
	if err != nil {
		return nil, err
	}
	if inner == nil || inner.Dropping {
		if !builtIn && (r.isRule || n.Column != "uuid") {
			return nil, illegal("subquery needs collection %.100q, which does not exist or is being dropped", n.Collection)
		}
		inner = new(entity.DefaultSettings())
	}
	if r.check != nil {
		if err := r.check(&n, inner); err != nil {
			return nil, err
		}
	}
	if target := requiredTarget(&n, inner); r.isRule && target != "" && TargetOf(outer, n.Property) != target {
		return nil, illegal("property %.100q must be a reference to %.100s, because a subquery or path follows it", n.Property, target)
	}
	r.followsList = r.followsList || IsList(outer, n.Property)
	r.level++
	if n.Where, err = r.resolve(n.Where, inner); err != nil {
		return nil, err
	}
	r.level--
	if err := r.times.check(n.Where, inner); err != nil {
		return nil, err
	}
	n.Where = convertLiterals(n.Where, inner.Times)
	n.Resolved = true
	n.Key = nil
	n.Lookup = false
	if n.Column == "uuid" {
		return &n, nil
	}
	if r.isRule && (n.Negated || r.level > 0) { // An enclosing subquery can negate n.
		n.Guarded, n.Target = true, TargetOf(outer, n.Property)
	}
	r.chooseKey(&n, inner)
	return &n, nil
}

// requiredTarget returns the collection to which the property of a rule's subquery must refer, or
// "". Without that reference, a user could create a deleted target again under its UUID.
func requiredTarget(n *ql.Subquery, inner *entity.Settings) string {
	if n.Column == "uuid" {
		return n.Collection
	}
	if n.Negated || n.Property == "uuid" {
		return ""
	}
	target := TargetOf(inner, n.Column)
	if target == users || target == groups {
		return ""
	}
	return target
}

func canHoldID(property string) bool {
	return !strings.Contains(property, ".") && !slices.Contains([]string{"", "type", "created", "modified", "metadata"}, property)
}

// chooseKey sets n.Key to the first suitable key of the inner collection, and prefers keys that are
// completely built. Without a key, a query searches the collection, and a rule needs a lookup.
func (r *resolver) chooseKey(n *ql.Subquery, inner *entity.Settings) {
	isFree := func(property string) bool { return property != n.Column && ql.Fixed(n.Where, property) == nil }
	for _, k := range inner.Plan.Constraints {
		isFoldedKey := k.Kind == entity.KeyConstraint && !k.Exact
		if isFoldedKey && slices.Contains(k.Properties, n.Column) && !slices.ContainsFunc(k.Properties, isFree) {
			n.Key = k.Properties
			if _, err := rule.ReadyKey(n, inner); err == nil {
				return
			}
		}
	}
	if !r.isRule {
		n.Key = nil
		return
	}
	if n.Key == nil {
		n.Key, n.Lookup = lookupProperties(n), true
	}
}

// lookupProperties returns the column of a rule's subquery, followed by the sorted top-level
// properties that its condition fixes. If those are too many, it prefers the ones that are compared
// with ${user}, because they exclude the most entities.
func lookupProperties(n *ql.Subquery) []string {
	var fixed []string
	for _, path := range ql.AppendProperties(nil, n.Where) {
		if !canHoldID(path) || path == "uuid" {
			continue
		}
		if path == n.Column || slices.Contains(fixed, path) {
			continue
		}
		switch ql.Fixed(n.Where, path).(type) {
		case *ql.Caller:
			fixed = slices.Insert(fixed, 0, path)
		case *ql.Compare:
			fixed = append(fixed, path)
		}
	}
	fixed = fixed[:min(len(fixed), entity.MaxKeyProperties-1)]
	slices.Sort(fixed)
	return slices.Insert(fixed, 0, n.Column)
}
