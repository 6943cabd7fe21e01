package entities

import (
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
)

// Default and maximum page sizes.
const (
	DefaultLimit = 10
	MaxLimit     = 1000
)

// LimitOf parses a page size sent by a client and caps it at [MaxLimit]. It returns defaultLimit if
// text is not a positive integer.
func LimitOf(text string, defaultLimit int) int {
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	switch {
	case err != nil && errors.Is(err, strconv.ErrRange) && n > 0:
		return MaxLimit
	case err != nil || n <= 0:
		return defaultLimit
	case n > MaxLimit:
		return MaxLimit
	}
	return int(n)
}

// Params holds the query parameters that apply to one segment of a path. They come from the segment
// itself, as in likes;limit=5. For the last segment, they also come from the URL's query string.
type Params struct {
	Segment   []Param
	SelectAll bool                                        // whether the path selects all entities
	URLQuery  interface{ QueryAll(name string) []string } // query string parameters, or nil
}

// Param is a parameter embedded in a path segment.
type Param struct{ Name, Value string }

// All returns the values of a parameter in the segment or, if there are none,
// in the query string.
func (p *Params) All(name string) []string {
	var values []string
	for _, own := range p.Segment {
		if own.Name == name {
			values = append(values, own.Value)
		}
	}
	if values == nil && p.URLQuery != nil {
		values = p.URLQuery.QueryAll(name)
	}
	return values
}

// First returns the first value of the named parameter, or an empty string if the parameter is
// absent.
func (p *Params) First(name string) string {
	if values := p.All(name); len(values) > 0 {
		return values[0]
	}
	return ""
}

// Is reports whether the first value of the named parameter equals value, ignoring case.
func (p *Params) Is(name, value string) bool { return strings.EqualFold(p.First(name), value) }

// Has reports whether any of the named parameters is present, even with an empty value.
func (p *Params) Has(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return len(p.All(name)) > 0 })
}

// HasQuery reports whether a query or a filter is present, even an empty one.
func (p *Params) HasQuery() bool { return p.Has(wire.QueryAliases...) || p.Has("filter") }

// Selects reports whether the parameters select entities, for example with ql or limit. If they do,
// a PUT or DELETE applies to the entities that match the query.
func (p *Params) Selects() bool {
	return p.SelectAll || p.HasQuery() || p.Has("limit") || p.First("cursor") != ""
}

// selectionParams lists the parameters that control which entities a bulk PUT or DELETE selects.
// Any other parameter is rejected unless [Params.Neutral] allows it.
var selectionParams = slices.Concat(wire.QueryAliases, []string{"filter", "limit", "cursor", "reversed", "connections"})

// Neutral reports whether the named parameter is safe to ignore because it cannot have been
// intended as a filter. An example is "_", which browser libraries add to bypass caches. Because
// "client_id" and "force" could also be property names, "client_id" is neutral only if
// "client_secret" is also present, and "force" is neutral only if its value is "email" or "name".
func (p *Params) Neutral(name string) bool {
	switch name {
	case "callback", "_", "access_token", "client_secret", "grant_type", "mfa_code", "strict":
		return true
	case "client_id":
		return p.Has("client_secret")
	case "force":
		return p.First(name) == "email" || p.First(name) == "name"
	}
	return false
}

// unknownMember is a reserved Param name. When a path segment is a JSON object of parameters, each
// unrecognized field is recorded as a Param with this name and with the field's name as its value.
const unknownMember = "{}"

// CutParams splits a path segment such as "likes;limit=5" into its name and its parameters. The
// parameters are returned in reverse order.
func CutParams(segment string) (string, []Param) {
	var own []Param
	for {
		at := strings.LastIndexByte(segment, wire.ParamMark)
		if at < 0 {
			return segment, own
		}
		name, value, _ := strings.Cut(segment[at+1:], "=")
		own = append(own, Param{name, value})
		segment = segment[:at]
	}
}

// jsonParams parses a path segment that is a JSON object of parameters.
func jsonParams(segment string) ([]Param, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal([]byte(segment), &members); err != nil {
		return nil, fault.New(fault.IllegalArgument, `path segment starting with "{" must be a JSON object`)
	}
	var own []Param
	for _, name := range wire.StepParams {
		raw, ok := members[name]
		if !ok {
			continue
		}
		var text string
		if json.Unmarshal(raw, &text) != nil {
			text = string(raw) // The value is a number or a boolean.
		}
		own = append(own, Param{name, text})
		delete(members, name)
	}
	if len(members) > 0 {
		own = append(own, Param{unknownMember, slices.Min(slices.Collect(maps.Keys(members)))})
	}
	return own, nil
}

// Query parses the query given in the parameters, and adds each "filter" parameter to it as a
// further condition.
// It rejects aggregates.
func (p *Params) Query() (*ql.Query, error) { return withoutAggregate(p.AnyQuery(false)) }

