package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
)

// Blobs stores and serves the files attached to entities. Implementations must be safe for
// concurrent use.
type Blobs interface {
	// Wanted reports whether an Accept header requests the entity's file, and whether a JSON
	// response is also acceptable.
	Wanted(accept string) (data, entity bool)
	// Find locates an entity's file and returns a function that sends the file to the client. The
	// caller must close the storage view v before calling that function.
	Find(c *Call, v *storage.View, e *visible.Entity) (send func() (*wire.Response, error), err error)
	// ServeURL handles a GET of a file URL; see [FileWord]. The call's path is the entity's path,
	// and name is the optional file name. It must authorize the caller.
	ServeURL(c *Call, name string) (*wire.Response, error)
	// Create handles a form upload to a collection. It returns done == false if the request body is
	// not a form.
	Create(c *Call) (resp *wire.Response, done bool, err error)
	// Attach handles a file upload to an entity. It returns done == false if the request contains
	// no file.
	Attach(c *Call, t command.Target) (resp *wire.Response, done bool, err error)
	// Detach deletes an entity's file and responds with the updated entity.
	Detach(c *Call, t command.Target) (*wire.Response, error)
}

// WriteFile authorizes the strict upload of a file that does not come from the request's body, and
// then calls write. The upload is a PUT of the entity with the given name or UUID, or a POST to the
// collection if name is empty. The caller's permissions are taken from req.Access.
func (h *Handlers) WriteFile(req *wire.Request, collection, name string, write func(*Call) error) error {
	method, segments, form := "POST", []string{collection}, FormCollection
	if name != "" {
		method, segments, form = "PUT", []string{collection, name}, FormEntity
	}
	c := h.NewCall(req.As(req.Principal, req.Access, method, segments))
	c.strict = true
	if err := parsePath(c, segments); err != nil {
		return err
	}
	if schema.IsCommand(collection) || len(c.CollectionParams()) > 0 {
		return fault.New(fault.IllegalArgument, "upload must name a collection without parameters (got %.100q)", collection)
	}
	if c.Form() != form || (name != "" && !c.isPlainSegment(name)) {
		return fault.New(fault.IllegalArgument, "upload must name one entity by its name or UUID (got %.100q)", name)
	}
	if err := c.authorize(); err != nil {
		return err
	}
	if err := resolveEntityPath(c); err != nil {
		return err
	}
	if c.Kind.WriteGuard != nil || c.Kind.HasNoEntities || !h.offered(c.Type) {
		return fault.New(fault.UnsupportedAction, "collection %s does not accept files", c.Type.Collection)
	}
	c.Req.Audit.Action = auditAction(c)
	err := write(c)
	if c.Req.Proposed() {
		req.Audit.Action, req.Audit.Detail = c.Req.Audit.Action, c.Req.Audit.Detail
	}
	for _, step := range c.afterSuccess {
		if err == nil {
			err = step()
		}
	}
	return err
}

// CollectionNamed returns the [command.Rules.Collection] that the first segment of a path names.
func (h *Handlers) CollectionNamed(req *wire.Request, segment string) (string, error) {
	segments := []string{segment}
	c := h.NewCall(req.As(req.Principal, req.Access, "GET", segments))
	if err := parsePath(c, segments); err != nil {
		return "", err
	}
	return c.Type.Rules().Collection, nil
}

// DataWord is the final path segment that refers to an entity's file, as in
// /{collection}/{entity}/data. Every collection supports DELETE on this path; other methods require
// [Kind.ServesData].
//
// Clients may also use "data" as a connection verb. This does not make a DELETE ambiguous, because
// a request that deletes a connection must also specify a target or a query.
const DataWord = "data"

// deletesFile reports whether the request deletes an entity's file rather than the entity itself.
func (c *Call) deletesFile() bool { return c.DataOnly() && c.Req.Method() == "DELETE" }

