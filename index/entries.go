package index

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/keysort"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// MaxCombinations is the maximum number of entries that one entity may have in a composite index.
// An entity has one entry for each combination of property values, so array properties can produce
// many entries. An entity that would exceed the limit has no entries in that index.
const MaxCombinations = 1000

// Collection contains the inputs that determine an entity's index entries, apart from the entity
// itself and its index plan.
type Collection struct {
	Partition  entity.Partition
	App        entity.AppID
	ID         entity.CollectionID
	Storage    entity.StorageID
	Unique     []entity.Unique
	Properties Properties
	Limits     *Limits // indexing limits; nil selects the defaults
	// Meter tracks the work that [Set.Build] performs. It may be nil.
	Meter *work.Meter
	// Changes, if it is not nil, makes [Set.Build] skip the ordered, word and search entries of
	// unchanged properties, and their uses. Such a set is valid only for a comparison with the set of
	// the other version under the same plan generation; see [Comparable].
	Changes *Changes
}

// Properties maps the property paths of a collection to numeric IDs.
type Properties interface {
	// Number returns the ID of the property with the given case-folded path, and may assign a new
	// ID. It must not retain path. An error aborts [Set.Build].
	Number(path []byte) (entity.PropertyID, error)
	// Known returns the ID that [Properties.Number] previously returned for path. Number must
	// already have been called with path while indexing the current entity.
	Known(path string) (entity.PropertyID, bool)
}

// Entry is a key-value pair in an index. Its byte slices are owned by the [Set].
type Entry struct {
	Key   []byte
	Value []byte
	// Unique is the name of the unique property that the entry indexes, or empty for all other
	// entries. If Unique is set, no other entity may have an entry with the same key, and Text
	// holds the property value from which the key was built.
	Unique string
	Text   string

	start    uint32 // offset of the key in the set's arena
	repeated bool   // whether the key was added more than once
}

// IsExclusive reports whether the entry's key must not be shared with another entity.
func (e *Entry) IsExclusive() bool { return e.Unique != "" || keys.KindOf(e.Key) == keys.KindUUID }

// PropertyUse records that an entity has a value for a property. MultiValued is true if it has more
// than one value.
type PropertyUse struct {
	Property    entity.PropertyID
	MultiValued bool
}

// Set contains the index entries of one entity, sorted by key. The zero value is an empty set that
// is ready to use, and [Set.Build] reuses its memory. A Set is not safe for concurrent use.
type Set struct {
	arena          []byte
	arenaCap       int // capacity of the arena at the last call to rebase
	entries        []Entry
	uses           []PropertyUse
	hasOmissions   bool
	compositeBytes int
	builder        builder
	skipped        skippedValues
	terms          termSet
	sorter         keysort.Sorter
	order          []uint32 // buffer for sortByKey

	omittedRequired string
	invalidKey      *entity.Constraint
}

// Entries returns the entries in key order. The result is valid until the next call to [Set.Build].
func (s *Set) Entries() []Entry { return s.entries }

// Uses returns the properties for which the entity has entries in an ordered index, sorted by
// property ID. The result is valid until the next call to [Set.Build].
func (s *Set) Uses() []PropertyUse { return s.uses }

// HasOmissions reports whether part of the entity was omitted from the indexes because of size
// limits. If so, the set contains entries that record the omissions; see keys.AppendLeftOut.
func (s *Set) HasOmissions() bool { return s.hasOmissions }

// CompositeBytes returns the total size of the entries of composite indexes.
func (s *Set) CompositeBytes() int { return s.compositeBytes }

// Has reports whether the set contains an entry with the given key.
func (s *Set) Has(key []byte) bool {
	low, high := 0, len(s.entries)
	for low < high {
		middle := int(uint(low+high) >> 1)
		switch order := bytes.Compare(s.entries[middle].Key, key); {
		case order == 0:
			return true
		case order < 0:
			low = middle + 1
		default:
			high = middle
		}
	}
	return false
}

// These constants limit the capacity of the buffers that a Set retains between calls to Build.
const (
	maxKeptBytes   = 1 << 16
	maxKeptEntries = 1 << 10
)

// Reset empties the set.
func (s *Set) Reset() {
	if cap(s.arena) > maxKeptBytes || cap(s.entries) > maxKeptEntries {
		s.arena = nil
		s.entries = nil
		s.arenaCap = 0
	}
	clear(s.entries) // The old entries may reference larger buffers that should be garbage collected.
	s.arena = s.arena[:0]
	s.entries = s.entries[:0]
	s.uses = s.uses[:0]
	s.hasOmissions = false
	s.builder.flat.hasCoordinates = false
	s.omittedRequired = ""
	s.invalidKey = nil
	s.compositeBytes = 0
	s.skipped = skippedValues{hashes: s.skipped.hashes[:0]} // The indexing limits bound the capacity.
}

