package rule

import (
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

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
	root     ql.Node // syntax tree, in which Member nodes identify groups by UUID
	extended bool    // whether the encoding has [entity.ExtendedRuleVersion]
	inherits bool    // see [Rule.Inherits]
	// newSyntax is true if the tree or its text needs [entity.LatestRuleVersion].
	newSyntax bool
	// evaluated is root with its subqueries in the form in which they are probed; see [Rule.lower].
	// It also has the tests that [guard] adds.
	evaluated ql.Node
	condition func() *cond.Condition // compiles evaluated on first use
	// unguarded is like condition without those tests, for protocol 13 and conditions of commands.
	unguarded func() *cond.Condition
	hasGuards bool // whether [needsGuard] is true for a node

	// The following fields include the conditions of subqueries.
	subqueries  []*Subquery
	variables   []ql.Node // tests that have a variable
	comparisons int
}

// Compile returns the rule for a syntax tree. Unlike [New], it neither checks nor simplifies it.
func Compile(root ql.Node) *Rule { return compile(root, true) }

// compile implements [Compile]. positive is false for the condition of "not in".
func compile(root ql.Node, positive bool) *Rule {
	r := &Rule{root: root, evaluated: root}
	walk(root, r.count)
	if ql.HasSubquery(root) || r.UsesTime() {
		r.evaluated = r.lower(root, positive)
	}
	r.unguarded = compileOnce(r.evaluated)
	r.condition = r.unguarded
	if r.hasGuards {
		r.evaluated = guard(r.evaluated, positive)
		r.condition = compileOnce(r.evaluated)
	}
	return r
}

func compileOnce(n ql.Node) func() *cond.Condition {
	return sync.OnceValue(func() *cond.Condition { return cond.CompileRule(n) })
}

// count records one node of the rule.
func (r *Rule) count(n ql.Node) {
	r.hasGuards = r.hasGuards || needsGuard(n)
	switch n := n.(type) {
	case *ql.Compare:
		r.comparisons++
		r.extended = r.extended || n.Exact != ""
	case *ql.Exists:
		r.comparisons++
		r.extended = true
	case *ql.Caller:
		r.comparisons++
		r.variables = append(r.variables, n)
		r.extended = r.extended || n.Variable > ql.Groups
	case *ql.Attribute:
		r.variables = append(r.variables, n)
		r.extended = true
	case *ql.Member:
		r.variables = append(r.variables, n)
	case *ql.Element:
		r.newSyntax = true
	case *ql.Subquery:
		r.extended = r.extended || n.Guarded || n.Lookup
		r.inherits = r.inherits || n.IsInherited()
		r.newSyntax = r.newSyntax || n.IsInherited()
	}
}

// walk is like [ql.Walk], but also enters subqueries.
func walk(root ql.Node, visit func(ql.Node)) {
	ql.Walk(root, func(n ql.Node) {
		visit(n)
		if s, ok := n.(*ql.Subquery); ok {
			walk(s.Where, visit)
		}
	})
}

// Parse parses and compiles a rule. It calls the given function to resolve each group path or UUID
// in the rule to an ID, and returns any error from that function unchanged. Parse also returns the
// rule's text with group paths replaced by UUIDs. The caller should store that text and later pass
// it to [Display].
func Parse(text string, group func(name string) (entity.ID, error)) (r *Rule, stored string, err error) {
	root, syntax, err := ql.ParseRuleSyntax(text)
	if err != nil {
		return nil, "", err
	}
	stored = text
	members := membersOf(root)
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
	r.extended = syntax.Extended
	r.newSyntax = syntax.New // Replicas also parse the text, which is not simplified.
	if len(stored) > ql.MaxRule {
		return nil, "", fault.New(fault.IllegalArgument, "rule must be at most %d bytes long after group paths are replaced by UUIDs (got %d)", ql.MaxRule, len(stored))
	}
	return r, stored, nil
}

// ParseStored parses and compiles a text that [Parse] has returned.
func ParseStored(text string) (*Rule, error) {
	r, _, err := Parse(text, func(name string) (entity.ID, error) {
		id, _ := entity.ParseID(name)
		return id, nil
	})
	return r, err
}

// ParseCondition parses and compiles the condition of a command. It does not resolve groups.
func ParseCondition(text string) (*Rule, error) {
	root, syntax, err := ql.ParseRuleSyntax(text)
	if err != nil {
		return nil, err
	}
	if syntax.Misleading != nil && !ql.HasSubquery(root) { // The caller rejects every subquery.
		return nil, syntax.Misleading
	}
	return New(root)
}

// New compiles the syntax tree of a rule that identifies groups by UUID.
func New(root ql.Node) (*Rule, error) {
	var err error
	walk(root, func(n ql.Node) {
		if err == nil && propertyOf(n) == "type" {
			err = fault.New(fault.IllegalArgument, "rule must not compare the property \"type\", because all entities in a collection have the same type (%s)", n.Pos())
		}
	})
	if err != nil {
		return nil, err
	}
	return Compile(ql.MapTests(root, true, simplify)), nil
}

