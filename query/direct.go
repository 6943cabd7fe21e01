package query

import (
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxDirect is the maximum number of entities that a "direct" query may select by UUID or name.
const maxDirect = 1000

// direct executes a direct query, which selects entities by UUID or alias. It emits the entities in
// the requested order, and skips unknown and duplicate entities.
func (s *search) direct() {
	targets := s.req.Query.Direct
	if len(targets) > maxDirect {
		s.fail(fault.New(fault.TooManyDirect, "direct query must list at most %d entities (got %d)", maxDirect, len(targets)))
		return
	}
	defer s.explain(func() *Plan { return &Plan{Kind: "direct", Estimated: len(targets), Examined: s.meter.examined} })
	if s.req.Limit == 0 {
		return
	}
	s.req.Limit = maxDirect + s.offset
	defer func() {
		if s.outOfMemory {
			s.fail(fault.New(fault.Overloaded, "not enough memory to return the listed entities; retry later"))
		}
	}()
	if s.req.Edges != nil {
		s.directEdges(targets)
		return
	}
	if s.req.From.ID == 0 {
		return
	}
	seen := make(map[entity.Seq]bool, len(targets))
	for _, target := range targets {
		if s.fail(s.meter.add(2)) { // This can yield, so it must not hold an uncharged entity.
			return
		}
		e, ok, err := s.readTarget(target)
		if s.fail(err) {
			return
		}
		if !ok || !s.admit(s.req.From.ID, &e) || seen[e.Seq] {
			continue
		}
		if s.req.List != nil && !s.inList(e.Seq) {
			continue
		}
		if !s.matches(s.req.From.ID, &e) {
			continue
		}
		seen[e.Seq] = true
		if s.full() {
			s.failTooLarge()
			return
		}
		s.emit(s.req.From.ID, &e, 0, NoDistance)
	}
}

// failTooLarge records an error for a "direct" query whose entities do not fit in one page. Such
// queries have no cursor, so they cannot continue on another page.
func (s *search) failTooLarge() {
	if s.outOfMemory {
		// The listed entities did not fit in the page only because memory is temporarily short. The
		// caller reports an Overloaded error in that case.
		return
	}
	s.fail(fault.New(fault.QueryTooCostly, "total size of the listed entities exceeds %d bytes; list fewer entities", s.cfg.PageBytes))
}

// readTarget reads the entity that has the given UUID or alias in the request's collection.
func (s *search) readTarget(target string) (entity.Entity, bool, error) {
	app, from := s.req.App, &s.req.From
	if id, ok := entity.ParseID(target); ok {
		return storage.ReadEntityByID(s.view, app, from.ID, id)
	}
	return s.req.For.FindByName(s.view, app, from.ID, from.alias(), target)
}

func (c *Collection) alias() string {
	if c.Alias == "" {
		return "name"
	}
	return c.Alias
}

// directEdges executes a "direct" query, which selects entities by UUID or alias, over the
// connections of an entity. It returns only connected entities. An alias can match an entity in any
// collection.
func (s *search) directEdges(targets []string) {
	ids := make(map[entity.ID]int)
	names := make(map[string]int)
	for i, target := range targets {
		if id, ok := entity.ParseID(target); ok {
			if _, duplicate := ids[id]; !duplicate {
				ids[id] = i
			}
		} else if _, duplicate := names[casefold.String(target)]; !duplicate {
			names[casefold.String(target)] = i
		}
	}
	found := make([]*edgeHead, len(targets))
	s.eachTarget(0, func(part *collectionState, edge *edgeHead, e *entity.Entity) bool {
		i, ok := ids[e.ID]
		if !ok && len(names) > 0 && !s.hidesAlias(part, e.ID) {
			i, ok = names[aliasOf(e.JSON, part.from.alias())]
		}
		if ok && found[i] == nil && s.matches(edge.far.Collection, e) {
			head := *edge
			found[i] = &head
		}
		return s.err == nil
	})
	seen := make(map[entity.End]bool)
	for _, edge := range found {
		if s.err != nil {
			return
		}
		if edge == nil || seen[edge.far] {
			continue
		}
		seen[edge.far] = true
		e, ok := s.get(edge.far)
		if !ok {
			continue
		}
		if s.full() {
			s.failTooLarge()
			return
		}
		s.emit(edge.far.Collection, &e, edge.eseq, NoDistance)
	}
}

// aliasOf returns the case-folded string value of a property, or "" if it has none.
func aliasOf(json []byte, property string) string {
	text, _ := jsontext.FindText(json, property)
	return casefold.String(text)
}

// hidesAlias reports whether the viewer cannot read the property by which an entity is named.
func (s *search) hidesAlias(part *collectionState, id entity.ID) bool {
	settings, err := s.settings(part)
	return s.fail(err) || s.req.For.Mask(settings).For(id).Hides(part.from.alias())
}
