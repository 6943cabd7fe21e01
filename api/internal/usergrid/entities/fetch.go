package entities

import (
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
	// Count, if not nil, is called with the visible size of each entity that is read, and with 0 for
	// each lookup or list of a step that returns none. An error fails the read.
	Count func(bytes int) error
	// Bare omits all metadata except distances and expansions.
	Bare bool

	counted bool // whether Count applies only to the expansions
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
		s.collected = &collector{reserve: r.Reserve, onRead: r.Count, bare: r.Bare, counted: r.counted}
	}
	if len(r.Expand) > 0 {
		if err := s.prepareExpansions(r); err != nil {
			return Result{}, err
		}
	}
	var page *query.Page
	if r.Run != nil {
		page, err = r.Run()
	} else {
		page, err = c.runRecorded(v, req, r.Set)
	}
	if err == nil {
		err = s.page(page)
	}
	if err != nil || s.collected == nil {
		return Result{}, err
	}
	result := s.collected.Result
	result.Cursor, result.Total = page.Cursor, page.Total
	if s.expander != nil {
		result.Examined = s.expander.keys - req.Spent
	} else {
		result.Examined = c.examined(page)
	}
	return result, nil
}

// examined returns the number of keys that a query has examined, or 0 if that number could reveal
// hidden entities.
func (c *Call) examined(page *query.Page) int {
	if page.Restricted && !c.Req.Access.Everything() {
		return 0
	}
	return page.Examined
}

// ReadOf returns a Read for one entity that the caller has already looked up and counted.
func ReadOf(typ *schema.Type, row *query.Row) Read {
	page := &query.Page{Rows: []query.Row{*row}}
	return Read{Request: &query.Request{Query: wholeEntities}, Type: typ, counted: true, Run: func() (*query.Page, error) { return page, nil }}
}

func collectionPath(typ *schema.Type) string { return "/" + typ.Collection }

// collector builds the [Result] of a [Read] without a Response. Its entities have no metadata about
// connections, sets or subcollections, because a read set cannot cover connections.
type collector struct {
	Result
	size    int // memory of the entities, in bytes
	reserve func(bytes int) error
	onRead  func(bytes int) error // may be nil
	bare    bool
	counted bool // whether onRead applies only to the expansions
}

// count calls [Read.Count]. The receiver may be nil.
func (o *collector) count(bytes int) error {
	if o == nil || o.onRead == nil {
		return nil
	}
	return o.onRead(bytes)
}

func (o *collector) add(e *visible.Entity, shape *wire.Shape, d *wire.Details) error {
	size := shape.Size(e.Content(), d)
	if !o.counted {
		if err := o.count(len(e.Content().JSON)); err != nil {
			return err
		}
	}
	if err := o.reserve(o.size + size); err != nil {
		return err
	}
	o.size += size
	o.Entities = append(o.Entities, Encoded{e.Content().ID, wire.AppendEntity(make([]byte, 0, size), e, shape, d)})
	return nil
}
