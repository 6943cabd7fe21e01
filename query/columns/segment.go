package columns

import (
	"hash/maphash"
	"math"
	"slices"
	"unsafe"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A Code identifies a list of values in a segment. Equal lists usually have the same code.
type Code = uint16

const (
	missing   Code = iota // no value
	exception             // values that the segment cannot represent
	firstCode
)

const (
	// maxUnusedEntries is the number of entries that updates can add to a segment before it must be
	// built again.
	maxUnusedEntries = storage.BlockRows
	// reusedEntries is the number of a segment's entries in which an update looks for its values.
	reusedEntries = 128
)

// Segment holds a column of the entities in one block. It is immutable. An entity's position is
// the number of older entities in the block, so it is the same in all segments of one view.
type Segment struct {
	Codes []Code // by position

	rows       Bitmap  // rows that have an entity
	exceptions Bitmap  // positions that have the code exception
	lists      Bitmap  // positions that have several values
	entries    []entry // a code is the index of the first entry of its list
	text       []byte
	built      int // number of entries before the first update
}

// entry is a compact form of a value.
type entry struct {
	bits      uint64 // a float64, a boolean, or the start and the end of a string in Segment.text
	rest      int16
	class     entity.Class
	continues bool // whether the next entry belongs to the same list
}

// Size implements [storage.Segment].
func (s *Segment) Size() int {
	return int(unsafe.Sizeof(*s)) + 2*cap(s.Codes) + int(unsafe.Sizeof(entry{}))*cap(s.entries) + cap(s.text)
}

// CodeLimit returns a number that is greater than every code.
func (s *Segment) CodeLimit() int { return len(s.entries) }

// Exceptions returns the positions whose values the segment does not have.
func (s *Segment) Exceptions() *Bitmap { return &s.exceptions }

// Lists returns the positions that have several values.
func (s *Segment) Lists() *Bitmap { return &s.lists }

// Value returns the first value of a code, or the zero value if it has none.
func (s *Segment) Value(code Code) entity.Value {
	switch e := &s.entries[code]; e.class {
	case entity.NumberClass:
		return entity.Value{Class: e.class, Number: entity.Number{Float: math.Float64frombits(e.bits), Rest: e.rest}}
	case entity.StringClass:
		text := s.Bytes(code)
		return entity.Value{Class: e.class, String: unsafe.String(unsafe.SliceData(text), len(text))}
	default:
		return entity.Value{Class: e.class, Bool: e.bits != 0}
	}
}

// Number returns the first value of a code, and reports whether it is a number.
func (s *Segment) Number(code Code) (entity.Number, bool) {
	e := &s.entries[code]
	return entity.Number{Float: math.Float64frombits(e.bits), Rest: e.rest}, e.class == entity.NumberClass
}

// Bytes returns the value of a code in a column that has only strings. The caller must not modify
// the result.
func (s *Segment) Bytes(code Code) []byte {
	bits := s.entries[code].bits
	return s.text[bits>>32 : uint32(bits)]
}

// AppendValues appends all values of a code to dst.
func (s *Segment) AppendValues(dst []entity.Value, code Code) []entity.Value {
	for more := code >= firstCode; more; code++ {
		dst = append(dst, s.Value(code))
		more = s.entries[code].continues
	}
	return dst
}

// isWorn reports whether updates have left so many unused entries that s must be built again.
func (s *Segment) isWorn() bool { return len(s.entries) > s.built+maxUnusedEntries }

// editor derives a segment from another one. It can be reused.
type editor struct {
	old       *Segment // nil if the segment is new
	next      Segment  // shares the entries and the text of old until it adds to them
	codes     [storage.BlockRows]Code
	isChanged bool
	// known is a hash table of codes, with linear probing. It has room for all rows and the reused
	// entries.
	known   [2 * storage.BlockRows]Code
	seed    maphash.Seed
	scratch []entity.Value
	rows    []uint16
}

// start begins to change old, which may be nil.
func (ed *editor) start(old *Segment) {
	ed.old = old
	ed.isChanged = old == nil
	ed.seed = maphash.MakeSeed()
	clear(ed.known[:])
	if old == nil {
		ed.next = Segment{entries: make([]entry, firstCode, 64)}
		return
	}
	ed.next = Segment{rows: old.rows, entries: slices.Clip(old.entries), text: slices.Clip(old.text), built: old.built}
	ed.rows = old.rows.Ascending(ed.rows[:0])
	for position, row := range ed.rows {
		ed.codes[row] = old.Codes[position]
	}
	for code := firstCode; int(code) < min(len(old.entries), reusedEntries); code++ {
		if !old.entries[code-1].continues {
			*ed.slot(old.AppendValues(nil, code)) = code
		}
	}
}

// slot returns the element of ed.known that has the code of a list, or that is free for it.
func (ed *editor) slot(values []entity.Value) *Code {
	var hash uint64
	for i := range values {
		hash = 31*hash + maphash.Comparable(ed.seed, values[i])
	}
	for ; ; hash++ {
		slot := &ed.known[hash%uint64(len(ed.known))]
		if *slot == missing || ed.has(*slot, values) {
			return slot
		}
	}
}

func (ed *editor) has(code Code, values []entity.Value) bool {
	ed.scratch = ed.next.AppendValues(ed.scratch[:0], code)
	return slices.Equal(ed.scratch, values)
}

// set stores the values of the entity in a row. Each row can be set once.
func (ed *editor) set(row int, c *content) {
	exists := ed.next.rows.Has(row)
	var code Code
	switch {
	case c.isException:
		code = exception
	case len(c.values) == 0:
		code = missing
	case exists && ed.has(ed.codes[row], c.values):
		return
	default:
		slot := ed.slot(c.values)
		if *slot == missing {
			*slot = ed.add(c.values)
		}
		code = *slot
	}
	ed.isChanged = ed.isChanged || !exists || ed.codes[row] != code
	ed.next.rows.Add(row)
	ed.codes[row] = code
}

// add adds the entries of a list, and returns its code.
func (ed *editor) add(values []entity.Value) Code {
	s := &ed.next
	code := Code(len(s.entries)) // #nosec G115 -- maxValues and maxUnusedEntries limit the length
	for i := range values {
		v := &values[i]
		e := entry{bits: math.Float64bits(v.Number.Float), rest: v.Number.Rest, class: v.Class, continues: i < len(values)-1}
		if v.Class == entity.StringClass {
			e.bits = uint64(len(s.text))<<32 | uint64(len(s.text)+len(v.String))
			s.text = append(s.text, v.String...)
		} else if v.Bool {
			e.bits = 1
		}
		s.entries = append(s.entries, e)
	}
	return code
}

// remove records that a row has no entity.
func (ed *editor) remove(row int) {
	ed.isChanged = ed.isChanged || ed.next.rows.Has(row)
	ed.next.rows[row/64] &^= 1 << (row % 64)
}

// finish returns the changed segment.
func (ed *editor) finish() *Segment {
	if !ed.isChanged {
		return ed.old
	}
	s := new(ed.next)
	ed.next = Segment{}
	ed.rows = s.rows.Ascending(ed.rows[:0])
	s.Codes = make([]Code, len(ed.rows))
	for position, row := range ed.rows {
		code := ed.codes[row]
		s.Codes[position] = code
		if code == exception {
			s.exceptions.Add(position)
		} else if s.entries[code].continues {
			s.lists.Add(position)
		}
	}
	if ed.old == nil {
		s.built = len(s.entries)
		s.entries = slices.Clone(s.entries)
		s.text = slices.Clone(s.text)
	}
	return s
}
