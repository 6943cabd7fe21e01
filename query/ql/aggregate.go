package ql

import (
	"archive/zip"
	_ "embed"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
)

// Aggregate describes the rows that an aggregate query computes.
type Aggregate struct {
	Outputs []Output
	Order   []OutputOrder
}

// Output is a column of an [Aggregate].
type Output struct {
	Name     string // name in the result, as the client spelled it
	Func     Func
	Property string // case-folded property path; empty for [Count]
	Zone     string // IANA time zone of a period; empty means UTC
}

// OutputOrder is one element of the "order by" clause of an [Aggregate].
type OutputOrder struct {
	Output int // index in Aggregate.Outputs
	Desc   bool
}

// Func is the function that computes an [Output].
type Func uint8

// These are the functions. [Value] and the periods, from Hour to Year, define the groups. The
// others are computed for each group.
const (
	Value Func = iota // the property's value
	Hour
	Day
	Week
	Month
	Year
	Count
	Sum
	Avg
	Min
	Max
)

var funcNames = []string{"", "hour", "day", "week", "month", "year", "count", "sum", "avg", "min", "max"}

// Groups reports whether the function defines groups instead of being computed for each group.
func (f Func) Groups() bool { return f < Count }

// Limits on an [Aggregate].
const (
	maxComputed = 16
	// MaxGrouping is the maximum number of outputs that define groups.
	MaxGrouping = 3
)

// zoneArchive is the IANA time zone database, which is in the public domain. [time.LoadLocation]
// prefers the host's copy, with which nodes could return different results.
//
//go:generate cp $GOROOT/lib/time/zoneinfo.zip .
//go:embed zoneinfo.zip
var zoneArchive string

var zoneFiles = sync.OnceValues(func() (*zip.Reader, error) {
	return zip.NewReader(strings.NewReader(zoneArchive), int64(len(zoneArchive)))
})

var zones sync.Map // *time.Location by name; the number of valid names is small

// Location returns the time zone of a period, or false if its name is unknown.
func (o *Output) Location() (*time.Location, bool) {
	if known, ok := zones.Load(o.Zone); ok {
		return known.(*time.Location), true
	}
	// Reject "Local", which differs between nodes, and other spellings of a file's path.
	if o.Zone == "" {
		return time.UTC, true
	}
	files, err := zoneFiles()
	if err != nil {
		return nil, false
	}
	data, err := fs.ReadFile(files, o.Zone)
	if err != nil {
		return nil, false
	}
	name := strings.Clone(o.Zone) // The cache must not retain the text of the query.
	zone, err := time.LoadLocationFromTZData(name, data)
	if err == nil {
		zones.Store(name, zone)
	}
	return zone, err == nil
}

// function returns the function that the current token calls, or [Value] if there is no call. In
// "select sum (a = 1)", the parenthesis starts a condition instead.
func (p *parser) function() Func {
	ahead := p.lex
	if p.tok.kind != tokName || ahead.scan().kind != tokOpen {
		return Value
	}
	if argument := ahead.scan().kind; argument != tokClose {
		if next := ahead.scan().kind; next != tokClose && next != tokComma {
			return Value
		}
	}
	return Func(max(0, slices.Index(funcNames, casefold.String(p.tok.text))))
}

// startsAggregate reports whether the select list at the current token contains a function that is
// computed for each group.
func (p *parser) startsAggregate() bool {
	for ahead := *p; ahead.function().Groups(); {
		if _, err := ahead.output(); err != nil {
			return false
		}
		if !ahead.accept(tokComma) {
			return false
		}
	}
	return true
}

// aggregate parses the rest of an aggregate query, after "select":
//
//	aggregate = output { "," output } [ [ "where" ] disjunction ] [ "group by" names ]
//	    [ "order by" names ] [ "limit" number ] .
func (p *parser) aggregate() (q *Query, err error) {
	a := &Aggregate{}
	q, p.strict = &Query{Aggregate: a}, true
	for more := true; more; more = p.accept(tokComma) {
		first := p.tok
		o, err := p.output()
		if err != nil {
			return nil, err
		}
		if a.find(o.Name) >= 0 {
			return nil, tokenError(first, fault.QueryParse, "repeats the name of another column; rename it with as")
		}
		a.Outputs = append(a.Outputs, o)
		if n := a.grouping(); n > MaxGrouping || len(a.Outputs)-n > maxComputed {
			return nil, tokenError(first, fault.IllegalArgument, "exceeds the limit of 16 aggregate columns and 3 grouping columns")
		}
	}
	if p.accept(tokWhere) || (!p.atGroupBy() && p.startsCondition()) {
		if q.Where, err = p.disjunction(); err != nil {
			return nil, err
		}
	}
	if err := p.groupBy(a); err != nil {
		return nil, err
	}
	for more := p.accept(tokOrderBy); more; more = p.accept(tokComma) {
		name := p.tok
		i, err := p.outputName(a)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(a.Order, func(o OutputOrder) bool { return o.Output == i }) {
			return nil, tokenError(name, fault.QueryParse, "is already a sort key")
		}
		a.Order = append(a.Order, OutputOrder{Output: i, Desc: p.direction()})
	}
	return q, p.ignored(q)
}

