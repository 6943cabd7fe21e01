package ql

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage/entity"
)

// These are the operator precedence levels, from lowest to highest. They determine where a
// formatted condition needs parentheses.
const (
	precLowest = iota
	precOr
	precAnd
	precNot
)

// String returns the canonical form of q. The result starts with "select", uses single spaces as
// separators, and has parentheses only where they are required. Parsing the result yields an
// equivalent query. The form must not change, because cursors are bound to it.
func (q *Query) String() string {
	dst := q.appendColumns([]byte("select "))
	switch {
	case q.Direct != nil:
		dst = append(dst, " where direct "...)
		dst = append(dst, strings.Join(q.Direct, ", ")...)
	case q.Where != nil:
		dst = append(dst, " where "...)
		dst = q.Where.appendTo(dst, precLowest)
	}
	return string(q.appendOrder(dst))
}

// Format returns the canonical form of a condition.
func Format(n Node) string { return string(n.appendTo(nil, precLowest)) }

func (q *Query) appendColumns(dst []byte) []byte {
	if q.Aggregate != nil {
		return q.Aggregate.appendOutputs(dst)
	}
	if len(q.Columns) == 0 {
		return append(dst, '*')
	}
	if q.Labeled {
		dst = append(dst, '{')
	}
	for i, c := range q.Columns {
		dst = appendSeparator(dst, i, ", ")
		if q.Labeled {
			dst = appendName(dst, c.Label)
			dst = append(dst, ": "...)
		}
		dst = appendName(dst, c.Property)
	}
	if q.Labeled {
		dst = append(dst, '}')
	}
	return dst
}

func (q *Query) appendOrder(dst []byte) []byte {
	if q.Aggregate != nil {
		return q.Aggregate.appendClauses(dst)
	}
	if len(q.Order) == 0 {
		return dst
	}
	dst = append(dst, " order by "...)
	for i, key := range q.Order {
		dst = appendSeparator(dst, i, ", ")
		dst = appendProperty(dst, key.Property)
		if key.Collation != "" {
			dst = appendString(append(dst, " collate "...), key.Collation)
		}
		if key.Desc {
			dst = append(dst, " desc"...)
		}
	}
	return dst
}

func appendSeparator(dst []byte, i int, separator string) []byte {
	if i == 0 {
		return dst
	}
	return append(dst, separator...)
}

func (n *And) appendTo(dst []byte, outerPrec int) []byte {
	return appendList(dst, n.List, " and ", precAnd, outerPrec)
}

func (n *Or) appendTo(dst []byte, outerPrec int) []byte {
	if n.Written != nil {
		return n.Written.appendTo(dst, outerPrec)
	}
	return appendList(dst, n.List, " or ", precOr, outerPrec)
}

// appendList appends the operands of an And or an Or. It adds parentheses if the enclosing operator
// has higher precedence.
func appendList(dst []byte, list []Node, separator string, prec, outerPrec int) []byte {
	if outerPrec > prec {
		dst = append(dst, '(')
	}
	for i, n := range list {
		dst = appendSeparator(dst, i, separator)
		dst = n.appendTo(dst, prec)
	}
	if outerPrec > prec {
		dst = append(dst, ')')
	}
	return dst
}

func (n *Not) appendTo(dst []byte, _ int) []byte {
	operand := n.Of
	if or, ok := operand.(*Or); ok && or.Written != nil {
		operand = or.Written
	}
	if c, ok := operand.(*Compare); ok && c.Unequal {
		return appendValue(append(appendProperty(dst, c.Property), " != "...), c.Value)
	}
	return n.Of.appendTo(append(dst, "not "...), precNot)
}

func (n *Compare) appendTo(dst []byte, _ int) []byte {
	switch {
	case n.Unequal:
		return (&Not{Of: n}).appendTo(append(dst, "not "...), precNot)
	case n.Exact != "":
		return appendString(append(appendProperty(dst, n.Property), " == "...), n.Exact)
	case n.Literal && HasWildcard(n.Value.String):
		return (&In{Property: n.Property, Values: []entity.Value{n.Value}}).appendTo(dst, precNot)
	}
	dst = appendProperty(dst, n.Property)
	dst = append(dst, ' ')
	dst = append(dst, n.Op.String()...)
	dst = append(dst, ' ')
	return appendValue(dst, n.Value)
}

func (n *Contains) appendTo(dst []byte, _ int) []byte {
	dst = appendProperty(dst, n.Property)
	dst = append(dst, " contains "...)
	return appendString(dst, n.Text)
}

func (n *Within) appendTo(dst []byte, _ int) []byte {
	dst = appendProperty(dst, n.Property)
	dst = append(dst, " within "...)
	dst = appendFloat(dst, n.Meters)
	dst = append(dst, " of "...)
	dst = appendFloat(dst, n.Lat)
	dst = append(dst, ", "...)
	return appendFloat(dst, n.Lng)
}

