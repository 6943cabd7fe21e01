package ql

import "github.com/trellisdb/trellis/storage/entity"

// Query is a parsed query. Property names are case-folded (see casefold.String), except in the
// projection, where they keep the client's spelling.
type Query struct {
	Columns []Column // projected columns; empty for "select *"
	Labeled bool     // whether the projection has the form "select {label: property}"
	Where   Node     // filter condition; nil matches every entity
	// Direct lists the entities that follow the keyword "direct" in the query. Names keep the
	// client's spelling, and UUIDs are converted to lowercase. If Direct is not empty, the parser
	// leaves Where and Order empty.
	Direct []string
	Order  []SortKey
	// Joins has a subquery for each reference that the order or the aggregate follows. It selects the
	// targets that have one of the needed values. Only resolving the query sets it.
	Joins []*Subquery

	// Aggregate is not nil if the query returns computed rows instead of entities. Columns, Direct
	// and Order are then empty.
	Aggregate *Aggregate
	// Limit is the number in a final "limit n" clause, as the client wrote it, or empty. It is not
	// part of the canonical form.
	Limit string
	// Unparsed is the text after a complete query, which [Parse] has skipped. It is empty if that text
	// is only a limit clause. It is not part of the canonical form.
	Unparsed string
	// Exact makes the query fail if a condition or sort key cannot be evaluated. By default, the
	// property counts as missing, as in Usergrid. Exact is not part of the canonical form.
	Exact bool
	// IndexedOnly makes a property that is not indexed count as missing, as in Usergrid, or makes the
	// query fail if Exact is set. Otherwise the result does not depend on the index settings.
	// IndexedOnly is not part of the canonical form.
	IndexedOnly bool
	// Literal makes every path read the entity itself, so that declaring a reference does not change
	// the meaning of a stored query. Literal is not part of the canonical form.
	Literal bool
	// HasElement reports whether the text has "any", also in a subquery. Storing such a text needs
	// protocol 14.
	HasElement bool
	// Misleading is the error for a condition that has valid syntax but cannot mean what its author
	// expects, such as "not tags.0 = 1". The query fails with it if Exact is set.
	Misleading error
}

// Column is a projected property, spelled as the client wrote it.
type Column struct {
	Label    string // output name; empty unless Query.Labeled is true
	Property string
}

// SortKey is one element of an "order by" clause.
type SortKey struct {
	Property  string // case-folded property path
	Desc      bool
	Collation string // canonical BCP 47 language tag by which strings are sorted; may be empty
}

// Node is a node in the syntax tree of a condition. The implementations are [And], [Or], [Not],
// [Compare], [Contains], [Within], [Exists], [Search], [Near], [Subquery], [Element] and [Truth].
// Rules can also contain [Caller], [Member] and [Attribute], but not Contains, Within, Search or
// Near.
type Node interface {
	// Pos returns the position in the source text at which the condition starts, excluding any
	// enclosing parentheses.
	Pos() Position
	appendTo(dst []byte, within int) []byte
}

// Position is a location in the text of a query. Lines and columns start at 1, and columns count
// runes.
type Position struct{ Line, Column int }

// And is true if all conditions in List are true. List has at least two elements, none of which is
// an And.
type And struct {
	List []Node
	At   Position
}

// Or is true if any condition in List is true. List has at least two elements. An element can
// itself be an Or only if the parser generated that element; see the Written field.
type Or struct {
	List []Node
	At   Position
	// Written is nil if this Or appears in the query text. Otherwise the parser generated the Or
	// from a single string comparison, and Written is that comparison. List then contains one
	// comparison for each variant of the string, such as its trimmed form.
	//
	// For "a in (…)", Written is an [In], and List has one comparison for each of its values, so it
	// can have fewer than two elements.
	Written Node
}

// Not is true if Of is false. Of is never a Not, because the parser removes double negations.
type Not struct {
	Of Node
	At Position
}

// Op is a comparison operator.
type Op uint8

// These are the comparison operators. Only Equal supports wildcard patterns.
const (
	Equal Op = 1 + iota
	Less
	LessEqual
	Greater
	GreaterEqual
)

// Compare compares a property with a value. Value.String is case-folded. If Op is Equal, a string
// that contains "*" is a wildcard pattern; see [Pattern].
type Compare struct {
	Property string
	Op       Op
	Value    entity.Value
	At       Position
	// whether the comparison applies even to properties that are not indexed; true for comparisons
	// in row-level rules
	Stored bool
	// Literal is true if "*" in the value is an ordinary character, as in the list of an [In].
	Literal bool
	// Unequal is true if the comparison is the operand of the [Not] that represents "a != v".
	Unequal bool
	// Exact is the string as written if the operator is "==", which respects case. Otherwise it is
	// empty.
	Exact string
	// IsTime is true if only strings that are ISO 8601 times in UTC can match.
	IsTime bool
	// Now is the comparison with ${now} for which Value was substituted, or nil.
	Now *Caller
}

// IsProvable reports whether the order of case-folded values decides the comparison. Otherwise an
// index can only find candidates.
func (n *Compare) IsProvable() bool { return n.Exact == "" && !n.IsTime }

// Contains is a word search. Text is case-folded and trimmed. If Text contains "*", it is a single
// pattern that is matched against each word.
type Contains struct {
	Property string
	Text     string
	At       Position
}

// Within is true if the property has a location that is at most Meters away from the point (Lat,
// Lng).
type Within struct {
	Property string
	Meters   float64 // search radius; finite and non-negative
	Lat, Lng float64 // valid coordinates of the center, in degrees
	At       Position
}

// Pos implements [Node].
func (n *And) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Or) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Not) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Compare) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Contains) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Within) Pos() Position { return n.At }

// IsPattern reports whether the comparison matches a wildcard pattern.
func (n *Compare) IsPattern() bool {
	return n.Op == Equal && !n.Literal && HasWildcard(n.Value.String)
}

// In is the written form of "a in (…)". It occurs only as [Or.Written].
type In struct {
	Property string
	Values   []entity.Value
	At       Position
}

// Exists is true if an entity has a value at or below the property. It represents "a is not null".
type Exists struct {
	Property string
	Stored   bool // see [Compare]
	At       Position
	// Skipped, if it is not zero, makes the test true only for such a value. No text has this test;
	// package rule adds it when it compiles a rule.
	Skipped Skipped
}

// Skipped is a kind of value that other tests of a path cannot read.
type Skipped byte

// These constants are the kinds of [Skipped] values.
const (
	NestedArray Skipped = 1 + iota // an array directly inside an array, at or above the path
	Coordinate                     // a location whose position differs from the coordinate that the path can read
)

// Search is true if each word of Text occurs in one of the properties, ignoring case and accents.
// The last word also matches as a prefix.
type Search struct {
	Text       string   // case-folded
	Properties []string // in order of decreasing relevance
	At         Position
	// IgnoresSymbols makes every symbol end a word. The parser never sets it. It is set for a
	// collection whose search index requires it; see [entity.Settings.IgnoresSymbols].
	IgnoresSymbols bool
}

// Near is true if the property is one vector with as many dimensions as Vector. It also sorts the
// results by their distance from Vector.
type Near struct {
	Property string
	Vector   entity.Vector
	At       Position
	// IsApproximate lets the result omit some of the nearest entities. It has only one page.
	IsApproximate bool
}

// Pos implements [Node].
func (n *Near) Pos() Position { return n.At }

// Pos implements [Node].
func (n *In) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Exists) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Search) Pos() Position { return n.At }
