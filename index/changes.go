package index

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// These constants affect the cost of an update, so they are part of the replication protocol.
const (
	maxChangedPaths  = 32 // number of changed paths above which versions are not compared
	maxComparedDepth = 6  // nesting depth at which an object or array is compared as a whole
	// maxOverhead limits the work of finding and skipping unchanged values. For many small values, it
	// would exceed the work of building their entries.
	maxOverhead = 2 * work.Millisecond

	// Upper bounds of the cost of building index entries, without decoding the value.
	maxValueCost    work.Units = 700 // per value
	maxTextByteCost work.Units = 600 // per byte of a string
)

// Changes lists the property paths whose values may differ between two versions of an entity. The
// zero value is ready for [Changes.Compare]. It is not safe for concurrent use.
type Changes struct {
	paths []string // each path also represents all paths below it
	path  []byte   // path of the values that are being compared
	meter *work.Meter
	err   error

	overhead work.Units
}

// Compare finds the differences between two JSON objects. It returns false, and c must not be used,
// if an object is too large or malformed, or if there are too many differences. If meter reaches
// its limit, Compare returns [work.ErrExceeded].
func (c *Changes) Compare(meter *work.Meter, before, after []byte) (bool, error) {
	*c = Changes{meter: meter}
	ok := max(len(before), len(after)) <= MaxWeight && c.compareObjects(before, after, 0)
	return ok, c.err
}

func (c *Changes) charge(cost work.Units) bool {
	if !c.meter.Charge(cost) {
		c.err = work.ErrExceeded
	}
	c.overhead += cost
	return c.err == nil && !c.IsTooCostly()
}

// Overhead returns the work that has been spent on finding and skipping unchanged values.
func (c *Changes) Overhead() work.Units { return c.overhead }

// IsTooCostly reports whether the overhead has exceeded its limit. The sets that were built with c
// are then incomplete and must not be used.
func (c *Changes) IsTooCostly() bool { return c.overhead > maxOverhead }

// compareObjects pairs the members of two objects by key and compares their values.
func (c *Changes) compareObjects(before, after []byte, depth int) bool {
	a := jsontext.NewObject(before)
	b := jsontext.NewObject(after)
	x, inA := a.Next()
	y, inB := b.Next()
	for inA && inB && bytes.Equal(x.Key, y.Key) {
		if !c.compareMember(x.Key, x.Value, y.Value, depth) {
			return false
		}
		x, inA = a.Next()
		y, inB = b.Next()
	}
	// The remaining members were added, removed or moved.
	var rest []jsontext.Member
	positions := map[string]int{}
	for ; inA; x, inA = a.Next() {
		if !c.charge(2*priceNewPath + hashCost(x.Key)) {
			return false
		}
		positions[unsafeString(x.Key)], rest = len(rest), append(rest, x)
	}
	for ; inB; y, inB = b.Next() {
		var old []byte
		if i, ok := positions[string(y.Key)]; ok {
			old, rest[i].Value = rest[i].Value, nil
		}
		if !c.compareMember(y.Key, old, y.Value, depth) {
			return false
		}
	}
	for _, m := range rest {
		if !c.compareMember(m.Key, m.Value, nil, depth) {
			return false
		}
	}
	return a.Err() == nil && b.Err() == nil
}

// compareMember compares the values of an object member or, if key is nil, of an array element. A
// missing value is empty.
func (c *Changes) compareMember(key, before, after []byte, depth int) bool {
	if !c.charge(priceToken + jsontext.SkipCost(key) + jsontext.SkipCost(before) + jsontext.SkipCost(after)) {
		return false
	}
	if bytes.Equal(before, after) {
		return true
	}
	parent := len(c.path)
	defer func() { c.path = c.path[:parent] }()
	if key != nil {
		if depth > 0 {
			c.path = append(c.path, '.')
		}
		c.path = appendFolded(c.path, key)
	}
	if !c.charge(priceToken + foldCost(key) + c.lookupCost(c.path)) {
		return false
	}
	descends := depth < maxComparedDepth && len(before) > 0 && len(after) > 0 && before[0] == after[0]
	switch {
	case c.contains(c.path):
		return true
	case descends && before[0] == '{':
		return c.compareObjects(before, after, depth+1)
	case descends && before[0] == '[':
		return c.compareArrays(before[1:], after[1:], depth+1)
	}
	c.paths = append(c.paths, string(c.path))
	return len(c.paths) <= maxChangedPaths
}

// compareArrays compares two arrays by position. The arguments start after the opening bracket.
func (c *Changes) compareArrays(before, after []byte, depth int) bool {
	for len(before) > 0 || len(after) > 0 {
		var x, y []byte
		x, before = cutElement(before)
		y, after = cutElement(after)
		if !c.compareMember(nil, x, y, depth) {
			return false
		}
	}
	return true
}

