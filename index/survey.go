package index

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits bounds how much of one entity is indexed. The limits are not configurable, because
// updating an entity requires recomputing its stored entries with the same limits. Tests use
// smaller values.
type Limits struct {
	SurveyThreshold int // An entity whose JSON has at most this many bytes is always fully indexed.
	Paths           int // maximum number of distinct property paths in an entity; also limits the members of one object
	Weight          int // maximum total weight of the indexed values
}

// defaultLimits are the limits used in production. They are chosen so that an entity of at most
// SurveyThreshold bytes cannot exceed the Paths or Weight limit.
var defaultLimits = Limits{SurveyThreshold: 5 << 10, Paths: 1000, Weight: MaxWeight}

// minWeight is the minimum amount that one value contributes to an entity's total weight (see
// Limits.Weight). A string longer than minWeight bytes contributes its encoded length, excluding
// the quotes.
const minWeight = 32

// survey is a preliminary pass that decides which paths of a large entity are indexed. The decision
// depends only on the entity's JSON and the index plan. It implements [Visitor] and receives
// strings without decoding.
//
// If an object has more than Limits.Paths members, its keys are assumed to be data, such as IDs,
// and its members are omitted. Of the remaining paths, at most Limits.Paths are selected,
// preferring paths with fewer siblings and then paths with a lower weight (total value size). The
// selected paths are indexed in order of increasing weight until Limits.Weight is reached. As a
// result, small values remain indexed even if the entity also has a large value.
type survey struct {
	plan    *entity.IndexPlan
	flat    *flattener // traverses the JSON and meters the work; stops when the work budget is exhausted
	paths   []pathStats
	byHash  map[uint64]int32 // maps the hash of a path to its index in paths
	objects map[uint64]int32 // maps the hash of an object's path to its index in members
	members []int32          // number of members in each object
	kept    map[uint64]bool

	lastPrefix []byte // lastPrefix and lastObject cache the most recent lookup by objectOf.
	lastObject int32

	last []byte // most recent path, cached because all elements of an array share one path
	// lastAt is the position in s.paths of the path most recently passed to find, or -1 if the
	// index plan does not include that path.
	lastAt int32
}

// pathStats describes one path of a large entity. Paths with the same hash share a pathStats.
type pathStats struct {
	hash     uint64
	omission omission
	object   int32
	members  int32
	weight   int
	stamped  bool

	required bool // whether the path is in IndexPlan.Required
}

func (s *survey) Scalar(path []byte, v *entity.Value) { s.add(path, len(v.String)) }
func (s *survey) Point(path []byte, _, _ float64)     { s.add(path, 0) }

func (s *survey) add(path []byte, weight int) {
	if len(s.last) == 0 || !bytes.Equal(path, s.last) {
		s.last, s.lastAt = append(s.last[:0], path...), s.find(path)
		s.noteRequired(path)
	}
	if s.lastAt >= 0 {
		s.paths[s.lastAt].weight += max(weight, minWeight)
	}
}

// find returns the index of path in s.paths, adding the path if necessary. It returns -1 if the
// plan does not cover the path.
func (s *survey) find(path []byte) int32 {
	if !s.flat.charge(coversCost(s.plan, path)+hashCost(path)) || !s.plan.HasEntries(unsafeString(path)) {
		return -1
	}
	hash := hashOf(path)
	if at, ok := s.byHash[hash]; ok {
		return at
	}
	if !s.flat.charge(priceNewPath) {
		return -1
	}
	object := s.objectOf(path)
	s.members[object]++
	at := int32(len(s.paths))
	s.byHash[hash] = at
	s.paths = append(s.paths, pathStats{hash: hash, omission: omissionOf(path, hash), object: object, stamped: slices.Contains(s.plan.Stamped, unsafeString(path))})
	return at
}

// objectOf returns the index in s.members of the object that contains path.
func (s *survey) objectOf(path []byte) int32 {
	prefix := path[:bytes.LastIndexByte(path, '.')+1] // The prefix is empty for a top-level property.
	if len(s.members) > 0 && bytes.Equal(prefix, s.lastPrefix) {
		return s.lastObject
	}
	parent := uint64(0)
	if len(prefix) > 0 {
		parent = hashOf(prefix[:len(prefix)-1])
	}
	s.flat.meter.Add(pricePath)
	object, ok := s.objects[parent]
	if !ok {
		object = int32(len(s.members))
		s.objects[parent], s.members = object, append(s.members, 0)
	}
	s.lastPrefix = append(s.lastPrefix[:0], prefix...)
	s.lastObject = object
	return object
}

// run analyzes the paths of an entity and reports whether the entity exceeds the indexing limits.
func (s *survey) run(flat *flattener, plan *entity.IndexPlan, json []byte, l *Limits) bool {
	s.reset()
	s.plan, s.flat = plan, flat
	// Preallocate, because growing incrementally would dominate the running time. The number of
	// JSON members is an upper bound on the number of paths.
	if n := min(bytes.Count(json, []byte(`":`)), maxPresized); n > maxKeptPaths && flat.charge(work.Of(n, priceReservedPath)) {
		s.paths = make([]pathStats, 0, n)
		s.byHash = make(map[uint64]int32, n)
	}
	flat.visitor, flat.raw = s, true
	_ = flat.run(json) // Ignore the error, because the JSON is traversed again for indexing, which reports it.
	flat.raw = false
	weight := 0
	for i := range s.paths {
		weight += s.paths[i].weight
	}
	if flat.stopped || (len(s.paths) <= l.Paths && weight <= l.Weight) {
		return false
	}
	s.choose(l)
	s.last = s.last[:0] // Clear the lookup cache so that isOmitted does not use a stale result.
	return true
}

