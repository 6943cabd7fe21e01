package rule

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Caller identifies a caller that is subject to row-level rules. The zero value is a guest.
type Caller struct {
	User entity.ID // ID of the application user; zero for a guest
	// Groups lists the groups that the caller belongs to, in any order. It is needed only if
	// [Rule.UsesGroups] returns true.
	Groups []entity.ID
	// Registered reports whether the caller belongs to [entity.RegisteredGroup]. Groups omits that
	// group, so that "property = ${groups}" cannot share an entity with all users.
	Registered bool
	// Roles holds the caller's team roles by group. A group without an entry counts as
	// [entity.TeamMember]. It is needed only if [Rule.UsesRoles] returns true.
	Roles map[entity.ID]string
	// Probe reports whether a value is in the set of a subquery; see [Source.Probe]. If it is nil,
	// evaluating a subquery fails.
	Probe func(c *Caller, s *Subquery, value entity.ID) (bool, error)
}

// MaxGroups is the maximum number of group memberships for a caller who is subject to a rule that
// contains "property = ${groups}".
const MaxGroups = 200

// builtInGroups holds the names that the groups without an entity have in the text of a rule.
var builtInGroups = map[entity.ID]string{entity.AnonymousGroup: "$anonymous", entity.RegisteredGroup: "$registered"}

// findBuiltInGroup returns the built-in group with the given name or UUID.
func findBuiltInGroup(text string) (entity.ID, bool) {
	for id, name := range builtInGroups {
		if text == name || text == id.String() {
			return id, true
		}
	}
	return entity.ID{}, false
}

// Rule is a compiled row-level rule.
type Rule struct {
	root   ql.Node // syntax tree, in which Member nodes identify groups by UUID
	leaves []leaf  // property comparisons, in source order
	groups bool    // whether the rule depends on group memberships
	// paths lists the distinct JSON properties that the rule compares.
	paths      []string
	subqueries []*Subquery // including nested subqueries
}

// Parse parses and compiles a rule. It calls the given function to resolve each group path or UUID
// in the rule to an ID, and returns any error from that function unchanged. Parse also returns the
// rule's text with group paths replaced by UUIDs. The caller should store that text and later pass
// it to [Display].
func Parse(text string, group func(name string) (entity.ID, error)) (r *Rule, stored string, err error) {
	root, err := ql.ParseRule(text)
	if err != nil {
		return nil, "", err
	}
	stored = text
	members := membersOf(nil, root)
	for _, m := range slices.Backward(members) {
		id, builtIn := findBuiltInGroup(m.Group)
		if !builtIn {
			if id, err = group(m.Group); err != nil {
				return nil, "", err
			}
		}
		m.Group = id.String()
		stored = stored[:m.From] + "'" + m.Group + "'" + stored[m.To:]
	}
	if r, err = New(root); err != nil {
		return nil, "", err
	}
	if len(stored) > ql.MaxRule {
		return nil, "", fault.New(fault.IllegalArgument, "rule must be at most %d bytes long after group paths are replaced by UUIDs (got %d)", ql.MaxRule, len(stored))
	}
	return r, stored, nil
}

// New compiles the syntax tree of a rule that identifies groups by UUID.
func New(root ql.Node) (*Rule, error) {
	if at := findTypeComparison(root); at != nil {
		return nil, fault.New(fault.IllegalArgument, "rule must not compare the property \"type\", because all entities in a collection have the same type (%s)", at.Pos())
	}
	return compile(mapComparisons(root, simplify)), nil
}

// simplify removes the constant subexpressions from the condition of a subquery.
func simplify(n ql.Node) ql.Node {
	if s, ok := n.(*ql.Subquery); ok {
		simplified := *s
		simplified.Where = mapComparisons(s.Where, simplify)
		return &simplified
	}
	return n
}

// Map returns a copy of the rule in which replace has transformed each comparison and subquery.
func (r *Rule) Map(replace func(ql.Node) ql.Node) *Rule {
	return compile(mapComparisons(r.root, replace))
}

// Root returns the rule's syntax tree, which the caller must not modify.
func (r *Rule) Root() ql.Node { return r.root }

// MaxDisplayedPath is the length of the longest group path that [Display] inserts, in bytes.
const MaxDisplayedPath = 256

