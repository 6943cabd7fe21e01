package rule

import (
	"cmp"
	"slices"
	"time"

	"github.com/trellisdb/trellis/query/cond"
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
	// Values holds the caller's properties that [Rule.CallerProperties] lists, with case-folded names
	// and strings. A property is unknown if its entry is missing or zero.
	Values map[string]entity.Value
	Now    int64 // value of ${now}, in Unix milliseconds; 0 is unknown
	// Protocol13 selects the behavior of that protocol: ${now} is compared as text, even with strings
	// such as 2027-01-04T99:99:99Z, and a [ql.Skipped] value does not make a test unknown. It does not
	// affect [Rule.Condition].
	Protocol13 bool
	// Probe reports whether a value is in the set of a subquery; see [Source.Probe]. If it is nil,
	// evaluating a subquery fails.
	Probe func(c *Caller, s *Subquery, value entity.ID) (bool, error)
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

// equal returns the comparison "property = id" for each of the given IDs.
func equal(property string, ids ...entity.ID) []ql.Node {
	all := make([]ql.Node, len(ids))
	for i, id := range ids {
		all[i] = &ql.Compare{Property: property, Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: id.String()}, Stored: true}
	}
	return all
}

// variableOf describes the variable of a [ql.Caller], [ql.Member] or [ql.Attribute].
func variableOf(test ql.Node) ql.Caller {
	switch n := test.(type) {
	case *ql.Caller:
		return *n
	case *ql.Attribute:
		return ql.Caller{Variable: ql.UserProperty, Name: n.Name}
	}
	return ql.Caller{Variable: ql.Groups}
}

// IsKnown implements [cond.Variables].
func (c *Caller) IsKnown(test ql.Node) bool {
	switch v := variableOf(test); v.Variable {
	case ql.Now:
		return c.Now != 0
	case ql.UserProperty:
		return c.Values[v.Name].Class != 0
	}
	return !c.User.IsZero()
}

// Holds implements [cond.Variables].
func (c *Caller) Holds(test ql.Node, v *entity.Value) bool {
	switch n := test.(type) {
	case *ql.Member:
		return c.isMember(n.Group)
	case *ql.Attribute:
		value := c.Values[n.Name]
		return n.Op.Eval(&value, &n.Value)
	}
	n := test.(*ql.Caller)
	if n.Variable > ql.Groups {
		comparison := c.bind(n, v.Class)
		if comparison.IsTime && c.Protocol13 {
			return n.Op.Eval(v, &comparison.Value) && cond.HasUTCForm(v.String)
		}
		return cond.Satisfies(&comparison, v)
	}
	id, ok := entity.ParseID(v.String)
	if n.Variable == ql.User {
		return ok && id == c.User
	}
	return ok && slices.Contains(c.Groups, id) && c.hasRole(id, n.Roles)
}

// bind returns the comparison with the value of ${user.PROPERTY} or ${now}. The class selects the
// form of a time.
func (c *Caller) bind(n *ql.Caller, class entity.Class) ql.Compare {
	bound := ql.Compare{Property: n.Property, Op: n.Op, Stored: true, Literal: n.Op == ql.Equal}
	if n.Variable == ql.UserProperty {
		bound.Value = c.Values[n.Name]
	} else {
		bound.Value = TimeValue(c.Now+n.Offset, class)
		bound.IsTime = class == entity.StringClass
		bound.Now = n
	}
	return bound
}

// TimeValue returns a time, in Unix milliseconds, in the form in which it is compared with values
// of the given class.
func TimeValue(ms int64, class entity.Class) entity.Value {
	if class == entity.StringClass {
		return entity.Value{Class: class, String: time.UnixMilli(ms).UTC().Format("2006-01-02t15:04:05.000z")}
	}
	return entity.Value{Class: entity.NumberClass, Number: entity.Int(ms)}
}

// substitute returns a query condition that is true exactly if the rule is true for the caller.
func (r *Rule) substitute(c *Caller) ql.Node {
	return ql.MapTests(r.evaluated, true, func(n ql.Node, positive bool) ql.Node {
		switch n := n.(type) {
		case *ql.Truth, *ql.Element:
			return n
		case *ql.Compare:
			stored := *n
			stored.Stored = true
			return &stored
		case *ql.Exists:
			return &ql.Exists{Property: n.Property, Stored: true, Skipped: n.Skipped}
		case *ql.Subquery:
			s, stored := r.subquery(n), *n
			stored.Where = s.Inner.substitute(c)
			truth, constant := stored.Where.(*ql.Truth)
			isEmpty := constant && !truth.Value
			if (isEmpty && !n.Negated) || s.isUnknown(c) {
				return &ql.Truth{}
			}
			return &stored
		}
		if !c.IsKnown(n) {
			return &ql.Truth{Value: !positive}
		}
		if n, ok := n.(*ql.Caller); ok {
			return c.substitute(n)
		}
		return &ql.Truth{Value: c.Holds(n, nil)}
	})
}

// substitute returns the query condition for a comparison with a variable that has a value.
func (c *Caller) substitute(n *ql.Caller) ql.Node {
	switch {
	case n.Variable == ql.User:
		return equal(n.Property, c.User)[0]
	case n.Variable == ql.Groups:
		groups := slices.DeleteFunc(slices.Clone(c.Groups), func(id entity.ID) bool { return !c.hasRole(id, n.Roles) })
		return ql.Any(equal(n.Property, groups...)...)
	case n.Variable == ql.Now && !cond.IsSystem(n.Property):
		return ql.Any(new(c.bind(n, entity.NumberClass)), new(c.bind(n, entity.StringClass)))
	}
	return new(c.bind(n, entity.NumberClass))
}