// maxKeptPaths is the maximum buffer capacity, in paths, that is retained for the next entity.
const maxKeptPaths = 4096

// maxPresized is the maximum number of paths for which memory is preallocated.
const maxPresized = 1 << 17

func (s *survey) reset() {
	if s.byHash == nil {
		*s = survey{byHash: make(map[uint64]int32), objects: make(map[uint64]int32), kept: make(map[uint64]bool)}
	}
	clear(s.byHash)
	clear(s.objects)
	clear(s.kept)
	s.paths = s.paths[:0]
	s.members = s.members[:0]
	s.last = s.last[:0]
}

// choose selects the property paths to index and stores them in s.kept. It selects the properties
// that the index plan requires first, and server-assigned properties second. Both kinds are exempt
// from the limit on the number of members per object.
func (s *survey) choose(l *Limits) {
	lightest := func(a, b pathStats) int {
		return cmp.Or(cmp.Compare(b.priority(), a.priority()), cmp.Compare(a.weight, b.weight), cmp.Compare(a.hash, b.hash))
	}
	first := func(a, b pathStats) int {
		if a.priority() > 0 || b.priority() > 0 || a.members == b.members {
			return lightest(a, b)
		}
		return cmp.Compare(a.members, b.members)
	}
	// highest-ranked paths found so far; periodically sorted and truncated to l.Paths elements
	best := make([]pathStats, 0, 2*l.Paths)
	full := false
	cut := func() {
		slices.SortFunc(best, first)
		full = len(best) >= l.Paths
		if full {
			best = best[:l.Paths]
		}
	}
	for i := range s.paths {
		p := &s.paths[i]
		p.members = s.members[p.object]
		if int(p.members) > l.Paths && p.priority() == 0 {
			continue
		}
		if full && first(*p, best[l.Paths-1]) > 0 {
			continue
		}
		best = append(best, *p)
		if len(best) == cap(best) {
			cut()
		}
	}
	cut()
	slices.SortFunc(best, lightest)
	weight := 0
	for i := range best {
		if best[i].required && weight+best[i].weight > l.Weight {
			continue // Skip only this path, because smaller paths that follow may still fit within the weight limit.
		}
		weight += best[i].weight
		if weight > l.Weight {
			return
		}
		s.kept[best[i].hash] = true
	}
}

// isOmitted reports whether a path is omitted from the indexes. It also returns true for a path
// that the plan does not cover.
func (s *survey) isOmitted(path []byte) bool {
	if len(s.last) == 0 || !bytes.Equal(path, s.last) {
		s.last = append(s.last[:0], path...)
		s.lastAt = 0
		if !s.flat.charge(hashCost(path)/2) || !s.kept[hashOf(path)] {
			s.lastAt = -1
		}
	}
	return s.lastAt < 0
}

// appendOmitted appends an omission record for every omitted path to dst.
func (s *survey) appendOmitted(dst []omission) []omission {
	dst = slices.Grow(dst, len(s.paths))
	for i := range s.paths {
		if p := &s.paths[i]; !s.kept[p.hash] {
			dst = append(dst, p.omission)
		}
	}
	return dst
}

// hashOf returns the hash of a case-folded path. The hash function is part of the on-disk format.
func hashOf(path []byte) uint64 {
	h := uint64(14695981039346656037) // FNV-1a
	for _, c := range path {
		h = (h ^ uint64(c)) * 1099511628211
	}
	h ^= h >> 32
	h *= 0x9e3779b97f4a7c15
	return h ^ h>>29
}

// omission is a hash of a property path that was omitted from the indexes. It consists of a 16-bit
// bucket number and a 24-bit [Mark]. The first 12 bits of the bucket number depend only on the
// top-level property name, so all paths under one top-level property fall into at most 16 buckets.
// As a result, a property with many omitted paths does not slow down queries on other properties.
type omission uint64

func omissionOf(path []byte, hash uint64) omission {
	top := hash
	if i := bytes.IndexByte(path, '.'); i >= 0 {
		top = hashOf(path[:i])
	}
	return omission((top>>52<<4|hash<<24>>60)<<24 | hash<<28>>40)
}

func (p omission) bucket() uint32 { return uint32(p >> 24) }
func (p omission) mark() Mark     { return Mark{byte(p >> 16), byte(p >> 8), byte(p)} }

// A Mark is a short hash that identifies an omitted property in the entries built by
// keys.AppendLeftOut. Different properties can have the same mark.
type Mark [3]byte

// OmissionMark returns the bucket and the [Mark] that record the omission of a property from an
// entity's index entries. The path must be case-folded.
func OmissionMark(path string) (bucket uint32, m Mark) {
	p := omissionOf([]byte(path), hashOf([]byte(path)))
	return p.bucket(), p.mark()
}

// In reports whether m occurs in value, which must be a sorted sequence of marks. Such sequences
// are the values of the index entries that record omitted properties (see keys.AppendLeftOut).
func (m Mark) In(value []byte) bool {
	_, found := sort.Find(len(value)/len(m), func(i int) int { return bytes.Compare(m[:], value[i*len(m):(i+1)*len(m)]) })
	return found
}