// Display converts the stored text of a rule, as returned by [Parse], into a readable form by
// replacing each group UUID with the group's current path. The given function must return a group's
// path, or false if the group has been deleted. The UUIDs of deleted groups, and of groups whose
// paths exceed [MaxDisplayedPath], are left unchanged.
func Display(stored string, path func(entity.ID) (string, bool, error)) (string, error) {
	root, err := ql.ParseRule(stored)
	if err != nil {
		return "", err
	}
	for _, m := range slices.Backward(membersOf(nil, root)) {
		id, _ := entity.ParseID(m.Group)
		name, ok := builtInGroups[id]
		if !ok {
			if name, ok, err = path(id); err != nil {
				return "", err
			}
		}
		if ok && len(name) <= MaxDisplayedPath {
			stored = stored[:m.From] + quote(name) + stored[m.To:]
		}
	}
	return stored, nil
}

// quote returns s as a string literal of the query language.
func quote(s string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(s) + "'"
}

// membersOf appends the group membership tests in a condition to dst, in source order.
func membersOf(dst []*ql.Member, n ql.Node) []*ql.Member {
	if m, ok := n.(*ql.Member); ok {
		return append(dst, m)
	}
	if s, ok := n.(*ql.Subquery); ok {
		return membersOf(dst, s.Where)
	}
	for _, part := range operands(n) {
		dst = membersOf(dst, part)
	}
	return dst
}

// findTypeComparison returns the first comparison of the "type" property, or nil if there is none.
func findTypeComparison(n ql.Node) ql.Node {
	if property, _ := propertyOf(n); property == "type" {
		return n
	}
	if s, ok := n.(*ql.Subquery); ok {
		return findTypeComparison(s.Where)
	}
	for _, part := range operands(n) {
		if found := findTypeComparison(part); found != nil {
			return found
		}
	}
	return nil
}

// operands returns the child nodes of a condition, or nil for a comparison.
func operands(n ql.Node) []ql.Node {
	switch n := n.(type) {
	case *ql.And:
		return n.List
	case *ql.Or:
		return n.List
	case *ql.Not:
		return []ql.Node{n.Of}
	}
	return nil
}

// propertyOf returns the property that n compares, or false if n is not a property comparison.
func propertyOf(n ql.Node) (string, bool) {
	switch n := n.(type) {
	case *ql.Compare:
		return n.Property, true
	case *ql.Caller:
		return n.Property, true
	case *ql.Subquery:
		return n.Property, true
	}
	return "", false
}

// hasLeaf reports whether match is true for a comparison of the rule or of its subqueries.
func (r *Rule) hasLeaf(match func(leaf) bool) bool {
	return slices.ContainsFunc(r.leaves, match) ||
		slices.ContainsFunc(r.subqueries, func(s *Subquery) bool { return slices.ContainsFunc(s.Inner.leaves, match) })
}

// UsesGroups reports whether the rule depends on the caller's group memberships.
func (r *Rule) UsesGroups() bool { return r.groups }

// UsesJoinableGroups is like [Rule.UsesGroups], but ignores [entity.RegisteredGroup], which no
// permission lets a user join.
func (r *Rule) UsesJoinableGroups() bool {
	return r.hasLeaf(func(l leaf) bool { return l.variable == ql.Groups }) ||
		slices.ContainsFunc(membersOf(nil, r.root), func(m *ql.Member) bool { return m.Group != entity.RegisteredGroup.String() })
}

// UsesCaller reports whether the rule depends on the caller's identity or group memberships.
func (r *Rule) UsesCaller() bool {
	return r.groups || r.hasLeaf(func(l leaf) bool { return l.compare == nil })
}

// Properties returns the sorted paths of the JSON properties that the rule compares. It omits
// created, modified and uuid, which are stored outside an entity's JSON, and the properties of
// inner collections.
func (r *Rule) Properties() []string { return slices.DeleteFunc(r.AllProperties(), isSystemProperty) }

// AllProperties is like [Rule.Properties], but includes created, modified and uuid.
func (r *Rule) AllProperties() []string {
	var paths []string
	ql.Walk(r.root, func(n ql.Node) {
		if path, ok := propertyOf(n); ok {
			paths = append(paths, path)
		}
	})
	slices.Sort(paths)
	return slices.Compact(paths)
}