// simplify removes the constant subexpressions from the condition of a subquery.
func simplify(n ql.Node, _ bool) ql.Node {
	if s, ok := n.(*ql.Subquery); ok {
		simplified := *s
		simplified.Where = ql.MapTests(s.Where, true, simplify)
		return &simplified
	}
	return n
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
	for _, m := range slices.Backward(membersOf(root)) {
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

// membersOf returns the group membership tests in a condition, in source order.
func membersOf(root ql.Node) (members []*ql.Member) {
	walk(root, func(n ql.Node) {
		if m, ok := n.(*ql.Member); ok {
			members = append(members, m)
		}
	})
	return members
}

// propertyOf returns the property that n tests, or "" if n is not a test of a property.
func propertyOf(n ql.Node) string {
	switch n.(type) {
	case *ql.Compare, *ql.Caller, *ql.Exists, *ql.Subquery, *ql.Element:
		return ql.AppendProperties(nil, n)[0]
	}
	return ""
}

// uses reports whether match is true for the variable of a test in the rule or its subqueries.
func (r *Rule) uses(match func(ql.Caller) bool) bool {
	return slices.ContainsFunc(r.variables, func(n ql.Node) bool { return match(variableOf(n)) })
}

// UsesGroups reports whether the rule depends on the caller's group memberships.
func (r *Rule) UsesGroups() bool {
	return r.uses(func(v ql.Caller) bool { return v.Variable == ql.Groups })
}

// UsesJoinableGroups is like [Rule.UsesGroups], but ignores [entity.RegisteredGroup], which no
// permission lets a user join.
func (r *Rule) UsesJoinableGroups() bool {
	return r.uses(func(v ql.Caller) bool { return v.Variable == ql.Groups && v.Property != "" }) ||
		slices.ContainsFunc(membersOf(r.root), func(m *ql.Member) bool { return m.Group != entity.RegisteredGroup.String() })
}

// UsesCaller reports whether the rule depends on the caller's identity, properties or groups.
func (r *Rule) UsesCaller() bool {
	return r.uses(func(v ql.Caller) bool { return v.Variable != ql.Now })
}

// UsesTime reports whether the rule depends on ${now}.
func (r *Rule) UsesTime() bool {
	return r.uses(func(v ql.Caller) bool { return v.Variable == ql.Now })
}

// UsesCallerProperties reports whether the rule has a ${user.PROPERTY}.
func (r *Rule) UsesCallerProperties() bool {
	return r.uses(func(v ql.Caller) bool { return v.Variable == ql.UserProperty })
}

// CallerProperties returns the case-folded properties of the caller that the rule depends on.
func (r *Rule) CallerProperties() (names []string) {
	for _, n := range r.variables {
		if name := variableOf(n).Name; name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// Properties returns the sorted paths of the JSON properties that the rule compares. It omits
// created, modified and uuid, which are stored outside an entity's JSON, and the properties of
// inner collections.
func (r *Rule) Properties() []string { return slices.DeleteFunc(r.AllProperties(), cond.IsSystem) }

// AllProperties is like [Rule.Properties], but includes created, modified and uuid.
func (r *Rule) AllProperties() []string {
	paths := ql.AppendProperties(nil, r.root)
	slices.Sort(paths)
	return slices.Compact(paths)
}

// Groups returns the IDs of the groups that the rule references explicitly, except for
// built-in groups.
func (r *Rule) Groups() (ids []entity.ID) {
	for _, m := range membersOf(r.root) {
		if id, _ := entity.ParseID(m.Group); builtInGroups[id] == "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// String returns the canonical form of the rule, with groups identified by UUID.
func (r *Rule) String() string { return ql.Format(r.root) }

// Condition returns the rule as a query condition, with the values of its variables
// substituted. It returns nil if the rule allows the caller to access every entity, and a false
// [ql.Truth] if it allows none.
func (r *Rule) Condition(c *Caller) ql.Node {
	n := r.substitute(c)
	if truth, ok := n.(*ql.Truth); ok && truth.Value {
		return nil
	}
	return n
}

// UsesRoles reports whether the rule depends on the caller's team roles.
func (r *Rule) UsesRoles() bool {
	return r.uses(func(v ql.Caller) bool { return len(v.Roles) > 0 })
}

// RoleComparisons returns an iterator over the properties that the rule compares with team roles,
// each with its roles.
func (r *Rule) RoleComparisons() iter.Seq2[string, []string] {
	return func(yield func(string, []string) bool) {
		more := true
		ql.Walk(r.root, func(n ql.Node) {
			if c, ok := n.(*ql.Caller); ok && more && len(c.Roles) > 0 {
				more = yield(c.Property, c.Roles)
			}
		})
	}
}

// Never returns the stored form of the rule "false".
func Never() entity.RowRule { return entity.RowRule{Text: "false", Tree: Compile(&ql.Truth{}).Tree()} }
