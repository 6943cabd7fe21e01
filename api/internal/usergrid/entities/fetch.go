package entities

import (
	"cmp"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Read specifies what [Call.Fetch] reads, and how it returns the result.
type Read struct {
	// Request holds the source, the query and the paging options.
	Request *query.Request
	// Type is the type of the entities, or nil if they can have several types.
	Type *schema.Type
	// Run, if not nil, supplies the page instead of [Call.Run]. The caller is then responsible for
	// the dependencies of the page itself, and Set receives only those of the expansions.
	Run func() (*query.Page, error)
	// First, if not nil, is the page that Request has already returned. Set is then treated as with
	// Run.
	First *query.Page
	// Expand holds the values of the parameter expand.
	Expand []string
	// Set, if not nil, receives the dependencies of the result or of the error.
	Set *ReadSet

	// Response, if not nil, receives the result. If memory is low, the page then ends early with a
	// cursor.
	Response *wire.Response
	// Path is the prefix of each entity's metadata.path. The default is the path of its collection.
	Path string

	// Reserve is required without a Response. It is called with the total memory that the result
	// needs so far, in bytes. An error fails the read.
	Reserve func(bytes int) error
	// Count, if not nil, is called for each entity with its visible size and with the size of the
	// returned properties, and with zeros for each lookup or list of a step that returns none. An
	// error fails the read.
	Count func(loaded, returned int) error
	// Bare omits all metadata except distances, expansions and the mark of a truncated entity.
	Bare bool
	// Complete continues a page that ends early for its size. Response must be nil.
	Complete bool
	// Truncator, if not nil, bounds a result without a Response.
	Truncator *Truncator
}

// Result is the result of a [Read] without a Response.
type Result struct {
	Entities []Encoded
	Rows     []byte // rows of an aggregate as a JSON array; nil for other queries
	More     bool   // whether the aggregate has more rows than the limit
	Cursor   string
	Total    *int64 // nil unless it was requested
	Examined int    // number of keys examined, excluding those that depend on hidden entities
}

// Encoded is an entity in the form that the caller receives.
type Encoded struct {
	ID   entity.ID
	JSON []byte
}

// Fetch runs a query on behalf of the caller, applies its select list and expansions, and encodes
// the result. REST requests, live queries and functions all read through it, and add only their own
// limits. The caller must already be authorized for the source.
func (c *Call) Fetch(v *storage.View, r *Read) (_ Result, err error) {
	path, req := collectionPath, r.Request
	if prefix := r.Path; prefix != "" {
		path = func(*schema.Type) string { return prefix }
	}
	s := c.NewPageWriter(v, req, r.Response, path)
	if r.Response == nil {
		s.collected = &collector{reserve: r.Reserve, onRead: r.Count, bare: r.Bare}
		s.truncator = cmp.Or(r.Truncator, &Truncator{Disabled: true})
	}
	if len(r.Expand) > 0 {
		if err := s.prepareExpansions(r); err != nil {
			return Result{}, err
		}
	}
	if r.Complete {
		req.HasCapacity = func(_, bytes int) bool {
			s.collected.loaded = bytes
			return s.reserve(0) == nil
		}
		defer func(original query.Request) { *req = original }(*req)
	}
	for spent := req.Spent; ; {
		page, err := c.nextPage(v, r)
		if err != nil {
			return Result{}, err
		}
		if err := s.page(page); err != nil {
			return Result{}, err
		}
		if s.collected == nil {
			return Result{}, nil
		}
		req.Spent += c.examined(page)
		if s.expander != nil {
			req.Spent = s.expander.keys
		}
		result := &s.collected.Result
		result.Cursor = page.Cursor
		result.Total = cmp.Or(result.Total, page.Total)
		result.Examined = req.Spent - spent
		if !r.Complete || !continueAfter(req, page) {
			return *result, nil
		}
	}
}

// nextPage returns the page for the current cursor of a read.
func (c *Call) nextPage(v *storage.View, r *Read) (*query.Page, error) {
	switch {
	case r.Run != nil:
		return r.Run()
	case r.First == nil:
		return c.runRecorded(v, r.Request, r.Set)
	case r.Request.Cursor == "":
		return r.First, nil
	}
	return c.Run(v, r.Request)
}

// continueAfter reports whether a page has ended early, and if so makes req request the rest.
func continueAfter(req *query.Request, page *query.Page) bool {
	if page.Cursor == "" || len(page.Rows) >= req.Limit {
		return false
	}
	req.Cursor = page.Cursor
	req.Limit -= len(page.Rows)
	req.Total = false
	return true
}

// examined returns the number of keys that a query has examined, or 0 if that number could reveal
// hidden entities.
func (c *Call) examined(page *query.Page) int {
	if page.Restricted && !c.Req.Access.Everything() {
		return 0
	}
	return page.Examined
}

// ReadOf returns a Read for one entity that the caller has already looked up.
func ReadOf(typ *schema.Type, row *query.Row) Read {
	page := &query.Page{Rows: []query.Row{*row}}
	return Read{Request: &query.Request{Query: wholeEntities}, Type: typ, First: page}
}

func collectionPath(typ *schema.Type) string { return "/" + typ.Collection }

// collector builds the [Result] of a [Read] without a Response. Its entities have no metadata about
// connections, sets or subcollections, because a read set cannot cover connections.
type collector struct {
	Result
	size    int // memory of the entities, in bytes
	loaded  int // memory of the current page of a [Read.Complete], in bytes
	reserve func(bytes int) error
	onRead  func(loaded, returned int) error // may be nil
	bare    bool
}

// count calls [Read.Count]. The receiver may be nil.
func (o *collector) count(loaded, returned int) error {
	if o == nil || o.onRead == nil {
		return nil
	}
	return o.onRead(loaded, returned)
}

func (o *collector) add(e *visible.Entity, shape *wire.Shape, d *wire.Details) {
	size := shape.Size(e.Content(), d)
	o.size += size
	o.Entities = append(o.Entities, Encoded{e.Content().ID, wire.AppendEntity(make([]byte, 0, size), e, shape, d)})
}
