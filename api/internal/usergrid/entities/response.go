package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/projection"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Shape returns the response format of the entities of the call's collection.
func (c *Call) Shape() *wire.Shape { return c.handlers.shapeOf(c.Type, c.Path) }

// shapeOf returns the response format for entities of type typ under the given path.
func (h *Handlers) shapeOf(typ *schema.Type, path string) *wire.Shape {
	kind := h.kindOf(typ)
	return &wire.Shape{Type: typ.Name, Path: path, Sets: kind.Sets, Collections: kind.Collections}
}

// Respond returns a response that contains the entities that a command modified.
func (c *Call) Respond(entities []entity.Entity) (*wire.Response, error) {
	resp := c.Req.Entities(c.Path)
	list, err := c.Written(entities)
	if err != nil {
		return nil, err
	}
	if len(list) > 1 {
		shape, size := c.Shape(), 0
		for i := range list {
			size += shape.Size(list[i].Content(), nil) + 1
		}
		resp.Preallocate(size)
	}
	if c.Req.Method() == "DELETE" || !slices.ContainsFunc(list, isConnected) {
		shape := c.Shape()
		for i := range list {
			resp.Append(&list[i], shape, nil)
		}
		return resp, nil
	}
	err = c.Read(func(v *storage.View) error { return appendWithConnections(c, v, resp, list...) })
	if !c.isUnreadableAfterWrite(err) {
		return resp, err
	}
	for i := range list {
		resp.Append(&list[i], c.Shape(), nil)
	}
	return resp.Truncated(), nil
}

func isConnected(e visible.Entity) bool { return e.Content().HasOut || e.Content().HasIn }

// appendWithConnections adds entities of the call's collection to a response, including their
// connection metadata.
func appendWithConnections(c *Call, v *storage.View, resp *wire.Response, entities ...visible.Entity) error {
	id, _, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
	if err != nil {
		return err
	}
	s := PageWriter{call: c, view: v}
	s.outgoing, s.incoming = connectionDirections(c)
	shape := c.Shape()
	for i := range entities {
		var d wire.Details
		if _, err := s.verbs(&d, id, entities[i].Content()); err != nil {
			return err
		}
		resp.Append(&entities[i], shape, &d)
	}
	return nil
}

// respondOne is like [Call.Respond] for a single entity, and also adds the entity's version to the
// response.
func respondOne(c *Call, entities []entity.Entity) (*wire.Response, error) {
	var rendered entity.Entity
	if len(entities) == 1 {
		rendered = entities[0]
	}
	resp, err := c.Respond(entities)
	if err != nil {
		return nil, err
	}
	return resp.Versioned(&rendered), nil
}

// PageWriter adds the results of a query to a response.
type PageWriter struct {
	call               *Call
	view               *storage.View
	resp               *wire.Response
	path               func(*schema.Type) string // returns the path prefix for entities of a type
	shapes             map[entity.CollectionID]collectionFormat
	cached             int                    // total size of the filters in shapes, in bytes
	project            *projection.Projection // nil if entities are returned in full
	incoming, outgoing bool                   // whether to include incoming and outgoing connections
	near               bool                   // whether to include distances
	denied             bool                   // whether the last memory reservation failed
	limit              int                    // maximum number of rows of an aggregate
	expander           *expander              // nil if the request has no expand parameter
	steps              []*expandStep          // steps to apply to each entity

	collected *collector // replaces resp for a [Read] without a Response
	truncator *Truncator // nil for a response without expansions
}

// NewPageWriter returns a writer that adds the results of a query to resp. Given an entity type,
// the path function returns the prefix of the "metadata.path" field for entities of that type, such
// as "/items". It makes later pages of the query end early with a cursor if resp lacks memory. A
// direct query has no cursor, so it waits instead.
func (c *Call) NewPageWriter(v *storage.View, queryReq *query.Request, resp *wire.Response, path func(*schema.Type) string) *PageWriter {
	s := &PageWriter{call: c, view: v, resp: resp, path: path, shapes: map[entity.CollectionID]collectionFormat{}, project: projection.Of(queryReq.Query), limit: queryReq.Limit}
	s.outgoing, s.incoming = connectionDirections(c)
	s.near = len(queryReq.Query.Circles()) > 0 || queryReq.Query.HasNear()
	if resp != nil && queryReq.Query.Direct == nil {
		queryReq.HasCapacity = resp.HasCapacity
	}
	return s
}

// connectionDirections reports whether entity metadata should include outgoing and incoming
// connections.
func connectionDirections(c *Call) (out, in bool) {
	if c.Req.Method() != "GET" {
		return true, true
	}
	mode := c.Req.Query("connections")
	if mode == "" {
		mode = c.Req.App.Connections
	}
	switch strings.ToLower(mode) {
	case "none":
		return false, false
	case "in":
		return false, true
	case "out":
		return true, false
	}
	return true, true
}

