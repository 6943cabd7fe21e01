package query

import "github.com/trellisdb/trellis/storage/keys"

// maxEstimate is the maximum number of keys that are counted to estimate the size of one range.
const maxEstimate = 1000

// explain records the query plan if the request has Explain set or the query is slow enough to be
// logged.
func (s *search) explain(plan func() *Plan) {
	if (s.req.Explain || s.slow()) && s.err == nil {
		s.plan = plan()
	}
}

// parentPlan returns a query plan node of the given kind that has the given plans as its children.
func parentPlan(kind string, parts ...*Plan) *Plan {
	p := &Plan{Kind: kind, Parts: parts}
	for i, part := range parts {
		switch {
		case kind == "or":
			p.Estimated += part.Estimated
		case i == 0 || (part.Kind != "not" && part.Estimated < p.Estimated):
			p.Estimated = part.Estimated
		}
	}
	return p
}

// filtered wraps a plan in a filter node if a filter is needed, and otherwise returns the plan
// unchanged.
func filtered(from *Plan, needed bool) *Plan {
	if !needed {
		return from
	}
	return parentPlan("filter", from)
}

// estimate counts the keys that have the given prefix, up to maxEstimate.
func (s *search) estimate(prefix []byte) (n int) {
	if s.err != nil {
		return 0
	}
	it, err := s.view.Scan(prefix, keys.Successor(prefix))
	if err != nil {
		return 0
	}
	for ok := it.First(); ok && n < maxEstimate; ok = it.Next() {
		n++
	}
	if it.Skipped() >= checkEvery { // An estimate does not count toward the limit on examined keys.
		s.fail(s.meter.yield())
	}
	s.fail(it.Close())
	return n
}

// explain implements [rankIterator].
func (r *stream) explain() *Plan {
	p := &Plan{Kind: r.kind, Index: r.index, Estimated: r.search.estimate(r.prefix)}
	if r.scan != nil {
		p.Examined = r.scan.keys
	}
	return p
}

// explain implements [rankIterator].
func (l *rankList) explain() *Plan {
	return &Plan{Kind: "collect", Index: l.index, Estimated: l.size, Examined: l.examined}
}

// explain implements [rankIterator].
func (a *intersection) explain() *Plan {
	var parts []*Plan
	for _, r := range a.included {
		parts = append(parts, r.explain())
	}
	for _, r := range a.excluded {
		parts = append(parts, parentPlan("not", r.explain()))
	}
	return parentPlan("and", parts...)
}

// explain implements [rankIterator].
func (u *union) explain() *Plan {
	var parts []*Plan
	for _, r := range u.operands {
		parts = append(parts, r.explain())
	}
	return parentPlan("or", parts...)
}

// plan returns the plan node that describes an index walk.
func (w *orderedWalk) plan(c *catalog) *Plan {
	p := &Plan{Kind: "walk", Index: w.index, Estimated: int(c.entityCount())}
	if w.missing != nil && !w.all {
		p.Detail = "then those without a value"
	}
	if w.walk != nil {
		back, used := w.walk.used()
		p.Examined = used
		if back {
			p.Index += " descending"
		}
	}
	return p
}

// plan returns the plan node that describes an index walk and its filters.
func (f *walkReader) plan() *Plan {
	plan := f.ordered.plan(f.planner.catalog)
	if f.candidates != nil {
		plan = parentPlan("look up", plan, f.candidates.rows().explain())
	}
	return filtered(plan, f.filter)
}

// scanPlan returns the plan node that describes a full collection scan.
func (s *search) scanPlan(all *scan, filter bool) *Plan {
	p := &Plan{Kind: "scan", Examined: all.keys, Estimated: s.estimate(all.lower)}
	return filtered(p, filter)
}