// Groups returns the IDs of the groups that the rule references explicitly, except for
// built-in groups.
func (r *Rule) Groups() (ids []entity.ID) {
	for _, m := range membersOf(nil, r.root) {
		if id, _ := entity.ParseID(m.Group); builtInGroups[id] == "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// String returns the canonical form of the rule, with groups identified by UUID.
func (r *Rule) String() string { return ql.Format(r.root) }

// Condition returns the rule as a query condition, with the caller's user ID and groups
// substituted. It returns nil if the rule allows the caller to access every entity, and a false
// [ql.Truth] if it allows none.
func (r *Rule) Condition(c *Caller) ql.Node {
	n := mapComparisons(r.root, c.substitute)
	if truth, ok := n.(*ql.Truth); ok && truth.Value {
		return nil
	}
	return n
}

// mapComparisons returns a copy of n in which each comparison has been transformed by the callback.
// It simplifies subexpressions that become constant.
func mapComparisons(n ql.Node, comparison func(ql.Node) ql.Node) ql.Node {
	list := slices.Clone(operands(n))
	for i := range list {
		list[i] = mapComparisons(list[i], comparison)
	}
	switch n := n.(type) {
	case *ql.And:
		return ql.All(list...)
	case *ql.Or:
		return ql.Any(list...)
	case *ql.Not:
		if truth, ok := list[0].(*ql.Truth); ok {
			return &ql.Truth{Value: !truth.Value, At: n.At}
		}
		return &ql.Not{Of: list[0], At: n.At}
	}
	return comparison(n)
}

// substitute returns the query condition for one comparison of a rule, using the caller's user ID
// and groups.
func (c *Caller) substitute(n ql.Node) ql.Node {
	switch n := n.(type) {
	case *ql.Compare:
		stored := *n
		stored.Stored = true
		return &stored
	case *ql.Subquery:
		stored := *probed(n)
		stored.Stored, stored.Origin, stored.Where = true, n, mapComparisons(stored.Where, c.substitute)
		truth, constant := stored.Where.(*ql.Truth)
		if constant && !truth.Value && !stored.Negated || c.User.IsZero() && compile(n.Where).UsesCaller() {
			return &ql.Truth{}
		}
		return &stored
	case *ql.Member:
		return &ql.Truth{Value: c.isMember(n.Group)}
	case *ql.Caller:
		if n.Variable == ql.Groups {
			groups := slices.DeleteFunc(slices.Clone(c.Groups), func(id entity.ID) bool { return !c.hasRole(id, n.Roles) })
			return ql.Any(equal(n.Property, groups...)...)
		}
		if c.User.IsZero() {
			return &ql.Truth{}
		}
		return equal(n.Property, c.User)[0]
	}
	return n
}

// equal returns the comparison "property = id" for each of the given IDs.
func equal(property string, ids ...entity.ID) []ql.Node {
	all := make([]ql.Node, len(ids))
	for i, id := range ids {
		all[i] = &ql.Compare{Property: property, Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: id.String()}, Stored: true}
	}
	return all
}

// isMember reports whether the caller belongs to the group with the given UUID.
func (c *Caller) isMember(group string) bool {
	id, ok := entity.ParseID(group)
	if id == entity.RegisteredGroup {
		return c.Registered
	}
	return ok && slices.Contains(c.Groups, id)
}

// hasRole reports whether the caller, who must be a member of the group, has one of the given roles
// in it. An empty list matches every role.
func (c *Caller) hasRole(group entity.ID, roles []string) bool {
	return len(roles) == 0 || slices.Contains(roles, cmp.Or(c.Roles[group], entity.TeamMember))
}

// UsesRoles reports whether the rule depends on the caller's team roles.
func (r *Rule) UsesRoles() bool {
	return r.hasLeaf(func(l leaf) bool { return len(l.roles) > 0 })
}

// RoleComparisons returns an iterator over the properties that the rule compares with team roles,
// each with its roles.
func (r *Rule) RoleComparisons() iter.Seq2[string, []string] {
	return func(yield func(string, []string) bool) {
		for _, l := range r.leaves {
			if len(l.roles) > 0 && !yield(l.property, l.roles) {
				return
			}
		}
	}
}

// Never returns the stored form of the rule "false".
func Never() entity.RowRule { return entity.RowRule{Text: "false", Tree: compile(&ql.Truth{}).Tree()} }