// cutElement splits off the next element of an array. If there is none, it returns all of b as the
// element, so that every byte is compared.
func cutElement(b []byte) (element, rest []byte) {
	if size := jsontext.ValueEnd(b); size > 0 && size < len(b) {
		return b[:size], b[size+1:]
	}
	return b, nil
}

// contains reports whether path is a changed path or is below one.
func (c *Changes) contains(path []byte) bool {
	return slices.ContainsFunc(c.paths, func(p string) bool {
		return (len(path) == len(p) || (len(path) > len(p) && path[len(p)] == '.')) && string(path[:len(p)]) == p
	})
}

// affects reports whether the versions may have different values at path. That is always true for a
// coordinate, because its siblings determine whether it is a value; see [Flatten].
func (c *Changes) affects(path []byte) bool {
	return c.contains(path) || coordinateOf(path[bytes.LastIndexByte(path, '.')+1:]) != 0
}

// lookupCost returns the cost of calling contains.
func (c *Changes) lookupCost(path []byte) work.Units {
	return pathsCost(len(c.paths), path)
}

// skippedValues describes the values that a [Set] has no entries for because they are unchanged.
type skippedValues struct {
	hashes []uint64   // hashes of the paths, possibly repeated
	cost   work.Units // upper bound of the work that was saved
	valid  bool       // whether the build succeeded
}

// SkippedCost returns an upper bound of the work that [Set.Build] saved because of
// Collection.Changes, not counting the lookups of property names.
func (s *Set) SkippedCost() work.Units { return s.skipped.cost }

// Comparable reports whether [Difference] is correct for two sets that were built with the same
// Collection.Changes. It is not if the change has moved an unchanged property across the indexing
// limits. The caller must then build both sets without Collection.Changes.
func Comparable(before, after *Set) bool {
	a, b := &before.skipped, &after.skipped
	if !a.valid || !b.valid {
		return false
	}
	if !before.hasOmissions && !after.hasOmissions {
		return true
	}
	// Hash collisions are harmless, because the survey also selects paths by hash.
	slices.Sort(a.hashes)
	slices.Sort(b.hashes)
	a.hashes, b.hashes = slices.Compact(a.hashes), slices.Compact(b.hashes)
	return slices.Equal(a.hashes, b.hashes)
}

// decodeCost returns an upper bound of the cost of decoding a JSON scalar.
func decodeCost(value []byte) work.Units {
	if value[0] == '"' {
		return foldCost(value)
	}
	return literalCost(value)
}

// skipUnchanged reports whether a JSON scalar needs no entries, and records it if so. Properties
// of composite indexes always need entries, because they are combined with changed values.
func (b *builder) skipUnchanged(path, value []byte) bool {
	if b.collection.Changes.IsTooCostly() {
		return true
	}
	cost := b.collection.Changes.lookupCost(path) + work.Of(len(path), priceByte) + work.Of(len(b.plan.Composites), priceField)
	b.collection.Changes.overhead += cost
	if !b.flat.charge(cost) {
		return true
	}
	if b.collection.Changes.affects(path) || slices.ContainsFunc(b.plan.Composites, func(c entity.Composite) bool {
		return slices.ContainsFunc(c.Keys, func(k entity.CompositeKey) bool { return k.Property == string(path) })
	}) {
		return false
	}
	skipped := &b.set.skipped
	skipped.cost += decodeCost(value)
	if b.flat.charge(coversCost(b.plan, path)+work.Of(len(path)+len(value), priceByte)) && b.plan.HasEntries(unsafeString(path)) {
		skipped.hashes = append(skipped.hashes, hashOf(path))
		skipped.cost += maxValueCost
		if value[0] == '"' {
			// A Unicode escape is at least two bytes longer than its character.
			skipped.cost += pathsCost(len(b.plan.Words.Paths), path) + work.Of(len(value)-2*bytes.Count(value, []byte(`\u`)), maxTextByteCost)
		}
	}
	return true
}

// skipSearch replaces [Set.addSearch] for an unchanged property. It only records the saved work.
func (s *Set) skipSearch(c *Collection, k *entity.Constraint, e *entity.Entity) error {
	size := 0
	f := flattener{visitor: &searchCollector{}, only: k.Properties, meter: c.Meter, intercept: func(_, value []byte) bool {
		size += len(value)
		s.skipped.cost += priceToken + decodeCost(value)
		return true
	}}
	err := f.run(e.JSON)
	size += size / 2 // Case folding can turn two bytes into three.
	s.skipped.cost += work.Of(min(size, maxSearchBytes), priceSearchByte) + work.Of(min(size, maxSearchWords), priceEntry+keys.MaxWord*priceEntryByte)
	return err
}
