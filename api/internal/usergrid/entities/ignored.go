package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Usergrid ignores unknown parameters and the text after a complete query, so a mistake selects too
// many entities. This file rejects such input in every write, and in the reads of applications
// whose access mode is "owner".

// RejectUnknownParams returns an IllegalArgument error if a bulk PUT or DELETE would ignore a
// parameter. It checks the given parameters of one path step and, if last is true, the URL's query
// string.
func (c *Call) RejectUnknownParams(own []Param, last bool) error {
	if method := c.Req.Method(); method != "PUT" && method != "DELETE" {
		return nil
	}
	if !last {
		return RejectIgnored(own, nil)
	}
	return c.RejectIgnoredParams(own)
}

// rejectIgnoredInWrite returns an IllegalArgument error if a write by query would ignore a part
// of p.
func (c *Call) rejectIgnoredInWrite(p *Params) error {
	if p.URLQuery == nil {
		return RejectIgnored(p.Segment, nil)
	}
	return c.RejectIgnoredParams(p.Segment)
}

// RejectIgnoredParams calls [RejectIgnored] on the parameters of the last path segment and of the
// query string. It also rejects analyzeOnly and explain, because a client that sends them expects a
// dry run, and a query that an unencoded "&&" has cut off.
func (c *Call) RejectIgnoredParams(own []Param) error {
	p := &Params{URLQuery: c.Req}
	if p.Is("analyzeOnly", "true") || p.Is("explain", "true") {
		return fault.New(fault.IllegalArgument, "analyzeOnly and explain require a GET request; nothing was changed")
	}
	if slices.ContainsFunc(own, func(param Param) bool { return param.Name == "filter" }) && p.Has("filter") {
		return fault.New(fault.IllegalArgument, "filter must not appear in both the path and the query string; nothing was changed")
	}
	if p.HasQuery() && strings.Contains(c.Req.RawQuery(), "&&") {
		return fault.New(fault.IllegalArgument, `query string of a write must not contain "&&"; %s (nothing was changed)`, splitQueryRemedy)
	}
	var rest []Param
	for _, name := range slices.Compact(slices.Sorted(c.Req.EachQueryName)) {
		if p.Neutral(name) {
			continue
		}
		for _, value := range p.All(name) {
			rest = append(rest, Param{name, value})
		}
	}
	return RejectIgnored(own, rest)
}

const splitQueryRemedy = `encode "&" in a query as %26, or write "and"`

// RejectIgnored checks the parameters that select the entities for a bulk write. The first argument
// holds the parameters from the path, and the second holds those from the query string. It returns
// an IllegalArgument error if a parameter is unknown or has two different values.
func RejectIgnored(own, rest []Param) error {
	p := &Params{Segment: slices.Concat(own, rest)}
	if name := p.conflictingQuery(); name != "" {
		return fault.New(fault.IllegalArgument, "parameter %s conflicts with another query in the request; nothing was changed", name)
	}
	for _, param := range p.Segment {
		name, isUnknown := param.unknownName(selectionParams)
		if isUnknown && p.HasQuery() {
			return fault.New(fault.IllegalArgument, "unknown parameter %.100q; use ql to select entities, and %s (nothing was changed)", name, splitQueryRemedy)
		}
		if isUnknown {
			return fault.New(fault.IllegalArgument, "unknown parameter %.100q; use ql to select entities (nothing was changed)", name)
		}
	}
	for _, name := range []string{"limit", "cursor", "reversed"} {
		if len(slices.Compact(p.All(name))) > 1 {
			return fault.New(fault.IllegalArgument, "parameter %s must not have two different values; nothing was changed", name)
		}
	}
	return nil
}

// conflictingQuery returns the name of a parameter whose query differs from [Params.Text], or "".
// It allows "*", which Usergrid's Node.js SDK sends in addition to a query.
func (p *Params) conflictingQuery() string {
	text := strings.TrimSpace(p.Text())
	for _, name := range wire.QueryAliases {
		for _, value := range p.All(name) {
			value = strings.TrimSpace(expandWildcard(value))
			if value != "" && value != text {
				return name
			}
		}
	}
	return ""
}

// unknownName reports whether p is or contains a parameter that known does not list, and returns
// that parameter's name.
func (p Param) unknownName(known []string) (string, bool) {
	if p.Name == unknownMember {
		return p.Value, true
	}
	if !slices.Contains(known, p.Name) {
		return p.Name, true
	}
	if p.Name == "filter" || slices.Contains(wire.QueryAliases, p.Name) {
		return "", false // The parser rejects a semicolon outside a string.
	}
	// In "limit=5;name=x", an unknown parameter has become a part of the value.
	_, tail, _ := strings.Cut(p.Value, ";")
	return tail, tail != ""
}