// collectionFormat describes how the entities of one collection are rendered.
type collectionFormat struct {
	*wire.Shape
	typ    *schema.Type
	kind   *Kind
	filter *visible.Filter
}

// maxFilterBytes limits the filters that a [PageWriter] caches, which are not charged.
const maxFilterBytes = 64 << 10

func (s *PageWriter) shape(id entity.CollectionID) (collectionFormat, error) {
	if shape, ok := s.shapes[id]; ok {
		return shape, nil
	}
	typ := s.call.Type
	if own, err := s.call.TypeOf(s.view, id); err != nil {
		return collectionFormat{}, err
	} else if own != nil {
		typ = own
	}
	filter, err := s.call.filter(s.view, typ, id)
	if err != nil {
		return collectionFormat{}, err
	}
	shape := collectionFormat{s.call.handlers.shapeOf(typ, s.path(typ)), typ, s.call.handlers.kindOf(typ), filter}
	if s.collected != nil {
		shape.Sets = nil
		shape.Collections = nil
		shape.Bare = s.collected.bare
	}
	if s.cached > maxFilterBytes {
		s.ResetPaths()
	}
	s.shapes[id], s.cached = shape, s.cached+filter.Size()
	return shape, nil
}

// actionPageBytes is the size of the entities at which a page for an action ends early. An action
// accepts responses of 8 MiB, and a select list returns each value twice.
const actionPageBytes = 3 << 20

// page writes a page of results. If memory is low, the page of a response ends early.
func (s *PageWriter) page(page *query.Page) error {
	if page.Aggregation != nil {
		return s.aggregate(page)
	}
	if s.expander != nil {
		s.expander.count(page)
	}
	if s.collected != nil {
		s.collected.Entities = slices.Grow(s.collected.Entities, len(page.Rows))
	} else if s.project == nil && len(page.Rows) > 0 {
		shape, err := s.shape(page.Rows[0].Collection)
		if err != nil {
			return err
		}
		size := 0
		for i := range page.Rows {
			size += shape.Size(&page.Rows[i].Entity, nil)
		}
		s.resp.Preallocate(size)
	}
	for i, size := 0, 0; i < len(page.Rows); i++ {
		if s.expander != nil {
			size = s.expander.bytes
		}
		size += len(page.Rows[i].Entity.JSON)
		exceedsActionPage := size > actionPageBytes && s.collected == nil && !s.call.Req.ActionOf.IsZero()
		if exceedsActionPage && i > 0 {
			if err := truncate(s.call, page, i, nil); err != nil {
				return err
			}
			if len(page.Rows) == i { // A direct query cannot end early.
				break
			}
		}
		err := s.Row(&page.Rows[i])
		if s.denied && s.collected == nil {
			err = truncate(s.call, page, i, err)
		}
		if err != nil {
			return err
		}
	}
	if s.collected == nil {
		s.Finish(page)
	}
	return nil
}

// reserve reserves memory for n more bytes in the response.
func (s *PageWriter) reserve(n int) error {
	if s.collected != nil {
		return s.collected.reserve(s.collected.loaded + s.collected.size + n)
	}
	err := s.resp.Reserve(n)
	s.denied = err != nil
	return err
}

// Row adds an entity to the response, if the caller may read it. If it fails for lack of memory,
// the response is unchanged and [PageWriter.OutOfMemory] reports true.
func (s *PageWriter) Row(row *query.Row) error { return s.RowWith(row, (*visible.Filter).Read) }

// A Check is a method of [visible.Filter], such as Read or Written.
type Check func(*visible.Filter, *query.Row) (visible.Entity, error)

// filterRow returns the visible part of a row, and the format of its collection.
func (s *PageWriter) filterRow(row *query.Row, check Check) (e visible.Entity, shape collectionFormat, err error) {
	if shape, err = s.shape(row.Collection); err != nil {
		return e, shape, err
	}
	if s.collected == nil { // Rendering depends on the time, which a read set cannot cover.
		row, err = s.call.render(shape.kind, row)
	}
	if err == nil {
		e, err = check(shape.filter, row)
	}
	return e, shape, err
}