// WantsData reports whether the client requests an entity's file instead of the entity.
func (c *Call) WantsData() bool {
	if c.DataOnly() || c.noData || c.Req.Method() != "GET" {
		return c.DataOnly()
	}
	data, _ := c.handlers.parts.Blobs.Wanted(c.Req.Header("Accept"))
	return data
}

// serveFile responds with the file of the entity returned by the find callback.
func serveFile(c *Call, find func(v *storage.View) (visible.Entity, error)) (*wire.Response, error) {
	var send func() (*wire.Response, error)
	err := c.Read(func(v *storage.View) error {
		e, err := find(v)
		if err == nil {
			send, err = c.handlers.parts.Blobs.Find(c, v, &e)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return send()
}

// serveEntityFile responds with the file of the entity that t identifies.
func serveEntityFile(c *Call, t command.Target) (*wire.Response, error) {
	return serveFile(c, func(v *storage.View) (visible.Entity, error) { return c.findVisible(v, &t) })
}

// findVisible returns the entity that t identifies, without the parts that are hidden from the
// caller. It returns a not-found error if the caller cannot see the entity.
func (c *Call) findVisible(v *storage.View, t *command.Target) (visible.Entity, error) {
	row, found, err := c.FindRow(v, c.Type, t)
	if err != nil {
		return visible.Entity{}, err
	}
	if !found {
		return visible.Entity{}, c.MissingError()
	}
	return c.visibleRow(v, &row)
}

// serveQueryFile responds with the file of the single entity that matches a query.
func serveQueryFile(c *Call, queryReq *query.Request) (*wire.Response, error) {
	queryReq.Limit = min(queryReq.Limit, 2)
	return serveFile(c, func(v *storage.View) (visible.Entity, error) {
		var err error
		if queryReq.From, err = c.Source(v, c.Type); err != nil {
			return visible.Entity{}, err
		}
		page, err := c.Run(v, queryReq)
		if err != nil {
			return visible.Entity{}, err
		}
		return c.singleEntity(v, page.Rows)
	})
}

// singleEntity returns the only entity in rows, without the parts that are hidden from the caller.
// It returns a NotAcceptable error unless there is exactly one row.
func (c *Call) singleEntity(v *storage.View, rows []query.Row) (visible.Entity, error) {
	if len(rows) != 1 {
		return visible.Entity{}, fault.New(fault.NotAcceptable, "request must select exactly one entity to download a file (got %d)", len(rows))
	}
	typ, err := c.TypeOf(v, rows[0].Collection)
	if err != nil {
		return visible.Entity{}, err
	}
	if typ == nil {
		return visible.Entity{}, nil
	}
	return c.ForType(typ).visibleRow(v, &rows[0])
}

// Negotiate runs a handler with content negotiation. If the client prefers a file but none can be
// sent, and the client also accepts JSON, Negotiate runs the handler again to respond with
// entities. This is needed because many clients send a header such as "Accept: text/plain, */*"
// with every request.
func Negotiate(c *Call, handle Handler) (*wire.Response, error) {
	resp, err := handle(c)
	if !c.WantsData() || c.DataOnly() {
		return resp, err
	}
	lacksFile := fault.Is(err, fault.EntityNotFound) || fault.Is(err, fault.NotAcceptable)
	if !lacksFile {
		return resp, err
	}
	if _, entity := c.handlers.parts.Blobs.Wanted(c.Req.Header("Accept")); !entity {
		return resp, err
	}
	c.noData = true
	return handle(c)
}

// PrepareData returns a function that sends the file attached to the single entity in rows. The
// caller must close the storage view before calling that function. PrepareData returns a
// NotAcceptable error unless there is exactly one row.
func (c *Call) PrepareData(v *storage.View, rows []query.Row) (send func() (*wire.Response, error), err error) {
	e, err := c.singleEntity(v, rows)
	if err != nil {
		return nil, err
	}
	return c.handlers.parts.Blobs.Find(c, v, &e)
}
