package query

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file lets a query with "near" skip candidates without loading them. The search compares the
// 8-bit vector of every candidate of the plans in restricted.go. The index only makes that cheaper.
//
// A hidden entity is never compared with the query, because the response time would reveal its
// similarity to a text that the caller has chosen.

// dimensionsPerKey is the number of compared dimensions that count as one examined key.
const dimensionsPerKey = 1024

// vectorEntries returns the entities that have an entry in the vector index of the query's "near"
// condition. It returns the set of all entities if there is no such index or it is incomplete.
func (p *planner) vectorEntries() rankset.Superset {
	s := p.search
	if p.vectors == nil && s.order.near != nil {
		k := p.catalog.settings.Plan.VectorIndex(s.order.near.Property)
		if k != nil && !p.catalog.settings.Building(k.Number) {
			p.vectors = (&runCursor{search: s}).newRun(keys.AppendSearch(nil, s.view.Partition(), s.req.App, p.catalog.storage, k.Number))
		}
	}
	if p.vectors == nil {
		return rankset.Superset{}
	}
	return rankset.Superset{Filter: p.vectors, Finite: true, Runs: 1}
}

// provenReadable returns a function that reports whether index keys prove that the viewer may read
// one of [planner.candidates].
func (p *planner) provenReadable() func(rank uint64) bool {
	part := p.search.collectionState(p.catalog.collection)
	if part.rule == nil {
		return func(uint64) bool { return true }
	}
	b := filterBuilder{catalog: p.catalog}
	var proven rankset.Superset
	rule := p.selectedAlternative(part.rule)
	if rule == nil {
		rule = part.rule
	}
	if !p.provenByRuns(rule) {
		rule = ql.MapTests(rule, true, func(n ql.Node, positive bool) ql.Node {
			if sufficient := part.sufficient[n]; sufficient != nil && positive {
				n = sufficient
			}
			if !p.provenByRuns(n) {
				return &ql.Truth{Value: !positive}
			}
			return n
		})
		proven = b.build(rule, false)
	}
	partial := b.omitted(ql.AppendProperties(nil, rule), false)
	return func(rank uint64) bool { return proven.Contains(rank) && !partial.Contains(rank) }
}

// isTooFar reports whether the index entry of a readable candidate shows that it cannot enter the
// page. The candidate must be the last one that [planner.vectorEntries] has found.
func (p *planner) isTooFar(best *topK, rank uint64) bool {
	s := p.search
	stored := entity.Vector(p.vectors.cursor.scan.value())
	wanted := s.order.near.Vector
	if len(stored) != len(wanted) || s.fail(s.meter.add(wanted.Dimensions()/dimensionsPerKey)) {
		return true
	}
	s.pos = binary.BigEndian.AppendUint64(appendDistance(s.pos[:0], s.order.distanceTo(stored)), rank)
	return !best.wants(s.pos)
}

func appendDistance(dst []byte, distance float64) []byte {
	return keys.AppendNumber(dst, entity.Float(distance))
}
