package rule

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// These constants identify the node kinds in an encoded tree.
const (
	kindAnd byte = 1 + iota
	kindOr
	kindNot
	kindTruth
	kindMember
	kindCaller
	kindCompare
	kindRoles
	kindSubquery

	// The following kinds occur only in version 2.
	kindExists
	kindExact
	kindAttribute
	kindGuarded
)

// These node kinds occur only in version 3.
const (
	kindReadable  byte = 14
	kindUpdatable byte = 15
	kindElement   byte = 16
)

// maxDepth is the maximum nesting depth of an encoded tree. A rule within the length limit cannot
// be nested more deeply.
const maxDepth = ql.MaxRule / 2

// Tree returns the stored encoding of the rule. It consists of a version byte followed by the root
// node. Each node is a kind byte followed by its fields:
//
//	and, or: list of nodes
//	not:     node
//	truth:   boolean (1 byte)
//	member:  group UUID (16 bytes)
//	caller:  variable (1 byte), property (string); for a property of the caller or the time, also
//	         operator (1 byte), name (string), offset (varint)
//	roles:   property (string), list of team roles (strings)
//	compare: operator (1 byte), property (string), class (1 byte), value
//	subquery: flags (negated, resolved, lookup), property, column, collection, key (strings), node
//	exists:  property
//	exact:   property, string
//	attribute: the fields of compare
//	guarded: target (string), the fields of subquery
//	readable, updatable: flags (resolved, denies orphans), property, collection, node
//	element: property, node with full paths
//
// A value is a string, a boolean (1 byte), or a number, which is encoded as its float bits
// (uvarint) and an integer remainder (varint).
func (r *Rule) Tree() string {
	c := record.Writer(nil)
	version := byte(1)
	if r.extended {
		version = entity.ExtendedRuleVersion
	}
	if r.newSyntax {
		version = entity.LatestRuleVersion
	}
	c.Version(version)
	write(&c, r.root)
	return string(c.Written())
}

// Decode decodes a rule that was encoded by [Rule.Tree]. It returns a Corrupt error if the encoding
// is invalid.
func Decode(tree string) (*Rule, error) {
	c := record.Reader([]byte(tree))
	var version byte
	c.Byte(&version)
	root := read(&c, 0)
	if !c.Done() {
		return nil, fault.New(fault.Corrupt, "malformed rule encoding")
	}
	r := Compile(root)
	r.identifySubqueries(tree)
	if r.comparisons > r.maxComparisons() {
		return nil, fault.New(fault.Corrupt, "too many comparisons in encoded rule: %d", r.comparisons)
	}
	if !r.canHaveVersion(version) || ql.NegatedInheritance(root) != nil {
		return nil, fault.New(fault.Corrupt, "malformed rule encoding")
	}
	r.extended = version == entity.ExtendedRuleVersion
	r.newSyntax = version == entity.LatestRuleVersion
	return r, nil
}

func (r *Rule) maxComparisons() int {
	if r.inherits {
		return ql.MaxExpandedComparisons
	}
	return ql.MaxComparisons
}

// canHaveVersion reports whether an encoding of the rule can start with the given version.
func (r *Rule) canHaveVersion(version byte) bool {
	switch version {
	case 1:
		return !r.newSyntax && !r.extended
	case entity.ExtendedRuleVersion:
		return !r.newSyntax
	}
	return version == entity.LatestRuleVersion
}

// DecodeCondition is like [Decode] for a condition in a command, which must not have subqueries.
func DecodeCondition(tree string) (*Rule, error) {
	r, err := Decode(tree)
	if err != nil {
		return r, err
	}
	if len(r.subqueries) > 0 {
		return nil, fault.New(fault.Corrupt, "unexpected test in encoded condition")
	}
	r.condition = r.unguarded // A condition means the same as in a query.
	return r, nil
}

func write(c *record.Codec, n ql.Node) {
	switch n := n.(type) {
	case *ql.And:
		writeList(c, kindAnd, n.List)
	case *ql.Or:
		writeList(c, kindOr, n.List)
	case *ql.Not:
		writeKind(c, kindNot)
		write(c, n.Of)
	case *ql.Truth:
		writeKind(c, kindTruth)
		c.Bool(&n.Value)
	case *ql.Member:
		writeKind(c, kindMember)
		id, _ := entity.ParseID(n.Group)
		c.Fixed(id[:])
	case *ql.Caller:
		if len(n.Roles) > 0 {
			writeKind(c, kindRoles)
			rolesFields(c, n)
			return
		}
		writeKind(c, kindCaller)
		callerFields(c, n)
	case *ql.Attribute:
		writeKind(c, kindAttribute)
		compareFields(c, &n.Op, &n.Name, &n.Value)
	case *ql.Exists:
		writeKind(c, kindExists)
		c.Text(&n.Property)
	case *ql.Compare:
		if n.Exact != "" {
			writeKind(c, kindExact)
			c.Text(&n.Property, &n.Exact)
			return
		}
		writeKind(c, kindCompare)
		compareFields(c, &n.Op, &n.Property, &n.Value)
	case *ql.Element:
		writeKind(c, kindElement)
		c.Text(&n.Property)
		write(c, n.Where)
	case *ql.Subquery:
		writeKind(c, subqueryKind(n))
		subqueryFields(c, n)
		write(c, n.Where)
	}
}

func subqueryKind(n *ql.Subquery) byte {
	switch {
	case n.Inherits == ql.Readable:
		return kindReadable
	case n.Inherits == ql.Updatable:
		return kindUpdatable
	case n.Guarded:
		return kindGuarded
	}
	return kindSubquery
}