// RejectIgnoredText returns an error if a write or a notification would ignore a part of its query.
func RejectIgnoredText(q *ql.Query) error {
	if q.Unparsed != "" {
		return errUnparsed(q, " (nothing was changed)")
	}
	if q.Limit != "" {
		return fault.New(fault.IllegalArgument, "limit in ql requires a GET request; use the parameter limit (nothing was changed)")
	}
	return nil
}

func errUnparsed(q *ql.Query, effect string) error {
	return fault.New(fault.QueryParse, `The query cannot be parsed. The text %.100q follows a complete query; remove it, or join the conditions with "and" or "or"%s`, q.Unparsed, effect)
}

// RejectCondition returns an IllegalArgument error if p has a query that does not select every
// entity. It is for a write that names one entity, and so would ignore the query.
func RejectCondition(p *Params) error {
	if !p.HasQuery() {
		return nil
	}
	q, err := p.Query()
	if err == nil && q.Where == nil && q.Direct == nil && q.Unparsed == "" && p.conflictingQuery() == "" {
		return nil
	}
	return fault.New(fault.IllegalArgument, "write that names one entity must not have a query; send the query to the collection, or use If-Match (nothing was changed)")
}

// repeatsName reports whether the only query in p selects the entity with the given name, which
// Usergrid's Node.js SDK also puts in the path of an update by query.
func repeatsName(p *Params, name string) bool {
	q, err := p.Query()
	if err != nil {
		return false
	}
	if q.Unparsed != "" || p.conflictingQuery() != "" {
		return false
	}
	_, isID := entity.ParseID(name)
	test, ok := q.Where.(*ql.Compare)
	return ok && !isID && test.Property == "name" && test.Op == ql.Equal && test.Exact == "" && casefold.Equal(test.Value.String, name)
}

// RejectIfOwner returns the rejection if the application's access mode is "owner", and otherwise
// nil. It reads the mode, so call it only for a request that has a mistake.
func (c *Call) RejectIfOwner(rejection error) error {
	isOwner, err := c.IsOwnerApplication()
	if err != nil || !isOwner {
		return err
	}
	return rejection
}

// portalOrder is the text that Usergrid's portal appends to every query, even to a sorted one.
const portalOrder = "order by created desc"

// RejectIgnoredInRead returns an error if a read in an owner application would ignore a part of its
// query q or of p. known lists the parameters that the read accepts.
func (c *Call) RejectIgnoredInRead(p *Params, q *ql.Query, known []string) error {
	if q.Unparsed != "" && (q.Order == nil || q.Unparsed != portalOrder) {
		return c.RejectIfOwner(errUnparsed(q, ""))
	}
	queries := 0
	for _, param := range p.Segment {
		if name, isUnknown := param.unknownName(known); isUnknown {
			return c.RejectIfOwner(errUnknownInRead(name))
		}
		if slices.Contains(wire.QueryAliases, param.Name) {
			queries++
		}
	}
	if p.URLQuery != nil {
		if err := c.RejectUnknownInRead(known...); err != nil {
			return err
		}
		for name := range c.Req.EachQueryName {
			if slices.Contains(wire.QueryAliases, name) {
				queries++
			}
		}
	}
	if queries < 2 {
		return nil
	}
	return c.rejectSecondQuery(p)
}

// rejectSecondQuery returns an IllegalArgument error if a read in an owner application would ignore
// one of its queries. It allows "*", which Usergrid's Node.js SDK can send in addition to a query.
func (c *Call) rejectSecondQuery(p *Params) error {
	text := p.Text()
	isIgnored := func(other string) bool { return other != text && strings.TrimSpace(expandWildcard(other)) != "" }
	for _, name := range wire.QueryAliases {
		values := p.All(name)
		if p.URLQuery != nil {
			values = append(values, p.URLQuery.QueryAll(name)...)
		}
		if slices.ContainsFunc(values, isIgnored) {
			return c.RejectIfOwner(fault.New(fault.IllegalArgument, "parameter %s conflicts with another query in the request", name))
		}
	}
	return nil
}

// RejectUnknownInRead returns an IllegalArgument error if the query string of a read in an owner
// application has a parameter that is neither listed in known nor [Params.Neutral].
func (c *Call) RejectUnknownInRead(known ...string) error {
	p := Params{URLQuery: c.Req}
	for name := range c.Req.EachQueryName {
		if !slices.Contains(known, name) && !p.Neutral(name) {
			return c.RejectIfOwner(errUnknownInRead(name))
		}
	}
	return nil
}

func errUnknownInRead(name string) error {
	return fault.New(fault.IllegalArgument, "unknown parameter %.100q; use ql to filter and sort entities, as in ql=name = 'x' order by name", name)
}
