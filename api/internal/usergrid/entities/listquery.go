package entities

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
)

// Limits on a list request.
const (
	MaxOffset = 100_000
	MaxGroups = 100_000
)

// The query parameters that strict requests accept.
var (
	writeParams = slices.Concat(wire.QueryAliases, []string{"filter", "limit", "cursor", "reversed"})
	// extendedParams are supported only by [Call.BuildListQuery].
	extendedParams = []string{"offset", "total", "expand"}
	listParams     = slices.Concat(selectionParams, extendedParams, []string{"start", "explain", "analyzeOnly"})
	// lenientListParams adds the parameters of a file download, and "permission" of Usergrid's Ruby
	// SDK.
	lenientListParams = slices.Concat(listParams, []string{"thumb", "download", "v", "permission"})
)

// BuildQuery builds a query request from p, using defaultLimit if p specifies no limit. The caller
// must set the From field of the result. BuildQuery rejects aggregates and the parameters offset,
// total and expand.
func (c *Call) BuildQuery(p *Params, defaultLimit int) (query.Request, error) {
	queryReq, err := c.buildQuery(p, defaultLimit)
	if err != nil {
		return queryReq, err
	}
	return queryReq, RejectExtended(p, &queryReq)
}

// RejectExtended returns an IllegalArgument error if a request uses a feature that only
// [Call.BuildListQuery] supports.
func RejectExtended(p *Params, queryReq *query.Request) error {
	if i := slices.IndexFunc(extendedParams, func(name string) bool { return p.Has(name) }); i >= 0 {
		return fault.New(fault.IllegalArgument, "parameter %s requires a GET of one collection or of one entity's connections", extendedParams[i])
	}
	_, err := withoutAggregate(queryReq.Query, nil)
	return err
}

// BuildListQuery is like [Call.BuildQuery], but for a GET that [Call.Fetch] serves. It supports
// aggregates and the parameters offset and total. The caller must also set [Read.Expand].
func (c *Call) BuildListQuery(p *Params, defaultLimit int) (query.Request, error) {
	queryReq, err := c.buildQuery(p, defaultLimit)
	if err != nil {
		return queryReq, err
	}
	if queryReq.Query.Aggregate != nil {
		queryReq.MaxGroups = MaxGroups
		if queryReq.Cursor != "" || p.Has(extendedParams...) {
			err = fault.New(fault.IllegalArgument, "aggregate must not be combined with cursor, offset, total or expand")
		}
		return queryReq, err
	}
	if text := p.First("offset"); p.Has("offset") {
		queryReq.Offset, err = strconv.Atoi(text)
		isValid := err == nil && queryReq.Offset >= 0 && queryReq.Offset <= MaxOffset
		if !isValid || len(slices.Compact(p.All("offset"))) > 1 {
			return queryReq, fault.New(fault.IllegalArgument, "offset must be one integer from 0 to %d (got %.40q); use a cursor to read further", MaxOffset, text)
		}
	}
	queryReq.Total, err = c.Req.BoolQuery("total")
	return queryReq, err
}

func (c *Call) buildQuery(p *Params, defaultLimit int) (query.Request, error) {
	known, isGet := listParams, c.Req.Method() == "GET"
	if !isGet {
		known = slices.Concat(writeParams, c.forceParam())
		err := c.rejectIgnoredInWrite(p)
		if err != nil {
			return query.Request{}, err
		}
	}
	strict, err := c.Req.Strict(known...)
	if err != nil {
		return query.Request{}, err
	}
	if strict {
		if err := checkStrictParams(p, known); err != nil {
			return query.Request{}, err
		}
	}
	q, err := p.AnyQuery(strict)
	if err != nil {
		return query.Request{}, err
	}
	if isGet {
		err = c.RejectIgnoredInRead(p, q, lenientListParams)
	} else {
		err = c.checkWriteQuery(p, q, strict)
	}
	if err != nil {
		return query.Request{}, err
	}
	// Functions have no Usergrid clients, even if they send a request that is not strict.
	q.Exact, q.IndexedOnly = q.Exact || !isGet, q.IndexedOnly && c.Req.ActionOf.IsZero()
	if q.Aggregate != nil {
		defaultLimit = MaxLimit
	}
	queryReq := query.Request{
		App: c.Req.App.Number, Query: q, Cursor: p.First("cursor"), OldestFirst: p.Is("reversed", "false"), Explain: p.Is("explain", "true"),
	}
	limits := LimitsOf(p, q)
	switch {
	case len(limits) == 0:
		queryReq.Limit = defaultLimit
	case queryReq.Explain && strings.TrimSpace(limits[0]) == "0":
	case strict || q.Aggregate != nil:
		queryReq.Limit, err = StrictLimit(limits, MaxLimit)
	default:
		queryReq.Limit = LimitOf(limits[0], defaultLimit)
	}
	return queryReq, err
}

