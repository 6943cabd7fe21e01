package query

import (
	"bytes"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// usable returns the named property if its index can be used. Otherwise it returns a substitute
// term for any comparison on the property. If queries treat the property as missing, the substitute
// matches nothing. If the property's index is incomplete, the substitute forces each entity to be
// loaded and evaluated.
func (c *catalog) usable(name string) (*property, *term) {
	p := c.property(name)
	switch {
	case !p.covered:
		return nil, constant(false)
	case !p.usable:
		return nil, &term{kind: opaque}
	case !p.hasID:
		return nil, constant(false)
	}
	return p, nil
}

func (c *catalog) compare(n *ql.Compare) *term {
	if n.Exact != "" && n.Exact != n.Value.String && cond.IsSystem(n.Property) { // Their values are in lowercase.
		return constant(false)
	}
	switch n.Property {
	case "type":
		return constant(c.matchesType(n))
	case "uuid":
		return c.compareID(n)
	case "created":
		return c.compareTime(n, keys.PropCreated)
	case "modified":
		return c.compareTime(n, keys.PropModified)
	}
	if n.Stored && !c.property(n.Property).covered {
		return &term{kind: opaque}
	}
	p, fallback := c.usable(n.Property)
	if fallback != nil {
		return fallback
	}
	prefix := keys.AppendOrdered(nil, c.search.view.Partition(), c.search.req.App, c.storage, p.id)
	if n.IsPattern() {
		return c.patternTerm(p, prefix, n.Value.String)
	}
	if n.IsTime && n.Op == ql.Equal {
		return &term{kind: opaque}
	}
	if n.IsTime {
		n = widenTime(n)
	}
	encoded := keys.AppendValue(nil, &n.Value)
	l := &leaf{index: p.name, property: p, inexact: isTruncated(encoded) || !n.IsProvable()}
	l.bounds = func(prefix []byte, descending bool) keyRange { return valueRange(prefix, n.Op, &n.Value, descending) }
	if n.Op == ql.Equal {
		l.run = slices.Concat(prefix, encoded)
		l.equal = &n.Value
		return &term{kind: atRun, leaf: l}
	}
	l.ranges = []keyRange{l.bounds(prefix, false)}
	return &term{kind: inRanges, leaf: l}
}

// widenTime returns an inequality whose range has every form of the times that satisfy n.
func widenTime(n *ql.Compare) *ql.Compare {
	wide := *n
	low, high := cond.TimeBounds(n.Value.String)
	if n.Op == ql.Less || n.Op == ql.LessEqual {
		wide.Op, wide.Value.String = ql.LessEqual, high
	} else {
		wide.Op, wide.Value.String = ql.GreaterEqual, low
	}
	return &wide
}

// valueRange returns the range of index keys under prefix whose values satisfy a comparison with v
// using the operator op. If v is too long to be stored in full in the index, the range includes all
// values with the same truncated encoding.
func valueRange(prefix []byte, op ql.Op, v *entity.Value, descending bool) keyRange {
	encoded := keys.AppendValue(nil, v)
	class := encoded[0]
	truncated := isTruncated(encoded)
	if descending {
		invert(encoded[1:])
		switch op {
		case ql.Less:
			op = ql.Greater
		case ql.LessEqual:
			op = ql.GreaterEqual
		case ql.Greater:
			op = ql.Less
		case ql.GreaterEqual:
			op = ql.LessEqual
		}
	}
	if truncated && op == ql.Less {
		op = ql.LessEqual
	}
	if truncated && op == ql.Greater {
		op = ql.GreaterEqual
	}
	key := slices.Concat(prefix, encoded)
	r := keyRange{lower: append(bytes.Clone(prefix), class), upper: append(bytes.Clone(prefix), class+1)}
	switch op {
	case ql.Less:
		r.upper = key
	case ql.LessEqual:
		r.upper = keys.Successor(key)
	case ql.Greater:
		r.lower = keys.Successor(key)
	case ql.GreaterEqual:
		r.lower = key
	case ql.Equal:
		r.lower, r.upper = key, keys.Successor(key)
	}
	return r
}

// isTruncated reports whether an encoded value is a truncated string.
func isTruncated(encoded []byte) bool {
	return encoded[0] == keys.ClassString && encoded[len(encoded)-1] == truncatedEnd
}

// patternTerm returns the term for a comparison with a wildcard pattern.
func (c *catalog) patternTerm(p *property, prefix []byte, text string) *term {
	pattern := ql.NewPattern(text)
	head := pattern.Prefix()
	l := &leaf{index: p.name, property: p}
	bounds := func(prefix []byte, descending bool) keyRange {
		key := keys.AppendPrefix(bytes.Clone(prefix), head)
		if descending {
			invert(key[len(prefix)+1:])
		}
		return keyRange{lower: key, upper: keys.Successor(key)}
	}
	l.ranges = []keyRange{bounds(prefix, false)}
	if text == head+"*" {
		l.bounds = bounds
		l.inexact = len(head)+strings.Count(head, "\x00") > keys.MaxValue
		return &term{kind: inRanges, leaf: l}
	}
	l.property = nil
	l.inexact = true // The index can yield false matches, because some of its entries may be truncated.
	l.test = func(key, _ []byte) verdict {
		return matches(&pattern, key[len(prefix)+1:len(key)-8])
	}
	return &term{kind: inRanges, leaf: l}
}

// matches tests a pattern against a string in its index encoding, without the leading byte that
// identifies the value's type. If the string is truncated or contains zero bytes, the result is
// inconclusive and the entity itself must be evaluated.
func matches(pattern *ql.Pattern, encoded []byte) verdict {
	if len(encoded) < 2 || encoded[len(encoded)-1] == truncatedEnd {
		return maybe
	}
	text := encoded[:len(encoded)-2]
	switch {
	case bytes.IndexByte(text, 0) >= 0:
		return maybe
	case pattern.Match(unsafeString(text)):
		return yes
	}
	return no
}

// matchesType evaluates a comparison with the "type" property, which is the same for all entities
// in the collection.
func (c *catalog) matchesType(n *ql.Compare) bool {
	typ := entity.Value{Class: entity.StringClass, String: casefold.String(c.search.req.From.Type)}
	if n.IsPattern() {
		pattern := ql.NewPattern(n.Value.String)
		return pattern.Match(typ.String)
	}
	return n.Op.Eval(&typ, &n.Value)
}

func (c *catalog) compareID(n *ql.Compare) *term {
	if n.Value.Class != entity.StringClass {
		return constant(false)
	}
	if n.Op != ql.Equal || n.IsPattern() {
		return &term{kind: opaque}
	}
	id, ok := entity.ParseID(n.Value.String)
	if !ok {
		return constant(false)
	}
	s := c.search
	end, found, err := storage.LocateID(s.view, s.req.App, id)
	switch {
	case s.fail(err) || s.fail(s.meter.add(1)):
	case found && end.Collection == c.collection:
		return &term{kind: listed, leaf: &leaf{index: "uuid", ranks: []uint64{s.order.rank(end.Seq)}}}
	// Return the same kind of term for an unknown UUID as for an existing one, so that the query
	// plan does not reveal whether a hidden entity exists.
	case s.meter.restricted:
		return &term{kind: listed, leaf: &leaf{index: "uuid"}}
	}
	return constant(false)
}

// times maps the IDs of the "created" and "modified" properties to their names. Every entity has
// exactly one value for each of these properties.
var times = map[entity.PropertyID]string{keys.PropCreated: "created", keys.PropModified: "modified"}

func (c *catalog) compareTime(n *ql.Compare, id entity.PropertyID) *term {
	switch {
	case n.Value.Class != entity.NumberClass:
		return constant(false)
	case !c.indexed():
		return &term{kind: opaque}
	}
	p := c.known[times[id]]
	if p == nil {
		p = &property{name: times[id], covered: true, usable: true, hasID: true, id: id, counted: true, stats: storage.PropertyStats{With: c.entityCount()}}
		c.known[p.name] = p
	}
	l := &leaf{index: p.name, property: p}
	l.bounds = func(prefix []byte, descending bool) keyRange { return valueRange(prefix, n.Op, &n.Value, descending) }
	l.ranges = []keyRange{l.bounds(keys.AppendOrdered(nil, c.search.view.Partition(), c.search.req.App, c.storage, id), false)}
	return &term{kind: inRanges, leaf: l}
}

func (c *catalog) contains(n *ql.Contains) *term {
	switch n.Property {
	case "type", "uuid":
		return &term{kind: opaque}
	case "created", "modified":
		return constant(false)
	}
	p, fallback := c.usable(n.Property)
	if fallback != nil {
		return fallback
	}
	if !c.settings.HasWords(p.name) {
		return &term{kind: opaque}
	}
	w := wordIndex{
		property: p.name,
		name:     p.name + " words",
		words:    keys.AppendWords(nil, c.search.view.Partition(), c.search.req.App, c.storage, p.id),
		values:   keys.AppendOrdered(nil, c.search.view.Partition(), c.search.req.App, c.storage, p.id),
	}
	if ql.HasWildcard(n.Text) {
		return w.patternTerm(n.Text)
	}
	some := &term{kind: anyOf}
	seen := map[string]bool{}
	for _, part := range index.Parts(nil, n.Text) {
		if !seen[part.Text] {
			seen[part.Text], some.parts = true, append(some.parts, w.part(&part)...)
		}
	}
	switch len(some.parts) {
	case 0:
		return constant(false)
	case 1:
		return some.parts[0]
	}
	return some
}

// wordIndex identifies the two indexes in which to search for the words of a property: the word
// index, and the ordered index of whole values. Both are needed because a value that is a single
// word is stored only in the ordered index; see [index.IsWord].
type wordIndex struct {
	property      string
	name          string // name of the word index in query plans
	words, values []byte // key prefixes of the word index and the ordered index
}

// part returns the index lookups that together find every entity containing one part of a search
// string. A part is either a word or, in a script that is written without spaces (such as Thai), a
// sequence of letters. The lookups for a sequence of letters can yield false matches, because the
// index does not record whether the letters are adjacent.
func (w *wordIndex) part(part *index.Part) []*term {
	entries, isPrefix := part.Entries()
	if isPrefix {
		return []*term{{kind: inRanges, leaf: w.prefixLeaf(entries[0])}, w.whole(part.Text)}
	}
	all := &term{kind: allOf}
	slices.Sort(entries)
	for _, word := range slices.Compact(entries) {
		run := keys.AppendWord(bytes.Clone(w.words), word)
		inexact := run[len(run)-1] == truncatedEnd || len(part.Graphemes) > 1
		all.parts = append(all.parts, &term{kind: atRun, leaf: &leaf{index: w.name, run: run, inexact: inexact}})
	}
	if len(part.Graphemes) > 1 {
		return []*term{all}
	}
	return []*term{all.parts[0], w.whole(part.Text)}
}

// whole returns the index lookup that finds strings consisting of exactly the given word.
func (w *wordIndex) whole(word string) *term {
	run := keys.AppendValue(bytes.Clone(w.values), &entity.Value{Class: entity.StringClass, String: word})
	return &term{kind: atRun, leaf: &leaf{index: w.property, run: run, inexact: isTruncated(run[len(w.values):])}}
}

// prefixLeaf returns the index lookup that finds all words that start with text.
func (w *wordIndex) prefixLeaf(text string) *leaf {
	lower := keys.AppendWordPrefix(bytes.Clone(w.words), text)
	return &leaf{index: w.name, ranges: []keyRange{{lower: lower, upper: keys.Successor(lower)}}, inexact: true}
}

// patternTerm returns the term for a word search with wildcards.
func (w *wordIndex) patternTerm(text string) *term {
	pattern := ql.NewPattern(text)
	head := pattern.Prefix()
	if parts := index.Parts(nil, head); len(parts) == 1 && parts[0].Text == head {
		head = parts[0].TermPrefix()
	}
	l := w.prefixLeaf(head)
	lower := keys.AppendPrefix(bytes.Clone(w.values), head)
	l.ranges = append(l.ranges, keyRange{lower: lower, upper: keys.Successor(lower)})
	l.test = func(key, _ []byte) verdict {
		word := key[len(w.words) : len(key)-8]
		if keys.KindOf(key) == keys.KindOrdered {
			word = word[1:] // Skip the leading byte, which identifies the value's type.
			if text := word[:len(word)-2]; hasSeparator(text) || (word[len(word)-1] != truncatedEnd && !index.IsWord(unsafeString(text))) {
				// Skip a string that is not a single word, because its words have their own entries
				// in the word index.
				return no
			}
		}
		if index.InRun(unsafeString(word)) {
			return maybe
		}
		return matches(&pattern, word)
	}
	return &term{kind: inRanges, leaf: l}
}

// hasSeparator reports whether a space proves that a string with the given prefix is not a single
// word. Leading white space proves nothing, because it forms one word with a following letter that
// extends the previous character, such as U+FF9E.
func hasSeparator(prefix []byte) bool {
	first, _ := utf8.DecodeRune(prefix)
	return bytes.IndexByte(prefix, ' ') >= 0 && !unicode.IsSpace(first)
}

// coverCells is the maximum number of S2 cells used to cover a circle.
const coverCells = 12

func (c *catalog) within(n *ql.Within) *term {
	if cond.IsSystem(n.Property) {
		return constant(false)
	}
	points := c.unindexedPoints(n.Property)
	indexed := c.withinIndex(n)
	if points == nil {
		c.checkShapes(n.Property)
		return indexed
	}
	c.search.lacksPoints = true
	switch {
	case points.kind == opaque || indexed.kind == opaque:
		return &term{kind: opaque}
	case indexed.kind == nothing:
		return points
	}
	return &term{kind: anyOf, parts: []*term{indexed, points}}
}

// withinIndex returns the term for the matching locations in a property's geo index.
func (c *catalog) withinIndex(n *ql.Within) *term {
	p, fallback := c.usable(n.Property)
	if fallback != nil {
		return fallback
	}
	// Yield to other queries, because computing the S2 cells for a circle is slow and a query can
	// contain hundreds of circles.
	if c.search.fail(c.search.meter.yield()) {
		return constant(false)
	}
	return &term{kind: inRanges, leaf: c.circle(p, n, n.Meters)}
}

// circle returns the index lookup that finds the locations within the given number of meters of the
// center specified by n.
func (c *catalog) circle(p *property, n *ql.Within, meters float64) *leaf {
	prefix := keys.AppendGeo(nil, c.search.view.Partition(), c.search.req.App, c.storage, p.id)
	l := &leaf{index: p.name + " geo", circle: n}
	for _, cells := range index.Cover(n.Lat, n.Lng, meters, coverCells) {
		l.ranges = append(l.ranges, keyRange{
			lower: keys.AppendCell(bytes.Clone(prefix), cells.Lo), upper: keys.Successor(keys.AppendCell(bytes.Clone(prefix), cells.Hi))})
	}
	maxDistance := cond.Millimeters(meters)
	l.test = func(_, value []byte) verdict {
		lat, lng, ok := keys.DecodePoint(value)
		if ok && float64(index.Distance(n.Lat, n.Lng, lat, lng)) <= maxDistance {
			return yes
		}
		return no
	}
	return l
}

// exists returns the term for "is not null". The values below a property, and its locations, are in
// other indexes, so each entity must be evaluated.
func (c *catalog) exists(n *ql.Exists) *term {
	if cond.IsSystem(n.Property) {
		return constant(true)
	}
	return &term{kind: opaque}
}
