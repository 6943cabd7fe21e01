package query

import (
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// part is what a search does with the entities of one collection.
type part struct {
	from      Collection
	settings  *entity.Settings // nil: not read yet
	condition ql.Node          // of the query, and of the rule that binds the viewer; nil: all match
	lens      *lens            // nil: not needed yet
	rule      ql.Node          // the read rule with the viewer's values; nil if it hides nothing
	readable  *readable        // nil until it is needed
}

// none reports whether no entity can match.
func (p *part) none() bool {
	truth, ok := p.condition.(*ql.Truth)
	return ok && !truth.Holds
}

// part returns the part of a search for a collection. It is nil if the collection is none of
// the request's, or the search has failed.
func (s *search) part(c entity.CollectionID) *part {
	if p, ok := s.parts[c]; ok {
		return p
	}
	var p *part
	if from, ok := s.source(c); ok {
		p = &part{from: from, condition: conditionOf(s.req.Query)}
		if s.fail(s.bind(p)) {
			return nil
		}
	}
	if s.parts == nil {
		s.parts = make(map[entity.CollectionID]*part)
	}
	s.parts[c] = p
	return p
}

// bind joins the rule for reading of a collection to the condition, if it binds the viewer.
func (s *search) bind(p *part) error {
	if s.req.For.everyone {
		return nil
	}
	settings, err := s.settings(p)
	if err != nil || !s.req.For.Bound(settings) {
		return err
	}
	s.caller.viewer = s.req.For
	r, err := s.caller.rule(s.view, s.req.App, settings)
	if err != nil {
		return err
	}
	switch p.rule = r.Condition(&s.caller.Caller); {
	case p.rule == nil:
	case p.condition == nil:
		p.condition = p.rule
	default:
		p.condition = ql.All(p.condition, p.rule)
	}
	return nil
}

// settings returns the settings of the collection of a part.
func (s *search) settings(p *part) (*entity.Settings, error) {
	if p.settings == nil {
		settings, err := storage.ReadSettings(s.view, s.req.App, p.from.ID)
		if err != nil {
			return nil, err
		}
		p.settings = &settings
	}
	return p.settings, nil
}

// lens returns the lens for entities of a collection, or nil if the collection is not
// known or the search has failed.
func (s *search) lens(c entity.CollectionID) *lens {
	p := s.part(c)
	if p == nil {
		return nil
	}
	if p.lens == nil {
		settings, err := s.settings(p)
		if s.fail(err) || s.fail(s.meter.retain(conditionSize(p.condition))) {
			return nil
		}
		p.lens = &lens{settings: settings, meter: &s.meter}
		p.lens.init(p.condition, s.order, &settings.Plan, p.from.Type)
	}
	return p.lens
}

// source returns the collection with a number.
func (s *search) source(c entity.CollectionID) (Collection, bool) {
	if s.req.Edges != nil {
		return s.req.Edges.Collection(c)
	}
	return s.req.From, c == s.req.From.ID
}

// matches reports whether an entity satisfies the condition for its collection. It is false
// if the search has failed.
func (s *search) matches(c entity.CollectionID, e *entity.Entity) bool {
	p := s.part(c)
	if p == nil || p.condition == nil {
		return p != nil
	}
	l := s.lens(c)
	if l == nil {
		return false
	}
	matches, ok := s.look(l, e)
	return matches && ok
}

// mayExplain refuses to explain a search to a viewer whom a rule for reading binds: the
// numbers of a plan tell of entities that he may not see.
func (s *search) mayExplain() error {
	if !s.req.Explain || s.req.For.everyone {
		return nil
	}
	asked := []entity.CollectionID{s.req.From.ID}
	if edges := s.req.Edges; edges != nil && edges.Only != 0 {
		asked[0] = edges.Only
	} else if edges != nil { // it must not show what there are connections to
		all, err := storage.Collections(s.view, s.req.App)
		if err != nil {
			return err
		}
		for i := range all {
			asked = append(asked, all[i].ID)
		}
	}
	for _, c := range asked {
		if binds, err := s.req.For.Binds(s.view, s.req.App, c); err != nil {
			return err
		} else if binds {
			return fault.New(fault.Unauthorized, "Only administrators may explain queries over a collection with a rule for reading")
		}
	}
	return nil
}