// checkWriteQuery returns an IllegalArgument error if the query q of a write would select other
// entities than its author expects.
func (c *Call) checkWriteQuery(p *Params, q *ql.Query, strict bool) error {
	if err := RejectIgnoredText(q); err != nil {
		return err
	}
	if q.HasNear() {
		return fault.New(fault.IllegalArgument, "query of a write must not use near, which only sorts results; run the query, and change its results (nothing was changed)")
	}
	if !p.hasBlankQuery() {
		return nil
	}
	err := fault.New(fault.IllegalArgument, "query of a write must not be empty; use ql=select * to select all entities (nothing was changed)")
	if strict {
		return err
	}
	return c.RejectIfOwner(err)
}

// forceParam returns the name of the parameter "force" if a write can honor it. It selects how a
// user's name is resolved, and skips the verification of a notifier.
func (c *Call) forceParam() []string {
	if c.Type.Grantee == schema.User || len(c.Type.Sealed) > 0 || len(c.Segments()) > 2 {
		return []string{"force"}
	}
	return nil
}

// checkStrictParams returns an IllegalArgument error if a query would ignore a parameter or one of
// its values. The names in the query string must already have been checked.
func checkStrictParams(p *Params, known []string) error {
	for _, own := range p.Segment {
		name := own.Name
		if name == unknownMember {
			name = own.Value
		}
		if err := fault.CheckKnown("parameter", name, known...); err != nil {
			return err
		}
		if p.URLQuery != nil && len(p.URLQuery.QueryAll(name)) > 0 {
			return fault.New(fault.IllegalArgument, "parameter %s must not appear in both the path and the query string", name)
		}
	}
	boolean := []string{"true", "false"}
	for _, param := range []struct {
		name    string
		allowed []string
	}{
		{"reversed", boolean}, {"explain", boolean}, {"analyzeOnly", boolean}, {"cursor", nil}, {"start", nil},
		{"connections", []string{"all", "in", "out", "none"}},
	} {
		switch values := slices.Compact(p.All(param.name)); {
		case len(values) > 1:
			return fault.New(fault.IllegalArgument, "parameter %s must not have two different values", param.name)
		case len(values) == 1 && param.allowed != nil && !slices.Contains(param.allowed, values[0]):
			return fault.New(fault.IllegalArgument, "parameter %s must be %s (got %.40q)", param.name, strings.Join(param.allowed, " or "), values[0])
		}
	}
	return nil
}

// BuildUpdateQuery is like [Call.BuildQuery] for a PUT on a collection or a list. As in Usergrid,
// the query selects up to [MaxLimit] entities regardless of the limit, unless the request is
// strict.
func (c *Call) BuildUpdateQuery(p *Params) (query.Request, error) {
	queryReq, err := c.BuildQuery(p, MaxLimit)
	if !c.strict {
		queryReq.Limit = MaxLimit
	}
	return queryReq, err
}

// hasBlankQuery reports whether a query or a filter is present, but all of them are blank.
func (p *Params) hasBlankQuery() bool {
	return p.HasQuery() && strings.TrimSpace(p.Text()+strings.Join(p.All("filter"), "")) == ""
}

// LimitsOf returns the values of the parameter limit, followed by the limit in the query, if any.
func LimitsOf(p *Params, q *ql.Query) []string {
	limits := p.All("limit")
	if q.Limit != "" {
		limits = append(limits, q.Limit)
	}
	return limits
}

// StrictLimit returns the value of a non-empty list of limits. It returns an IllegalArgument error
// unless all of them are the same integer from 1 to most.
func StrictLimit(limits []string, most int) (limit int, err error) {
	for i, text := range limits {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > most {
			return 0, fault.New(fault.IllegalArgument, "limit must be an integer from 1 to %d (got %.40q)", most, text)
		}
		if i > 0 && n != limit {
			return 0, fault.New(fault.IllegalArgument, "request must not have two different limits (got %d and %d)", limit, n)
		}
		limit = n
	}
	return limit, nil
}

// aggregateRows returns the rows of an aggregate as JSON. The caller must have charged them.
func (c *Call) aggregateRows(a *query.Aggregation, limit int) (rows []byte, more bool, err error) {
	err = c.Req.Compute(a.Size(), func() error {
		rows, more = a.Rows(limit)
		return nil
	})
	return rows, more, err
}

// aggregate writes the result of an aggregate query.
func (s *PageWriter) aggregate(page *query.Page) error {
	a := page.Aggregation
	if err := s.reserve(a.Size() + a.RowsSize(s.limit)); err != nil {
		return err
	}
	rows, more, err := s.call.aggregateRows(a, s.limit)
	if err != nil {
		return err
	}
	if s.collected != nil {
		s.collected.Rows, s.collected.More = rows, more
		return s.collected.count(len(rows), len(rows))
	}
	if page.Plan != nil {
		s.resp.Field("plan", page.Plan)
	}
	s.resp.RawField("rows", rows)
	if more {
		s.resp.Field("more", true)
	}
	return nil
}
