package query

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// omission describes a queried property that is not indexed in some entities.
type omission struct {
	property  string
	entities  int
	overLimit bool // whether the property's indexes are unusable because too many entities are missing from them

	compositeOnly bool // whether the entities are missing only from composite indexes
}

// String returns a human-readable description of the omission.
func (o omission) String() string {
	if o.overLimit {
		return fmt.Sprintf("%q is not indexed in %d entities or more", o.property, o.entities)
	}
	return fmt.Sprintf("%q is not indexed in %d entities", o.property, o.entities)
}

// tooManyUnindexed reports whether the single-property index of the given property is unusable
// because too many entities are missing from it.
func (s *search) tooManyUnindexed(property string) bool {
	return slices.ContainsFunc(s.omissions, func(o omission) bool { return o.overLimit && !o.compositeOnly && o.property == property })
}

// oftenOmitted reports whether too many entities are missing from at least one of the indexes that
// contain the given property, including composite indexes.
func (s *search) oftenOmitted(property string) bool {
	return slices.ContainsFunc(s.omissions, func(o omission) bool { return o.overLimit && o.property == property })
}

// findUnindexed finds the entities in which a queried property is not indexed, and records them in
// s.separate and s.omissions.
func (s *search) findUnindexed(part *collectionState) {
	settings, err := s.settings(part)
	if s.fail(err) || !settings.HasPartialEntities {
		return
	}
	counters, _, err := storage.ReadCounters(s.view, s.req.App, part.from.ID)
	if s.fail(err) {
		return
	}
	limit := max(s.tune.maxUnindexed, int(counters.Count/16))
	names := s.queriedProperties()
	var seqs []entity.Seq
	cursor := &runCursor{search: s}
	distinct := 0
	for _, name := range names {
		if s.err != nil {
			break
		}
		if name == "type" || !settings.Plan.Covers(name) {
			continue
		}
		bucket, mark := omissionBucket(settings, name)
		seqs = s.collectUnindexed(seqs, omission{property: name}, cursor.newOmittedRun(part.from.ID, bucket, mark), limit)
		// Storage keeps lists, called buckets, of the entities that are missing from an index. The
		// bucket read above, index.RequiredBucket, omits entities that are missing only from a
		// composite index. Those entities are in the bucket selected by the hash of the property
		// name, so read that bucket as well.
		if bucket == index.RequiredBucket && s.mayUseComposite(settings, name, names) {
			bucket, _ = index.OmissionMark(name)
			seqs = s.collectUnindexed(seqs, omission{property: name, compositeOnly: true}, cursor.newOmittedRun(part.from.ID, bucket, mark), limit)
		}
		s.fail(s.meter.Scratch(rankSize * len(seqs)))
		if len(seqs) > 2*distinct { // Many properties can be omitted from the same entities.
			seqs = sortedUnion(seqs)
			distinct = len(seqs)
		}
	}
	s.separate.add(seqs, seqs)
}

// queriedProperties returns the properties used in the query's condition, sort keys and aggregates,
// sorted and without duplicates.
func (s *search) queriedProperties() []string {
	names := ql.AppendProperties(nil, conditionOf(s.query()))
	for _, key := range s.order.keys {
		if key.kind != byRelevance && key.kind != byVector {
			names = append(names, key.property)
		}
	}
	if s.req.Query != nil && s.req.Query.Aggregate != nil {
		names = s.query().Properties()
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// collectUnindexed appends the entities that are missing from a property's indexes to seqs,
// and records their count in s.omissions. If their number exceeds the given limit, it adds none of
// them, because a plan that avoids those indexes is then cheaper.
func (s *search) collectUnindexed(seqs []entity.Seq, o omission, omitted *runFilter, limit int) []entity.Seq {
	before := len(seqs)
	for rank := omitted.firstKey(0); rank != rankset.End && !o.overLimit && s.err == nil; rank = omitted.firstKey(rank + 1) {
		if omitted.marked() {
			o.overLimit = o.entities == limit
			if !o.overLimit {
				seqs = append(seqs, s.order.seq(rank))
				o.entities++
			}
		}
	}
	// Record the omission even if the search has failed, so that the error message can name the
	// property.
	o.overLimit = o.overLimit || s.err != nil
	if o.overLimit {
		seqs = seqs[:before]
	}
	if o.entities > 0 || (o.overLimit && s.err == nil) {
		s.omissions = append(s.omissions, o)
	}
	return seqs
}

// mayUseComposite reports whether the query could use a composite index that contains the given
// property. Such an index is usable only if the query refers to its first two properties or if the
// index contains the query's first sort key. The names argument lists the properties that the query
// refers to, in sorted order.
func (s *search) mayUseComposite(settings *entity.Settings, property string, names []string) bool {
	for _, x := range settings.Plan.Composites {
		contains := false
		sorts := false
		leadingNamed := true
		for i, key := range x.Keys {
			_, named := slices.BinarySearch(names, key.Property)
			leadingNamed = leadingNamed && (named || i >= 2)
			contains = contains || key.Property == property
			sorts = sorts || (!s.order.isDefault() && key.Property == s.order.keys[0].property)
		}
		if contains && (sorts || leadingNamed) {
			return true
		}
	}
	return false
}

// sizeKeys converts the cost of reading size bytes into an equivalent number of examined keys.
// Reads of up to 4 KiB are free, and larger reads count as one key per KiB. This charge prevents a
// query over large entities from running much longer than a query over small entities.
func sizeKeys(size int) int {
	if size <= 4<<10 {
		return 0
	}
	return size >> 10
}
