// Package projection implements the select list of a query. For "select name, size.w", the response
// omits all other properties of each entity and has a "list" field that contains only the selected
// values.
//
// Each entity is scanned once for all columns. Memory is reserved before values are copied, because
// a query can repeat a column thousands of times.
package projection

import (
	"slices"
	"sort"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Projection reduces entities to the selected properties.
type Projection struct {
	columns []column
	labeled bool
	paths   node
	values  []*value // the current entity's value for each distinct selected path
	list    []byte   // the "list" array without its closing bracket
	rows    int      // number of elements in list

	// The remaining fields hold temporary state that is used while one entity is scanned.
	open    []container // containers that enclose the current position, outermost first
	opened  int         // number of JSON objects and arrays entered so far
	copied  int         // total size, in bytes, of the JSON arrays built for paths that pass through an array
	reserve func(n int) error
	err     error
}

type column struct {
	label []byte // the column's quoted JSON key and a colon; empty if the query does not label its columns
	value *value
}

// node is a node in the tree of selected paths. The tree is implicit in their sorted list, so that
// a path needs no memory per segment.
type node struct {
	children []*value // values of the paths below the node, sorted by path
	offset   int      // length of the prefix that those paths share
	value    *value   // nil if no selected path terminates at this node
}

// value holds the result of evaluating one selected property path on the current entity. If the
// path passes through arrays, the result is a JSON array of all matches, with the same nesting as
// in the entity.
type value struct {
	path   string // case-folded path, followed by a dot
	text   []byte // JSON encoding of the result; nil if nothing was found
	arrays int    // number of brackets in text that are not closed yet
	at     int    // number of objects and arrays that had been entered when the last match was found
}

// container is a JSON object or array that is being scanned.
type container struct {
	number int // one-based position of the container in the order in which containers were entered
	array  bool
	arrays int // number of enclosing arrays, including the container itself
}

// Of returns the projection of a query, or nil if the query selects whole entities.
func Of(q *ql.Query) *Projection {
	if len(q.Columns) == 0 {
		return nil
	}
	p := &Projection{labeled: q.Labeled, list: []byte{'['}, columns: make([]column, len(q.Columns))}
	byPath := map[string]*value{}
	for i, c := range q.Columns {
		path := casefold.String(c.Property) + "."
		if byPath[path] == nil {
			byPath[path] = &value{path: path}
			p.values = append(p.values, byPath[path])
		}
		p.columns[i].value = byPath[path]
		if q.Labeled {
			p.columns[i].label = append(jsontext.AppendString(nil, c.Label), ':')
		}
	}
	slices.SortFunc(p.values, func(a, b *value) int { return strings.Compare(a.path, b.path) })
	p.paths.children = p.values
	return p
}

// child returns the node for a JSON object member, or false if the member is not selected. The
// member's name may contain dots.
func (n node) child(key []byte) (node, bool) {
	prefix := jsontext.Member{Key: key}.Folded() + "."
	list := n.children
	list = list[sort.Search(len(list), func(i int) bool { return list[i].path[n.offset:] >= prefix }):]
	list = list[:sort.Search(len(list), func(i int) bool { return !strings.HasPrefix(list[i].path[n.offset:], prefix) })]
	child := node{children: list, offset: n.offset + len(prefix)}
	if len(list) > 0 && len(list[0].path) == child.offset {
		child.value = list[0]
		child.children = list[1:]
	}
	return child, len(list) > 0
}

// Reduce appends the selected values of e to the projection's list of result rows. It returns a
// JSON object that contains only the selected properties of e. The object omits uuid and type,
// because a response always includes them.
//
// Before Reduce allocates memory, it calls reserve with the combined size of the list and the
// object. If reserve fails, Reduce returns that error and leaves the list unchanged.
func (p *Projection) Reduce(e *visible.Entity, typ string, reserve func(n int) error) ([]byte, error) {
	return p.ReduceStored(e.Content(), typ, reserve)
}

// ReduceStored is like [Projection.Reduce] for a caller who may read all entities and properties.
func (p *Projection) ReduceStored(e *entity.Entity, typ string, reserve func(n int) error) ([]byte, error) {
	defer func() { // The values alias a copy of the whole entity.
		for _, v := range p.values {
			*v = value{path: v.path}
		}
	}()
	p.opened = 0
	p.copied = 0
	p.reserve = reserve
	p.err = nil
	whole := wire.AppendSystem(make([]byte, 0, len(e.JSON)+len(typ)+128), e, typ)
	p.collect(whole, p.paths)
	if p.err != nil {
		return nil, p.err
	}
	row := len("[],")
	found := false
	distinct := 0
	for _, v := range p.values {
		for ; v.arrays > 0; v.arrays-- {
			v.text = append(v.text, ']')
		}
		found = found || v.text != nil
		distinct += len(v.text)
	}
	for _, c := range p.columns {
		row += len(c.label) + max(len(c.value.text), len("null")) + 1
	}
	object := min(distinct+row, len(whole))
	if p.labeled {
		object = row
	}
	if err := reserve(len(p.list) + row + object); err != nil {
		return nil, err
	}
	if found {
		p.addRow(row)
	}
	if p.labeled {
		return p.appendColumns(make([]byte, 0, row), false), nil
	}
	if reduced, _ := reduce(make([]byte, 0, object), whole, p.paths, true); len(reduced) > 0 {
		return reduced, nil
	}
	return []byte("{}"), nil
}

// addRow appends the current entity's values to the list as one row. The size argument is an upper
// bound on the row's length in bytes.
func (p *Projection) addRow(size int) {
	p.list = slices.Grow(p.list, size)
	if p.rows > 0 {
		p.list = append(p.list, ',')
	}
	p.list = p.appendColumns(p.list, true)
	p.rows++
}

// appendColumns appends the current values as an array, or as an object if they have labels. A
// missing value becomes null if nulls is set, and is omitted otherwise.
func (p *Projection) appendColumns(dst []byte, nulls bool) []byte {
	brackets := "[]"
	if p.labeled {
		brackets = "{}"
	}
	dst = append(dst, brackets[0])
	start := len(dst)
	for _, c := range p.columns {
		if c.value.text == nil && !nulls {
			continue
		}
		if len(dst) > start {
			dst = append(dst, ',')
		}
		dst = append(dst, c.label...)
		if c.value.text == nil {
			dst = append(dst, "null"...)
		}
		dst = append(dst, c.value.text...)
	}
	return append(dst, brackets[1])
}

// Mark is a position in a projection's result list. [Projection.Reset] truncates the list to that
// position.
type Mark struct{ bytes, rows int }

// Mark returns the current end of the result list.
func (p *Projection) Mark() Mark { return Mark{len(p.list), p.rows} }

// Reset removes the rows that were added after m.
func (p *Projection) Reset(m Mark) {
	p.list, p.rows = p.list[:m.bytes], m.rows
	if p.rows == 0 {
		p.list = slices.Clone(p.list) // The spare capacity is not charged.
	}
}

// Size returns the size of the result list, in bytes.
func (p *Projection) Size() int { return len(p.list) + 1 }

// Finish adds the "list" field and its row count to the response.
func (p *Projection) Finish(reply *wire.Response) {
	reply.RawField("list", append(p.list, ']'))
	reply.Count(p.rows)
}

// collect scans the JSON value at the start of text, records the matches for all selected paths
// below n, and returns the value's length.
func (p *Projection) collect(text []byte, n node) int {
	if len(n.children) == 0 || (text[0] != '{' && text[0] != '[') {
		return jsontext.ValueEnd(text)
	}
	p.opened++
	c := container{number: p.opened, array: text[0] == '['}
	if len(p.open) > 0 {
		c.arrays = p.open[len(p.open)-1].arrays
	}
	if c.array {
		c.arrays++
	}
	p.open = append(p.open, c)
	length := jsontext.Walk(text, func(key, rest []byte) int {
		if c.array {
			return p.collect(rest, n)
		}
		child, ok := n.child(key)
		if !ok {
			return 0
		}
		size := p.collect(rest, child)
		if size > 0 {
			p.found(child.value, rest[:size:size])
		}
		return size
	})
	p.open = p.open[:len(p.open)-1]
	return length
}

// found records text as a match for v. It does nothing if v is nil.
func (p *Projection) found(v *value, text []byte) {
	if v == nil || p.err != nil {
		return
	}
	arrays := p.open[len(p.open)-1].arrays
	shared := 0
	if v.text == nil && arrays == 0 {
		v.text, v.at = text, p.opened
		return
	}
	if v.text != nil {
		// The path has already matched once. Find the innermost array or object that encloses both
		// matches. If it is an array, the matches belong to different elements and both are kept.
		// If it is an object, two of its keys match the same path, and only the first match is
		// kept.
		i := len(p.open) - 1
		for p.open[i].number > v.at {
			i--
		}
		if !p.open[i].array {
			return
		}
		shared = p.open[i].arrays
	}
	p.copied += len(text) + 2*(arrays-shared) + 1
	p.err = p.reserve(len(p.list) + 2*p.copied)
	if p.err != nil {
		return
	}
	for ; v.arrays > shared; v.arrays-- {
		v.text = append(v.text, ']')
	}
	if v.text != nil {
		v.text = append(v.text, ',')
	}
	for ; v.arrays < arrays; v.arrays++ {
		v.text = append(v.text, '[')
	}
	v.text = append(v.text, text...)
	v.at = p.opened
}

// reduce appends to dst the parts of the JSON value at the start of text that match the selected
// paths below n. It appends nothing if no path matches. If top is true, it omits the "uuid" and
// "type" properties. It also returns the value's length.
func reduce(dst, text []byte, n node, top bool) ([]byte, int) {
	if text[0] != '{' && text[0] != '[' {
		return dst, jsontext.ValueEnd(text)
	}
	start := len(dst)
	length := jsontext.Walk(text, func(key, rest []byte) (size int) {
		at := len(dst)
		if key == nil {
			dst, size = reduce(append(dst, ','), rest, n, false)
			if len(dst) == at+1 {
				dst = dst[:at]
			}
			return size
		}
		child, ok := n.child(key)
		if !ok {
			return 0
		}
		if m := (jsontext.Member{Key: key}); top && (m.Is("uuid") || m.Is("type")) {
			return 0
		}
		dst = append(append(append(dst, ','), key...), ':')
		if child.value != nil {
			size = jsontext.ValueEnd(rest)
			dst = append(dst, rest[:max(size, 0)]...)
			return size
		}
		valueAt := len(dst)
		dst, size = reduce(dst, rest, child, false)
		if len(dst) == valueAt {
			dst = dst[:at]
		}
		return size
	})
	if len(dst) == start || length < 0 {
		return dst[:start], length
	}
	dst[start] = text[0]
	return append(dst, text[length-1]), length
}