// find returns the index of the output with the given name, ignoring case, or -1.
func (a *Aggregate) find(name string) int {
	return slices.IndexFunc(a.Outputs, func(o Output) bool { return casefold.Equal(o.Name, name) })
}

// grouping returns the number of outputs that define groups.
func (a *Aggregate) grouping() (n int) {
	for i := range a.Outputs {
		if a.Outputs[i].Func.Groups() {
			n++
		}
	}
	return n
}

// output parses the following production:
//
//	output = ( name | "count" "(" "*" ")" | function "(" property [ "," string ] ")" )
//	         [ "as" name ] .
func (p *parser) output() (o Output, err error) {
	o.Func = p.function()
	if o.Func == Value {
		o.Name, err = p.name()
		o.Property = casefold.String(o.Name)
	} else {
		o.Name = funcNames[o.Func]
		err = p.arguments(&o)
	}
	if err != nil {
		return o, err
	}
	if p.acceptWord("as") {
		o.Name, err = p.name()
	}
	return o, err
}

// arguments parses a function call and stores its arguments in o.
func (p *parser) arguments(o *Output) (err error) {
	p.take()
	p.take()
	if o.Func != Count {
		o.Property, err = p.property()
	} else if !p.accept(tokStar) {
		err = tokenError(p.tok, fault.QueryParse, "cannot be parsed. Write count(*)")
	}
	if err != nil {
		return err
	}
	if o.Func.Groups() && p.accept(tokComma) {
		zone, err := p.expect(tokString)
		if err != nil {
			return err
		}
		o.Zone = unquote(zone.text)
	}
	_, err = p.expect(tokClose)
	return err
}

func (p *parser) atGroupBy() bool {
	ahead := p.lex
	return p.atWord("group") && ahead.scan().is("by")
}

// groupBy parses the "group by" clause, which must list exactly the outputs that define groups. It
// also checks their time zones.
func (p *parser) groupBy(a *Aggregate) error {
	var listed []int
	for more := p.atGroupBy() && p.accept(tokName) && p.accept(tokName); more; more = p.accept(tokComma) {
		name := p.tok
		i, err := p.outputName(a)
		if err != nil {
			return err
		}
		if !a.Outputs[i].Func.Groups() || slices.Contains(listed, i) {
			return tokenError(name, fault.QueryParse, "must be a property or a period, and must appear once in group by")
		}
		listed = append(listed, i)
	}
	for i := range a.Outputs {
		o := &a.Outputs[i]
		if _, known := o.Location(); !known {
			return fault.New(fault.IllegalArgument, "unknown time zone %.64q; use an IANA name such as 'Europe/Oslo'", o.Zone)
		}
		if o.Func.Groups() && !slices.Contains(listed, i) {
			return fault.New(fault.QueryParse, "The query cannot be parsed. The column '%s' must be listed in group by, at %s", shorten(o.Name), p.tok.at)
		}
	}
	return nil
}

// outputName parses the name of an output and returns its index.
func (p *parser) outputName(a *Aggregate) (int, error) {
	first := p.tok
	name, err := p.name()
	if err != nil {
		return 0, err
	}
	if p.tok.kind == tokOpen {
		return 0, tokenError(first, fault.QueryParse, "must be the name of a column, without arguments")
	}
	i := a.find(name)
	if i < 0 {
		return 0, tokenError(first, fault.QueryParse, "is not the name of a selected column")
	}
	return i, nil
}

// appendOutputs appends the select list.
func (a *Aggregate) appendOutputs(dst []byte) []byte {
	for i, o := range a.Outputs {
		dst = appendSeparator(dst, i, ", ")
		switch o.Func {
		case Value:
			dst = appendName(dst, o.Property)
		case Count:
			dst = append(dst, "count(*)"...)
		default:
			dst = appendProperty(append(dst, funcNames[o.Func]+"("...), o.Property)
			if o.Zone != "" {
				dst = appendString(append(dst, ", "...), o.Zone)
			}
			dst = append(dst, ')')
		}
		dst = appendName(append(dst, " as "...), o.Name)
	}
	return dst
}

// appendClauses appends the "group by" and "order by" clauses.
func (a *Aggregate) appendClauses(dst []byte) []byte {
	separator := " group by "
	for _, o := range a.Outputs {
		if o.Func.Groups() {
			dst = appendName(append(dst, separator...), o.Name)
			separator = ", "
		}
	}
	separator = " order by "
	for _, key := range a.Order {
		dst = appendName(append(dst, separator...), a.Outputs[key.Output].Name)
		separator = ", "
		if key.Desc {
			dst = append(dst, " desc"...)
		}
	}
	return dst
}