func (n *Truth) appendTo(dst []byte, _ int) []byte { return strconv.AppendBool(dst, n.Value) }

func (n *Caller) appendTo(dst []byte, _ int) []byte {
	dst = append(appendProperty(dst, n.Property), " "+n.Op.String()+" "...)
	switch {
	case len(n.Roles) > 0:
		return append(dst, rolesPrefix+strings.Join(n.Roles, ",")+"}"...)
	case n.Variable == UserProperty:
		return append(dst, userPrefix+n.Name+"}"...)
	case n.Offset < 0:
		return fmt.Appendf(dst, "${now - %d}", -n.Offset)
	case n.Offset > 0:
		return fmt.Appendf(dst, "${now + %d}", n.Offset)
	}
	return append(dst, n.Variable.String()...)
}

func (n *Attribute) appendTo(dst []byte, _ int) []byte {
	dst = append(dst, userPrefix+n.Name+"} "...)
	if n.Op == Equal && HasWildcard(n.Value.String) {
		return append(appendValue(append(dst, "in ("...), n.Value), ')')
	}
	return appendValue(append(dst, n.Op.String()+" "...), n.Value)
}

func (n *Member) appendTo(dst []byte, _ int) []byte {
	dst = append(dst, Groups.String()...)
	dst = append(dst, " = "...)
	return appendString(dst, n.Group)
}

// String returns the operator as a symbol.
func (o Op) String() string {
	switch o {
	case Less:
		return "<"
	case LessEqual:
		return "<="
	case Greater:
		return ">"
	case GreaterEqual:
		return ">="
	}
	return "="
}

func appendValue(dst []byte, v entity.Value) []byte {
	switch v.Class {
	case entity.NumberClass:
		return AppendNumber(dst, v.Number)
	case entity.BoolClass:
		return strconv.AppendBool(dst, v.Bool)
	}
	return appendString(dst, v.String)
}

// AppendNumber appends an integer without loss of precision, and any other number as a float.
func AppendNumber(dst []byte, n entity.Number) []byte {
	if n.Rest != 0 {
		return strconv.AppendInt(dst, int64(n.Float)+int64(n.Rest), 10)
	}
	return appendFloat(dst, n.Float)
}

// appendFloat appends the shortest decimal representation of f. A whole number in the range of
// int64 is formatted as an integer.
func appendFloat(dst []byte, f float64) []byte {
	if f == math.Trunc(f) && f >= -1<<63 && f < 1<<63 {
		return strconv.AppendInt(dst, int64(f), 10)
	}
	return strconv.AppendFloat(dst, f, 'g', -1, 64)
}

// appendString appends s as a quoted string. It escapes only quotes, backslashes and control
// characters.
func appendString(dst []byte, s string) []byte { return appendQuoted(dst, s, '\'') }

func appendQuoted(dst []byte, s string, quote byte) []byte {
	dst = append(dst, quote)
	for _, r := range s {
		switch {
		case r == rune(quote) || r == '\\':
			dst = append(dst, '\\', byte(r))
		case r < ' ' || r == 0x7f:
			dst = append(dst, `\u00`...)
			dst = append(dst, hexDigits[r>>4], hexDigits[r&15])
		default:
			dst = append(dst, string(r)...)
		}
	}
	return append(dst, quote)
}

const hexDigits = "0123456789abcdef"

// appendProperty appends a property of a condition or sort key, in double quotes if necessary.
func appendProperty(dst []byte, name string) []byte {
	if l := (lexer{rest: name}); isProperty(l.scan().kind) && l.rest == "" && spaceLen(name) == 0 {
		return append(dst, name...)
	}
	return appendQuoted(dst, name, '"')
}

// appendName is like appendProperty, but for positions in which no keyword can be a name.
func appendName(dst []byte, name string) []byte {
	if keyword(casefold.String(name)) != tokName && !casefold.Equal(name, "order") {
		return appendQuoted(dst, name, '"')
	}
	return appendProperty(dst, name)
}

func (n *In) appendTo(dst []byte, _ int) []byte {
	dst = append(appendName(dst, n.Property), " in ("...)
	for i, value := range n.Values {
		dst = appendValue(appendSeparator(dst, i, ", "), value)
	}
	return append(dst, ')')
}

func (n *Exists) appendTo(dst []byte, _ int) []byte {
	if n.Skipped != 0 {
		return append(appendName(dst, n.Property), " is unreadable"...)
	}
	return append(appendName(dst, n.Property), " is not null"...)
}

func (n *Search) appendTo(dst []byte, _ int) []byte {
	dst = appendString(append(dst, "search("...), n.Text)
	for _, property := range n.Properties {
		dst = appendProperty(append(dst, ", "...), property)
	}
	return append(dst, ')')
}

func (n *Near) appendTo(dst []byte, _ int) []byte {
	dst = append(append(append(appendProperty(dst, n.Property), " near '"...), n.Vector.String()...), '\'')
	if n.IsApproximate {
		dst = append(dst, " approximately"...)
	}
	return dst
}