// Build replaces the contents of s with the index entries of entity e in collection c under the
// given plan. It returns an IllegalArgument error if the JSON is malformed, and passes on any error
// from c.Properties. If c.Meter reaches its limit, Build returns [work.ErrExceeded] and leaves s
// incomplete.
func (s *Set) Build(c *Collection, plan *entity.IndexPlan, e *entity.Entity) error {
	s.Reset()
	start := len(s.arena)
	s.arena = keys.AppendUUID(s.arena, c.Partition, c.App, e.ID)
	middle := len(s.arena)
	s.arena = keys.AppendEnd(s.arena, entity.End{Collection: c.ID, Seq: e.Seq})
	s.add(start, middle)
	err := s.addConstraints(c, plan, e)
	if err == nil && !plan.OrdinaryName {
		err = s.addUnique(c, e)
	}
	if err != nil {
		s.sortEntries()
		return err
	}
	b := &s.builder
	b.set = s
	b.collection = c
	b.plan = plan
	b.entity = e
	err = b.build()
	b.release()
	s.skipped.valid = err == nil
	return err
}

// add adds an entry whose key is s.arena[start:middle] and whose value is s.arena[middle:].
func (s *Set) add(start, middle int) *Entry {
	if len(s.entries) > 0 && cap(s.arena) != s.arenaCap && cap(s.arena) > maxKeptBytes {
		s.rebase()
	}
	end := len(s.arena)
	s.entries = append(s.entries, Entry{Key: s.arena[start:middle:middle], Value: s.arena[middle:end:end], start: uint32(start)})
	return &s.entries[len(s.entries)-1]
}

// rebase points the entries to the current arena. Otherwise they would retain every array that the
// arena has outgrown, which together are about four times as large.
func (s *Set) rebase() {
	for i := range s.entries {
		e := &s.entries[i]
		middle := int(e.start) + len(e.Key)
		e.Key = s.arena[e.start:middle:middle]
		// A value is not in the arena if it was replaced with shared flags.
		if end := middle + len(e.Value); end <= len(s.arena) && bytes.Equal(e.Value, s.arena[middle:end]) {
			e.Value = s.arena[middle:end:end]
		}
	}
	s.arenaCap = cap(s.arena)
}

// addUnique adds the index entries for unique properties, ignoring values that are not strings. It
// returns an error if the JSON is malformed or the work budget is exhausted.
func (s *Set) addUnique(c *Collection, e *entity.Entity) error {
	if len(c.Unique) == 0 {
		return nil
	}
	o := jsontext.NewObject(e.JSON)
	for p, ok := o.Next(); ok; p, ok = o.Next() {
		if cost := p.Cost(); !c.Meter.Charge(cost.Scan + work.Of(len(c.Unique), cost.Compare)) {
			return work.ErrExceeded
		}
		for i := range c.Unique {
			u := &c.Unique[i]
			if !p.Is(u.Name) {
				continue
			}
			if c.Meter != nil && !c.Meter.Charge(priceEntry+foldCost(p.Value)+work.Of(len(p.Value), priceEntryByte)) {
				return work.ErrExceeded
			}
			text, ok := p.Text()
			if !ok {
				continue
			}
			start := len(s.arena)
			s.arena = keys.AppendUnique(s.arena, c.Partition, c.App, c.Storage, u.ID, text)
			middle := len(s.arena)
			s.arena = keys.AppendSeq(s.arena, e.Seq)
			added := s.add(start, middle)
			added.Unique, added.Text = u.Name, text
		}
	}
	return o.Err()
}

// Cost returns the cost of writing or deleting all entries of the set, at the given prices.
func (s *Set) Cost(perEntry, perByte work.Units) work.Units {
	return work.Of(len(s.entries), perEntry) + work.Of(len(s.arena), perByte)
}

// Difference computes the writes needed to turn the first set into the second. It calls the remove
// function for each key that is only in the first set, and the put function for each entry of the
// second set that is new or has a different value.
func Difference(before, after *Set, remove func(key []byte), put func(key, value []byte)) {
	a, b := before.entries, after.entries
	for len(a) > 0 || len(b) > 0 {
		order := 0
		switch {
		case len(a) == 0:
			order = 1
		case len(b) == 0:
			order = -1
		default:
			order = bytes.Compare(a[0].Key, b[0].Key)
		}
		if order < 0 {
			remove(a[0].Key)
			a = a[1:]
			continue
		}
		if order > 0 || !bytes.Equal(a[0].Value, b[0].Value) {
			put(b[0].Key, b[0].Value)
		}
		if order == 0 {
			a = a[1:]
		}
		b = b[1:]
	}
}