// RowWith is like [PageWriter.Row], but applies the given check instead of [visible.Filter.Read].
func (s *PageWriter) RowWith(row *query.Row, check Check) error {
	e, shape, err := s.filterRow(row, check)
	if err != nil {
		return err
	}
	if e.IsZero() {
		return nil
	}
	if s.expander != nil {
		s.expander.startRow(len(e.Content().JSON))
	}
	var d wire.Details
	detailed, err := s.describe(&d, shape.typ, row, &e)
	if err != nil {
		s.denied = s.expander != nil && s.expander.full
		return err
	}
	details := &d
	if !detailed && s.project == nil {
		details = nil
	}
	listSize := 0
	if s.project != nil {
		mark := s.project.Mark()
		defer func() {
			if err != nil || s.collected != nil { // Only a response has the list of selected values.
				s.project.Reset(mark)
			}
		}()
		err = s.reduce(&e, shape.Type, &d, s.reserve)
		if err != nil {
			return err
		}
		listSize = s.project.Size()
	}
	if s.collected != nil {
		details = &d
		err = s.fit(row.Collection, &e, &d, s.truncator.capacity())
		if err != nil {
			return err
		}
	}
	// A write reserves the memory for whole entities before it modifies any data, so that it cannot
	// run out of memory afterward.
	if s.collected != nil || s.project != nil || s.call.Req.Method() == "GET" {
		err = s.reserve(shape.Size(e.Content(), details) + listSize)
		if err != nil {
			return err
		}
	}
	if s.collected != nil {
		s.collected.add(&e, shape.Shape, details)
	} else {
		s.resp.Append(&e, shape.Shape, details)
	}
	return nil
}

// describe stores the metadata of a row, whose visible part is e, in d. It reports whether d is not
// empty.
func (s *PageWriter) describe(d *wire.Details, typ *schema.Type, row *query.Row, e *visible.Entity) (detailed bool, err error) {
	if detailed, err = s.verbs(d, row.Collection, e.Content()); err != nil {
		return false, err
	}
	if s.near && row.Distance != query.NoDistance {
		d.Distance = new(row.Distance)
		detailed = true
	}
	if row.Cursor != "" {
		d.Cursor, detailed = row.Cursor, true
	}
	if len(s.steps) > 0 {
		d.Expand, err = s.expander.expand(s.steps, typ, &query.Row{Collection: row.Collection, Entity: *e.Content()})
	}
	return detailed || d.Expand != nil, err
}

// reduce stores the properties that the query selects from an entity in d.
func (s *PageWriter) reduce(e *visible.Entity, typ string, d *wire.Details, reserve func(n int) error) error {
	return s.call.Req.Compute(len(e.Content().JSON), func() (err error) {
		d.Properties, err = s.project.Reduce(e, typ, reserve)
		return err
	})
}

// verbs adds the verbs of an entity's connections to its metadata, and reports
// whether there are any.
func (s *PageWriter) verbs(d *wire.Details, c entity.CollectionID, e *entity.Entity) (any bool, err error) {
	if s.collected != nil {
		return false, nil
	}
	end := entity.End{Collection: c, Seq: e.Seq}
	if s.outgoing && e.HasOut {
		if d.Out, err = s.verbNames(end, keys.Outbound); err != nil {
			return false, err
		}
	}
	if s.incoming && e.HasIn {
		if d.In, err = s.verbNames(end, keys.Inbound); err != nil {
			return false, err
		}
	}
	return d.Out != nil || d.In != nil, nil
}

// maxMetadataVerbs is the maximum number of connection verbs listed in an entity's metadata. If an
// entity has more, only the verbs that have been in use longest in the application are listed.
const maxMetadataVerbs = 1000

// HiddenVerb reports whether a verb is omitted from metadata and from the list of all connections.
// This applies to memberships and followers, which are listed under dedicated paths.
func HiddenVerb(verb string) bool {
	return verb == "following" || verb == "followers" || entity.ReservedVerb(verb)
}

func (s *PageWriter) verbNames(end entity.End, direction byte) ([]string, error) {
	list, err := storage.Verbs(s.view, s.call.Req.App.Number, end, direction, maxMetadataVerbs)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, verb := range list {
		if !HiddenVerb(verb.Name) {
			names = append(names, verb.Name)
		}
	}
	return names, nil
}

// Finish completes the response by adding the page's cursor, the query plan, and the list of
// selected values if the query selects specific properties.
func (s *PageWriter) Finish(page *query.Page) {
	s.resp.Cursor(page.Cursor)
	if page.Total != nil {
		s.resp.Field("total", *page.Total)
	}
	if s.project != nil {
		s.project.Finish(s.resp)
	}
	if page.Plan != nil {
		s.resp.Field("plan", page.Plan)
	}
}

// OutOfMemory reports whether the last attempt to reserve memory for the response failed.
func (s *PageWriter) OutOfMemory() bool { return s.denied }

// ResetPaths clears the writer's cache of path prefixes. Call it whenever the path function passed
// to [Call.NewPageWriter] would return different prefixes than before.
func (s *PageWriter) ResetPaths() { clear(s.shapes); s.cached = 0 }