// AnyQuery is like [Params.Query], but accepts aggregates. If strict is true, it rejects input that
// would otherwise be ignored.
func (p *Params) AnyQuery(strict bool) (*ql.Query, error) {
	for _, name := range wire.QueryAliases {
		if strict && slices.ContainsFunc(p.All(name), func(text string) bool { return text != "" && text != p.Text() }) {
			return nil, fault.New(fault.IllegalArgument, "parameter %s conflicts with another query in the request", name)
		}
	}
	q, err := ParseAnyQuery(p.Text(), strict)
	if err != nil {
		return nil, err
	}
	for _, text := range p.All("filter") {
		if err := q.AddFilter(text); err != nil {
			return nil, err
		}
	}
	return q, nil
}

// Text returns the query as the client sent it, or an empty string if there is no query.
func (p *Params) Text() string {
	for _, name := range wire.QueryAliases {
		if values := p.All(name); len(values) > 0 && values[0] != "" {
			return values[0]
		}
	}
	return ""
}

// ParseQuery parses a query. For compatibility with existing clients, it accepts "*" for all
// entities and tolerates double URL encoding.
// It rejects aggregates.
func ParseQuery(text string) (*ql.Query, error) { return withoutAggregate(ParseAnyQuery(text, false)) }

// ParseStrictQuery is like [ParseQuery], but without Usergrid's leniency.
func ParseStrictQuery(text string) (*ql.Query, error) {
	return withoutAggregate(ParseAnyQuery(text, true))
}

// ParseStoredQuery parses the query of a webhook. It also accepts the queries that
// only release 0.3 could store. The result does not depend on the index settings.
func ParseStoredQuery(text string) (*ql.Query, error) {
	q, err := ParseStrictQuery(text)
	if err != nil {
		q, err = ParseQuery(text)
	}
	if err == nil {
		q.Exact = false
		q.IndexedOnly = false
		q.Misleading = nil
	}
	return q, err
}

func withoutAggregate(q *ql.Query, err error) (*ql.Query, error) {
	if err != nil {
		return q, err
	}
	if q.Aggregate != nil {
		return nil, errNoAggregate()
	}
	return q, nil
}

func errNoAggregate() error {
	return fault.New(fault.IllegalArgument, "aggregates require a GET of one collection or of one entity's connections")
}

// ParseAnyQuery is like [ParseQuery], but accepts aggregates. If strict is true, it rejects text
// after a complete query.
func ParseAnyQuery(text string, strict bool) (*ql.Query, error) {
	parse := ql.Parse
	if strict {
		parse = ql.ParseStrict
	}
	q, err := parse(expandWildcard(text))
	if err == nil || !strings.Contains(text, "%") {
		return q, err
	}
	if unescaped, unescapeErr := url.QueryUnescape(text); unescapeErr == nil && unescaped != text {
		if q, retryErr := parse(expandWildcard(unescaped)); retryErr == nil {
			return q, nil
		}
	}
	return nil, err
}

// expandWildcard converts "*" to the empty query, which matches all entities. It returns any other
// query unchanged.
func expandWildcard(text string) string {
	if strings.TrimSpace(text) == "*" {
		return ""
	}
	return text
}

// warning reports that a query exceeds one of the limits that Apache Usergrid imposes on queries.
// Trellis does not enforce these limits.
type warning struct {
	Violation string `json:"violation"`
	Limit     int    `json:"limit"`
	Actual    int    `json:"actual"`
}

// warnings returns a warning for each of Usergrid's query limits that a query exceeds.
func warnings(q *ql.Query) []warning {
	const limit = 8
	list := []warning{}
	if n := len(q.Order); n > limit {
		list = append(list, warning{"sort_predicate_count_exceeded", limit, n})
	}
	if n := countOperands(q.Where); n > limit {
		list = append(list, warning{"operand_count_exceeded", limit, n})
	}
	return list
}

// countOperands returns the number of comparisons and "and", "or" and "not" operators in a
// condition.
func countOperands(n ql.Node) int {
	sum := func(list []ql.Node) int {
		total := max(len(list)-1, 0)
		for _, operand := range list {
			total += countOperands(operand)
		}
		return total
	}
	switch n := n.(type) {
	case nil:
		return 0
	case *ql.And:
		return sum(n.List)
	case *ql.Or:
		return sum(n.List)
	case *ql.Not:
		return 1 + countOperands(n.Of)
	case *ql.Element:
		return 1 + countOperands(n.Where)
	}
	return 1
}

// AnalyzeQuery checks q against Usergrid's query limits. It adds a warning to resp for each limit
// that q exceeds, and returns resp.
func AnalyzeQuery(resp *wire.Response, q *ql.Query) *wire.Response {
	return resp.Field("metadata", queryAnalysis{QueryWarnings: warnings(q)})
}
