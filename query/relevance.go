package query

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file avoids evaluating the matches of a search that cannot be on the page
// (docs/design/queries.md#ranked-search).
//
// Relevance ranks form tiers: tier 2k holds the entities that have all words in properties 0 to k,
// and tier 2k+1 holds those in which a word matches only loosely. Every decision in this file
// depends only on the page found so far, which contains no hidden entity.

// isByRelevance reports whether the results are ranked by a search.
func (o *order) isByRelevance() bool { return len(o.keys) == 1 && o.keys[0].kind == byRelevance }

// excludesTier reports whether t is full of items from earlier tiers.
func (t *topK) excludesTier(tier int) bool {
	var pos [16]byte
	return t.full() && len(t.items) > 0 && bytes.Compare(t.items[0].pos, keys.AppendNumber(pos[:0], entity.Int(int64(tier*cond.RanksPerTier)))) < 0
}

// searchTiers returns one index lookup for each tier. Together, lookups 0 to i find all matches of
// tiers 0 to i. The result is nil unless the query is ranked by an indexed search whose last word
// can be a prefix.
func (p *planner) searchTiers() (tiers []*term) {
	if !p.search.order.isByRelevance() || !p.matcher.ranked {
		return nil
	}
	search := *p.search.order.search // The order has the query before its resolution.
	search.IgnoresSymbols = search.IgnoresSymbols || slices.ContainsFunc(search.Properties, p.catalog.settings.IgnoresSymbols)
	words := cond.SearchWords(&search)
	if len(words) == 0 || words[len(words)-1].IsRun {
		return nil
	}
	last := words[len(words)-1]
	for _, property := range search.Properties {
		x, ok := p.catalog.searchIndex(property)
		if !ok {
			return nil
		}
		whole := x.spelling(last.Text, false)
		longer := x.spelling(last.Text, true)
		longer.leaf.ranges[0].lower = keys.Successor(whole.leaf.run)
		for _, other := range [][]byte{last.Alternative, last.Joined} {
			if other != nil {
				longer.leaf.ranges = append(longer.leaf.ranges, x.spelling(other, true).leaf.ranges...)
			}
		}
		tiers = append(tiers, &term{kind: anyOf, parts: []*term{x.lookup("", true), whole}}, longer)
	}
	return tiers
}

// readsSearchRange reports whether t reads a range of a search index.
func readsSearchRange(t *term) bool {
	return (t.kind == inRanges && len(t.leaf.ranges) > 0 && keys.KindOf(t.leaf.ranges[0].lower) == keys.KindSearch) ||
		slices.ContainsFunc(t.parts, readsSearchRange)
}

// readCandidates is like [rival.readTerm]. If t finds the last word of a ranked search, it stops
// after the tier that completes the page.
func (r *rival) readCandidates(t *term, from uint64) {
	tiers := r.searchTiers()
	if tiers == nil || !readsSearchRange(t) {
		r.readTerm(t, from)
		return
	}
	r.evaluated = r.search.newSeqSet() // A prefix can match many words of one entity.
	for i := 0; i < len(tiers) && !r.best.excludesTier(i); i++ {
		r.readTerm(tiers[i], from)
	}
}

// rankByTiers executes an unrestricted query whose only condition is a search for one word. It
// returns false for other queries, because another condition may be more selective.
func (p *planner) rankByTiers() bool {
	s, tiers := p.search, p.searchTiers()
	_, isSearch := conditionOf(s.req.Query).(*ql.Search)
	isOnlyCondition := isSearch && len(p.factors) == 1
	if !isOnlyCondition || tiers == nil || s.req.Limit == 0 {
		return false
	}
	best := s.newTopK()
	seen := s.newSeqSet()
	k := collector{catalog: p.catalog, maxKeys: s.cfg.MaxSet}
	for i := 0; i < len(tiers) && !best.excludesTier(i); i++ {
		found, ok := k.collect(tiers[i])
		if !ok {
			s.scanRemaining(p.matcher, best, seen)
			return true
		}
		for _, rank := range found.ranks {
			if end := p.item(rank).end; !seen.has(end.Seq) {
				seen.add(end.Seq)
				if e, ok := s.fetch(end); !ok || !s.consider(best, p.matcher, &e, end, 0) {
					return true
				}
			}
		}
	}
	s.explain(func() *Plan {
		read := collectedSet{index: tiers[1].leaf.index, examined: s.cfg.MaxSet - k.maxKeys}
		return parentPlan("sort", filtered(read.rows().explain(), true))
	})
	s.emitItems(best.sorted())
	return true
}

// isOutranked reports whether an entity cannot enter a full page of ranked results. It decodes only
// the searched properties that could give the entity a sufficient rank. seq breaks ties.
func (l *matcher) isOutranked(best *topK, e *entity.Entity, seq entity.Seq) bool {
	if !l.ranked || !best.full() || !l.order.isByRelevance() {
		return false
	}
	// A large entity is left to the full evaluation, which can yield between any two values.
	if len(e.JSON) > yieldBytes {
		return false
	}
	needed := 1
	for needed < len(l.order.search.Properties) && !best.excludesTier(2*needed) {
		needed++
	}
	l.matched = false // An outranked entity counts as a mismatch.
	var pos [24]byte
	return !l.SearchIn(e, needed) || !best.wants(binary.BigEndian.AppendUint64(keys.AppendNumber(pos[:0], entity.Int(l.Rank)), l.order.rank(seq)))
}
