package query

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file implements "near … approximately". The usual plans find a shortlist of the readable
// matches whose sign bits are most similar, and the exact distance then selects the page. The
// result is the same for every plan, and uses no statistic that hidden entities could affect.

const (
	// minApproximated is the smallest number of dimensions whose signs predict a distance well.
	// Shorter vectors are compared exactly.
	minApproximated = 128
	// The length of the shortlist has a constant part, and a part for each entity of the page.
	shortlistBase, shortlistPerRow = 300, 10
)

// isApproximate reports whether the query has "near … approximately", and therefore one page.
func (o *order) isApproximate() bool { return o.near != nil && o.near.IsApproximate }

// ErrApproximate returns the error for an approximate search whose result must be kept up to date.
func ErrApproximate() error {
	return fault.New(fault.IllegalArgument, "live queries and mutations need an exact result; remove 'approximately', or search in an action or a client")
}

// distanceTo returns the number by which a vector sorts. It must have the dimensions of o.near.
func (o *order) distanceTo(stored entity.Vector) float64 {
	if o.signs == nil {
		return o.near.Vector.Distance(stored)
	}
	var buffer [entity.MaxDimensions / 8]byte
	return float64(entity.DifferentSigns(o.signs, stored.AppendSigns(buffer[:0])))
}

// approximatePage executes an approximate search of a collection.
func (s *search) approximatePage(part *collectionState) {
	limit := s.req.Limit
	s.req.Limit = shortlistBase + shortlistPerRow*limit
	s.order.signs = s.order.near.Vector.AppendSigns(nil)
	if p := s.raceColumns(part, s.collection); p != nil {
		s.shortlist = p.best.items
	}
	s.req.Limit = limit
	s.order.signs = nil

	slices.SortFunc(s.shortlist, func(a, b item) int { return cmp.Compare(b.end.Seq, a.end.Seq) })
	best := s.newTopK()
	l := s.matcher(part.from.ID)
	for _, candidate := range s.shortlist {
		e, ok := s.fetch(candidate.end)
		if !ok || s.fail(l.Stored.Read(nil, e.JSON, s.order.near.Property)) {
			return
		}
		if len(l.Stored.Vector) == len(s.order.near.Vector) {
			s.pos = appendDistance(s.pos[:0], s.order.distanceTo(l.Stored.Vector))
			best.offer(binary.BigEndian.AppendUint64(s.pos, s.order.rank(e.Seq)), candidate.end, 0)
		}
	}
	s.emitVerified(part, best)
}
