package jsontext

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
)

// change is the update that a patch makes to one property.
type change struct {
	Member
	name string
	done bool // whether Merge has found the property in the object being patched
}

// mapThreshold is the number of patch members above which lookups use a map instead of a linear
// search.
const mapThreshold = 8

const maxRepeated = 8 << 20 // exceeds the size of any entity

// Merger applies patches to JSON objects, reusing its memory between calls. The zero value is ready
// to use.
type Merger struct {
	// Bounded rejects a merge that repeats more than maxRepeated bytes for duplicate names.
	Bounded bool

	changes []change
	byName  map[string]int // index into changes by case-folded name; used only for large patches
}

// Merge applies patch to the top level of stored and returns a new object. Both arguments must be
// compact JSON objects. Names are matched case-insensitively, and existing properties keep their
// spelling and position. A value of null or "" deletes a property unless it is listed in required.
// If the patch repeats a name, the first spelling and the last value are used. Values are copied
// verbatim.
func (m *Merger) Merge(stored, patch []byte, required []string) ([]byte, error) {
	return m.MergeSpellings(stored, patch, required, nil)
}

// MergeSpellings is like [Merger.Merge], but calls respell, if it is not nil, for each member of
// patch that sets a stored property under another spelling. If respell returns true, the property
// takes the member's spelling. If it returns an error, so does MergeSpellings.
func (m *Merger) MergeSpellings(stored, patch []byte, required []string, respell func(Member) (bool, error)) ([]byte, error) {
	defer m.release()
	if err := m.read(patch); err != nil {
		return nil, err
	}
	merged := BuildObject(make([]byte, 0, len(stored)+len(patch)))
	o := NewObject(stored)
	left := len(patch) + maxRepeated
	for p, ok := o.Next(); ok; p, ok = o.Next() {
		if c := m.find(p); c != nil {
			c.done = true
			if !IsEmpty(c.Value) {
				left -= len(c.Value)
				if left < 0 && m.Bounded {
					return nil, fault.Replicated(fault.EntityTooLarge, "entity is too large after replacing its duplicate properties")
				}
				p.Value = c.Value
				if respell != nil && !bytes.Equal(p.Key, c.Key) && !p.IsExactly(c.Name()) {
					if replace, err := respell(c.Member); err != nil {
						return nil, err
					} else if replace {
						p.Key = c.Key
					}
				}
			} else if !slices.Contains(required, c.name) {
				continue
			}
		}
		merged.Key(p.Key).Raw(p.Value)
	}
	if err := o.Err(); err != nil {
		return nil, err
	}
	for i := range m.changes {
		if c := &m.changes[i]; !c.done && !IsEmpty(c.Value) {
			merged.Key(c.Key).Raw(c.Value)
		}
	}
	return merged.Finish(), nil
}

func (m *Merger) read(patch []byte) error {
	m.changes, m.byName = m.changes[:0], nil
	o := NewObject(patch)
	for p, ok := o.Next(); ok; p, ok = o.Next() {
		if len(m.changes) == mapThreshold && m.byName == nil {
			m.index(o)
		}
		name := p.Folded()
		if earlier := m.position(name); earlier >= 0 {
			m.changes[earlier].Value = p.Value
			continue
		}
		if m.byName != nil {
			m.byName[name] = len(m.changes)
		}
		m.changes = append(m.changes, change{Member: p, name: name})
	}
	return o.Err()
}

// index builds m.byName, a map that replaces linear search when the patch is large. It preallocates
// space for the patch members that have not been read yet, because growing the map incrementally
// would dominate the cost of a merge.
func (m *Merger) index(rest Object) {
	n := 1
	for _, ok := rest.Next(); ok; _, ok = rest.Next() {
		n++
	}
	m.changes, m.byName = slices.Grow(m.changes, n), make(map[string]int, len(m.changes)+n)
	for i := range m.changes {
		m.byName[m.changes[i].name] = i
	}
}

// position returns the index of a case-folded name in m.changes, or -1 if it is absent.
func (m *Merger) position(name string) int {
	if m.byName == nil {
		return slices.IndexFunc(m.changes, func(c change) bool { return c.name == name })
	}
	if i, ok := m.byName[name]; ok {
		return i
	}
	return -1
}

// release drops m's references to the patch, and frees its buffer if it is too big to keep.
func (m *Merger) release() {
	clear(m.changes)
	m.byName = nil
	if cap(m.changes) > 16*mapThreshold {
		m.changes = nil
	}
}

func (m *Merger) find(p Member) *change {
	if m.byName != nil {
		if i := m.position(p.Folded()); i >= 0 {
			return &m.changes[i]
		}
		return nil
	}
	for i := range m.changes {
		if p.Is(m.changes[i].name) {
			return &m.changes[i]
		}
	}
	return nil
}
