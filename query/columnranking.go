package query

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/trellisdb/trellis/query/columns"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// columnRanker finds the page of a ranked search, tier by tier; see relevance.go. Within a tier,
// the length of one text determines the rank. The ranker has those lengths in columns, so it loads
// only the candidates that would enter the page.
type columnRanker struct {
	*columnPlan
	catalog  *catalog
	test     *ql.Search
	lastWord []*term // result of [planner.searchTiers]
	lengths  []int   // column for each searched property

	// prefixed holds the entities in which the last word starts a longer one, as far as the tiers
	// have been read.
	prefixed  seqBitmap
	evaluated *seqSet
}

// planRanking is like [columnPlan.planPage] for a ranked search.
func (p *columnPlan) planRanking(condition ql.Node) (run func(), rest ql.Node) {
	s := p.search
	r := &columnRanker{columnPlan: p, catalog: s.newCatalog(p.matcher.settings), evaluated: s.newSeqSet()}
	rest = without(condition, func(n ql.Node) bool {
		test, isSearch := n.(*ql.Search)
		if isSearch {
			r.test = test
		}
		return isSearch
	})
	r.lastWord = (&planner{search: s, catalog: r.catalog, matcher: p.matcher}).searchTiers()
	if r.lastWord == nil {
		return nil, nil
	}
	kind := columns.Words
	if r.test.IgnoresSymbols {
		kind = columns.WordsWithoutSymbols
	}
	for _, property := range r.test.Properties {
		r.lengths = append(r.lengths, p.table.Add(columns.Column{Kind: kind, Property: property}))
	}
	return r.rank, rest
}

func (r *columnRanker) rank() {
	for tier := 0; tier < len(r.lastWord) && !r.best.excludesTier(tier); tier++ {
		candidates := r.candidates(tier)
		for at, ok := candidates.Seek(0); ok && r.search.err == nil; {
			number := r.search.order.seq(at) / storage.BlockRows
			number = min(number, entity.Seq(r.blocks-1)) // #nosec G115 -- there is a block
			r.rankBlock(int(number), tier, &candidates)  // #nosec G115 -- see above
			if number == 0 {
				break
			}
			at, ok = candidates.Seek(r.search.order.rank(number*storage.BlockRows - 1))
		}
	}
}

// candidates returns a superset of the matches in a tier.
func (r *columnRanker) candidates(tier int) rankset.Superset {
	b := filterBuilder{catalog: r.catalog}
	var last []rankset.Superset
	for i := 0; i <= tier; i += 2 {
		last = append(last, b.indexed(r.lastWord[i]))
	}
	if tier%2 == 1 {
		r.readPrefixed(r.lastWord[tier])
		last = append(last, rankset.Superset{Filter: r.prefixed, Finite: true})
	}
	leading := *r.test
	leading.Properties = leading.Properties[:tier/2+1]
	return rankset.Intersect(rankset.Unite(last...), b.indexed(r.catalog.searchTerm(&leading)))
}

// readPrefixed adds the entities in the ranges of a term to r.prefixed, whose size does not depend
// on them.
func (r *columnRanker) readPrefixed(t *term) {
	s := r.search
	if r.prefixed == nil {
		if !s.meter.borrow(r.blocks * storage.BlockRows / 8) {
			s.fail(errNoMemory)
			return
		}
		r.prefixed = make(seqBitmap, r.blocks*storage.BlockRows/64)
	}
	for _, bounds := range t.leaf.ranges {
		entries := s.scan(bounds.lower, bounds.upper)
		for ok := !bounds.empty() && entries.first(); ok; ok = entries.next() {
			r.prefixed.add(keys.Tail(entries.key()))
		}
		s.fail(entries.close())
	}
}

// rankBlock considers the candidates of a block that would enter the page if they were in the tier.
func (r *columnRanker) rankBlock(number, tier int, candidates *rankset.Superset) {
	s := r.search
	b := r.filter(number)
	if b == nil {
		return
	}
	lengths := b.Segments[r.lengths[tier/2]]
	r.matches.Unite(&r.undecided)
	r.positions = r.matches.Ascending(r.positions[:0])
	var next uint64 // no candidate has a rank between the current one and next
	worst, worstRank := r.worst()
	for _, position := range slices.Backward(r.positions) {
		seq := b.Seq(position)
		rank := s.order.rank(seq)
		if rank < next {
			continue
		}
		length, _ := lengths.Number(lengths.Codes[position]) // An exception counts as 0.
		relevance := float64(tier*cond.RanksPerTier) + length.Float
		if relevance > worst || (relevance == worst && rank > worstRank) {
			continue
		}
		var ok bool
		next, ok = candidates.Seek(rank)
		if s.err != nil {
			return
		}
		if !ok {
			return
		}
		s.pos = binary.BigEndian.AppendUint64(keys.AppendNumber(s.pos[:0], entity.Float(relevance)), rank)
		mayEnter := r.best.wants(s.pos) || lengths.Exceptions().Has(int(position))
		if next == rank && mayEnter && !r.evaluated.has(seq) {
			r.evaluated.add(seq)
			r.consider(seq, loadEffort/2)
			worst, worstRank = r.worst()
		}
	}
}

// worst returns the relevance and the rank of the last entity on a full page.
func (r *columnRanker) worst() (relevance float64, rank uint64) {
	if r.best.full() {
		pos := r.best.items[0].pos
		rank = binary.BigEndian.Uint64(pos[len(pos)-8:])
	}
	return r.best.farthest(), rank
}

// seqBitmap is a dense set of sequence numbers. It is a [rankset.Filter] for the order from the
// newest to the oldest entity.
type seqBitmap []uint64

func (b seqBitmap) add(seq entity.Seq) {
	if seq/64 < entity.Seq(len(b)) {
		b[seq/64] |= 1 << (seq % 64)
	}
}

// LowerBound implements [rankset.Filter]. It looks only at the block of the rank.
func (b seqBitmap) LowerBound(rank uint64) uint64 {
	if len(b) == 0 {
		return rankset.End
	}
	seq := min(^rank, 64*uint64(len(b))-1)
	for {
		if word := b[seq/64] << (63 - seq%64); word != 0 {
			return ^(seq - uint64(bits.LeadingZeros64(word))) // #nosec G115 -- not negative
		}
		if seq < 64 {
			return rankset.End
		}
		seq = seq&^63 - 1
		if seq%storage.BlockRows == storage.BlockRows-1 {
			return ^seq
		}
	}
}
