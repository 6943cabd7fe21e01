package query

import (
	"strconv"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// withJoins returns a tree that has the collection's condition and joins, in order to visit them.
func (p *collectionState) withJoins() ql.Node {
	all := &ql.And{List: []ql.Node{p.condition}}
	for _, n := range p.joins {
		all.List = append(all.List, n)
	}
	return all
}

// join returns e with each readable target of the joins nested under the name of its reference, so
// that sorting and grouping read a path through a reference like any other path.
func (s *search) join(joins []*ql.Subquery, e entity.Entity) (entity.Entity, error) {
	own := e
	for _, n := range joins {
		id, ok, _ := rule.SingleID(nil, &own, n.Property)
		if !ok {
			continue
		}
		inner, err := s.inner(n)
		if err != nil {
			return e, err
		}
		target, ok, err := storage.ReadEntityByID(s.prober, s.req.App, inner.req.From.ID, id)
		if ok {
			ok, err = inner.accepts(&target)
		}
		if ok {
			err = s.meter.Scratch(2 * (len(e.JSON) + len(target.JSON)))
		}
		if err != nil {
			return e, err
		}
		if ok {
			e.JSON = model.With(e.JSON, n.Property, withSystemProperties(&target, inner.req.From.Type))
		}
	}
	return e, nil
}

// withSystemProperties returns a copy of an entity's JSON that also has its system properties.
func withSystemProperties(e *entity.Entity, typ string) []byte {
	b := jsontext.Extend(e.JSON)
	b.Key([]byte(`"uuid"`)).Raw(model.Quote(e.ID.String()))
	b.Key([]byte(`"type"`)).Raw(model.Quote(typ))
	b.Key([]byte(`"created"`)).Raw(strconv.AppendInt(nil, e.Created, 10))
	b.Key([]byte(`"modified"`)).Raw(strconv.AppendInt(nil, e.Modified, 10))
	return b.Finish()
}

// addJoined adds an entity to an aggregation, with the targets of the joins. It returns
// false if the search has failed.
func (s *search) addJoined(a *Aggregation, joins []*ql.Subquery, e *entity.Entity, typ string) bool {
	if joins == nil {
		return !s.fail(a.add(e, typ, uint64(e.Seq)))
	}
	joined, err := s.join(joins, *e)
	return !s.fail(err) && !s.fail(a.add(&joined, typ, uint64(e.Seq)))
}
