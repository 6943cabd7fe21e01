package jsontext

import (
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/work"
)

// Costs of scanning the top level of a JSON object, in work units. They are part of the replication
// protocol; see package work.
const (
	priceStringByte  work.Units = 1   // cost of skipping one byte of a string
	priceNestedByte  work.Units = 2   // cost of skipping one byte of a non-string value
	priceMember      work.Units = 30  // fixed cost per object member
	priceName        work.Units = 6   // cost of comparing an object member's name with another name
	priceEncodedName work.Units = 500 // cost of a name comparison if the object member's name must be decoded first
	priceEncodedByte work.Units = 30  // additional cost per byte of a name that must be decoded
	pricePatchMember work.Units = 400 // cost of reading one member of a patch passed to Merge
	priceLookup      work.Units = 150 // cost of looking up a name in the map that Merge builds for a large patch
)

// SkipCost returns the cost of finding the end of a JSON value.
func SkipCost(value []byte) work.Units {
	if len(value) > 0 && value[0] == '"' {
		return work.Of(len(value), priceStringByte)
	}
	return work.Of(len(value), priceNestedByte)
}

// Cost is the cost of visiting one or more top-level members of a JSON object.
type Cost struct {
	Scan    work.Units // cost of scanning the members
	Compare work.Units // cost of comparing one name with the name of each of the members

	members, size int
}

// Cost returns the cost of scanning this object member and of comparing its name.
func (m Member) Cost() Cost {
	c := Cost{Scan: priceMember + SkipCost(m.Key) + SkipCost(m.Value), Compare: priceName + work.Units(len(m.Key)), members: 1}
	for _, b := range m.Key {
		if b == '\\' || b >= utf8.RuneSelf {
			c.Compare = priceEncodedName + work.Of(len(m.Key), priceEncodedByte)
			break
		}
	}
	return c
}

// Measure returns the cost of visiting all members of an object. Measuring takes one scan, which is
// charged to meter. Measure returns false if the meter reaches its limit.
func Measure(meter *work.Meter, object []byte) (Cost, bool) {
	total := Cost{size: len(object)}
	o := NewObject(object)
	for m, ok := o.Next(); ok; m, ok = o.Next() {
		c := m.Cost()
		if !meter.Charge(c.Scan) {
			return Cost{}, false
		}
		total.Scan += c.Scan
		total.Compare += c.Compare
		total.members++
	}
	return total, true
}

// Find returns the cost of looking up n names in an object, where c is the cost of visiting all of
// the object's members. Each lookup scans the whole object.
func (c Cost) Find(n int) work.Units { return work.Of(n, c.Scan+c.Compare) }

// MergeCost returns the cost of [Merger.Merge], given the results of [Measure] for the stored
// object and the patch.
func MergeCost(stored, patch Cost) work.Units {
	lookup := work.Of(stored.members, priceLookup) + 2*stored.Compare
	// Merge looks up names by linear search if the patch has few distinct names, and in a map
	// otherwise. A patch with many members may still have few distinct names, so charge for
	// whichever method costs more.
	if few := work.Of(min(patch.members, mapThreshold), stored.Compare); patch.members <= mapThreshold || few > lookup {
		lookup = few
	}
	read := 2*patch.Scan + work.Of(patch.members, pricePatchMember) + 4*patch.Compare
	return read + stored.Scan + lookup + work.Units(stored.size+patch.size)
}
