package query

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// tooCostly returns the error for a query that exceeds its limit on examined keys or memory. The
// message suggests how to make the query cheaper. The message includes counts only if the viewer
// may read all entities, because counts could reveal hidden entities.
func (s *search) tooCostly() error {
	if s.meter.restricted {
		return fault.New(fault.QueryTooCostly, "query exceeds its memory limit; simplify the condition or specify an entity type")
	}
	if !s.req.For.unrestricted {
		return fault.New(fault.QueryTooCostly, "query would examine too many keys: %s", s.advice())
	}
	return fault.New(fault.QueryTooCostly, "query would examine more than %d keys: %s", s.meter.limit+s.req.Spent, s.advice())
}

func (s *search) advice() string {
	condition := conditionOf(s.req.Query)
	if s.req.Edges != nil {
		return "specify the verb and the type of the connections, or remove the condition and the sort order"
	}
	if s.req.List != nil {
		return "query the list without another order, or query the activities collection, which is indexed"
	}
	if advice := s.missingIndex(condition); advice != "" {
		return advice
	}
	if s.order.search != nil {
		return "list the searched properties in the collection setting search, or add a condition that an index can narrow down"
	}
	for _, o := range s.omissions {
		if o.overLimit && s.req.For.unrestricted {
			return fmt.Sprintf("%s because their values are too large or too numerous; add a condition on another property", o)
		} else if o.overLimit {
			return fmt.Sprintf("%q is not indexed in some entities because their values are too large or too numerous; add a condition on another property", o.property)
		}
	}
	index := equalityProperties(condition)
	for _, key := range s.order.keys {
		if key.kind == byDistance {
			return "use a smaller radius"
		}
		if slices.Contains(index, key.property) || key.kind == byRelevance || key.kind == byCollation {
			continue
		}
		name := key.property
		if key.desc {
			name += " desc"
		}
		index = append(index, name)
	}
	if len(index) < 2 || len(index) > entity.MaxCompositeKeys {
		return "add a condition that an index can narrow down, such as an equality, a range, a word search or a location search"
	}
	for i, name := range index {
		index[i] = fmt.Sprintf("%q", name)
	}
	return fmt.Sprintf("declare a composite index [%s] in the collection settings", strings.Join(index, ", "))
}

// missingIndex returns advice about a property that the query filters or sorts by and that has no
// usable index. It returns "" if there is no such property.
func (s *search) missingIndex(condition ql.Node) string {
	settings, err := storage.ReadSettings(s.view, s.req.App, s.req.From.ID)
	if err != nil {
		return ""
	}
	names := propertiesOf(nil, condition)
	for _, key := range s.order.keys {
		names = append(names, key.property)
	}
	for _, name := range names {
		switch {
		case name == "" || settings.Usable(name): // The sort key of a search has no property.
		case settings.Plan.Covers(name):
			return fmt.Sprintf("the index on %q is still being built; retry when it is ready", name)
		case !s.req.Query.IndexedOnly:
			return fmt.Sprintf("add %q to the collection setting fields", name)
		}
	}
	return ""
}

// equalityProperties returns the properties that a condition constrains to a single value.
func equalityProperties(n ql.Node) (names []string) {
	list := []ql.Node{n}
	if and, ok := n.(*ql.And); ok {
		list = and.List
	}
	for _, n := range list {
		if c, ok := n.(*ql.Compare); ok && c.Op == ql.Equal && !c.IsPattern() && !slices.Contains(names, c.Property) {
			names = append(names, c.Property)
		}
	}
	return names
}

// propertiesOf appends to dst the properties that a condition references.
func propertiesOf(dst []string, n ql.Node) []string {
	switch n := n.(type) {
	case *ql.And:
		for _, n := range n.List {
			dst = propertiesOf(dst, n)
		}
	case *ql.Or:
		if in, ok := n.Written.(*ql.In); ok { // The list may be empty.
			return append(dst, in.Property)
		}
		for _, n := range n.List {
			dst = propertiesOf(dst, n)
		}
	case *ql.Not:
		dst = propertiesOf(dst, n.Of)
	case *ql.Compare:
		dst = append(dst, n.Property)
	case *ql.Contains:
		dst = append(dst, n.Property)
	case *ql.Within:
		dst = append(dst, n.Property)
	case *ql.Exists:
		dst = append(dst, n.Property)
	case *ql.Search:
		dst = append(dst, n.Properties...)
	}
	return dst
}