func writeKind(c *record.Codec, kind byte) { c.Byte(&kind) }

func writeList(c *record.Codec, kind byte, list []ql.Node) {
	writeKind(c, kind)
	c.Len(len(list), 1)
	for _, n := range list {
		write(c, n)
	}
}

// read decodes one node. If the input is corrupt, it returns an arbitrary node and records the
// failure in c.
func read(c *record.Codec, depth int) ql.Node {
	var kind byte
	c.Byte(&kind)
	c.Check(depth <= maxDepth)
	switch kind {
	case kindAnd:
		return &ql.And{List: readList(c, depth)}
	case kindOr:
		return &ql.Or{List: readList(c, depth)}
	case kindNot:
		return &ql.Not{Of: read(c, depth+1)}
	case kindMember:
		var id entity.ID
		c.Fixed(id[:])
		return &ql.Member{Group: id.String()}
	case kindRoles:
		n := &ql.Caller{Op: ql.Equal, Variable: ql.Groups}
		rolesFields(c, n)
		return n
	case kindCaller:
		n := &ql.Caller{Op: ql.Equal}
		callerFields(c, n)
		return n
	case kindSubquery, kindGuarded:
		return readSubquery(c, &ql.Subquery{Guarded: kind == kindGuarded}, depth)
	case kindReadable:
		return readSubquery(c, &ql.Subquery{Inherits: ql.Readable, Column: "uuid"}, depth)
	case kindUpdatable:
		return readSubquery(c, &ql.Subquery{Inherits: ql.Updatable, Column: "uuid"}, depth)
	case kindCompare:
		n := new(ql.Compare)
		compareFields(c, &n.Op, &n.Property, &n.Value)
		n.Literal = n.IsPattern() // Rules have no patterns.
		return n
	case kindExact:
		n := &ql.Compare{Op: ql.Equal, Literal: true}
		c.Text(&n.Property, &n.Exact)
		c.Check(n.Exact != "")
		n.Value = entity.Value{Class: entity.StringClass, String: casefold.String(n.Exact)}
		return n
	case kindExists:
		n := new(ql.Exists)
		c.Text(&n.Property)
		return n
	case kindElement:
		n := new(ql.Element)
		c.Text(&n.Property)
		n.Where = read(c, depth+1)
		c.Check(isValidElement(n, 1))
		return n
	case kindAttribute:
		n := new(ql.Attribute)
		compareFields(c, &n.Op, &n.Name, &n.Value)
		return n
	}
	n := new(ql.Truth)
	c.Bool(&n.Value)
	c.Check(kind == kindTruth)
	return n
}

// readSubquery decodes the fields of n that its kind does not determine.
func readSubquery(c *record.Codec, n *ql.Subquery, depth int) ql.Node {
	subqueryFields(c, n)
	n.Where = read(c, depth+1)
	return n
}

// isValidElement reports whether a decoded "any" at the given level has only tests of its objects.
func isValidElement(n *ql.Element, level int) bool {
	valid := n.Property != "" && level <= ql.MaxElementLevels
	ql.Walk(n.Where, func(test ql.Node) {
		switch test := test.(type) {
		case *ql.Subquery:
			valid = false
		case *ql.Element:
			valid = valid && isValidElement(test, level+1)
		}
	})
	isOutside := func(path string) bool { return !strings.HasPrefix(path, n.Property+".") }
	return valid && !slices.ContainsFunc(ql.AppendProperties(nil, n.Where), isOutside)
}

func readList(c *record.Codec, depth int) []ql.Node {
	n := c.Len(0, 2)
	c.Check(n >= 2)
	list := make([]ql.Node, 0, n)
	for range n {
		list = append(list, read(c, depth+1))
	}
	return list
}

func callerFields(c *record.Codec, n *ql.Caller) {
	c.Byte((*byte)(&n.Variable))
	c.Check(n.Variable >= ql.User && n.Variable <= ql.Now)
	c.Text(&n.Property)
	if n.Variable > ql.Groups {
		operatorField(c, &n.Op)
		c.Text(&n.Name)
		c.Varint(&n.Offset)
	}
}

func operatorField(c *record.Codec, op *ql.Op) {
	c.Byte((*byte)(op))
	c.Check(*op >= ql.Equal && *op <= ql.GreaterEqual)
}

func compareFields(c *record.Codec, op *ql.Op, property *string, v *entity.Value) {
	operatorField(c, op)
	c.Text(property)
	c.Byte((*byte)(&v.Class))
	switch v.Class {
	case entity.NumberClass:
		v.Number.Fields(c)
	case entity.StringClass:
		c.Text(&v.String)
	case entity.BoolClass:
		c.Bool(&v.Bool)
	default:
		c.Check(false)
	}
}

func rolesFields(c *record.Codec, n *ql.Caller) {
	c.Text(&n.Property)
	c.TextList(&n.Roles)
	c.Check(len(n.Roles) > 0 && len(n.Roles) <= entity.MaxTeamRoles)
}

func subqueryFields(c *record.Codec, n *ql.Subquery) {
	if n.IsInherited() {
		c.Flags(&n.Resolved, &n.DeniesOrphans)
		c.Text(&n.Property, &n.Collection)
		c.Check(n.Property != "")
		return
	}
	if n.Guarded {
		c.Text(&n.Target)
	}
	c.Flags(&n.Negated, &n.Resolved, &n.Lookup)
	c.Text(&n.Property, &n.Column, &n.Collection)
	c.TextList(&n.Key)
	c.Check(n.Property != "" && (len(n.Key) > 0) == (n.Resolved && n.Column != "uuid"))
	if c.Reading() && len(n.Key) == 0 {
		n.Key = nil
	}
}
