package entities

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Cluster is the part of a node that the handlers use.
type Cluster interface {
	cluster.Node
	// StaleView opens a view of the local replica, which may be out of date. It also returns the
	// maximum age of the data, which is negative if it is unknown.
	StaleView(ctx context.Context, app entity.AppID) (*storage.View, time.Duration, error)
}

// Handler is a function that serves a data API request.
type Handler func(c *Call) (*wire.Response, error)

// Connections interprets the segments that follow an entity in a path. Package connections
// implements it.
type Connections interface {
	// Serve handles an authorized request whose path has the form [FormRelation].
	Serve(c *Call) (*wire.Response, error)
	// AppendPathElements extends the result of [Call.SourcePathElements] with elements for the
	// remaining segments. The path argument is the result of [Call.CheckedPath].
	AppendPathElements(c *Call, v *storage.View, elements []auth.PathElement, path, rest []string) ([]auth.PathElement, error)
	// IsCustomVerb reports whether word is a valid connection verb that is not reserved in the
	// call's collection. The word must be case-folded.
	IsCustomVerb(c *Call, word string) bool
	// Connected runs the query of a GET whose path names one entity, followed by "connections" or
	// "connecting" and a verb. row is that entity. Connected does not authorize the path.
	Connected(c *Call, v *storage.View, row *query.Row, queryReq *query.Request) (*query.Page, error)
}

// Parts contains the dependencies of [Handlers] and the handlers that other packages implement.
type Parts struct {
	Cluster     Cluster
	Engine      *query.Engine
	Blobs       Blobs
	Connections Connections

	// Root serves the path of the application itself. It must authorize the caller.
	Root Handler
	// Commands holds the handlers for paths that consist of one reserved word (see
	// [schema.IsCommand]), such as /rolenames. The keys are lowercase. The handlers run after the
	// caller has been authorized.
	Commands map[string]Handler
	// Subresources lists the endpoints that every collection has, such as /{collection}/_settings.
	Subresources []Subresource
}

// Handlers serves requests for the data of applications. It is safe for concurrent use.
type Handlers struct {
	parts Parts
	types schema.Cache
	kinds map[string]*Kind // keyed by collection name
	order []*Kind          // kinds in order of registration
}

// New returns the data API handlers. Each [Kind] describes a collection with special behavior.
func New(p Parts, kinds ...Kind) *Handlers {
	h := &Handlers{parts: p, kinds: map[string]*Kind{}}
	for _, k := range kinds {
		h.register(k)
	}
	return h
}

// Handle serves one request. The request's application must already be resolved, and its path
// segments must not include the application prefix.
func (h *Handlers) Handle(req *wire.Request) (*wire.Response, error) {
	c := h.NewCall(req)
	segments := req.Segments()
	if len(segments) == 0 || schema.IsCommand(segments[0]) {
		auditCommand(req)
		if err := req.RejectConditional(); err != nil {
			return nil, err
		}
		if len(segments) == 0 {
			return h.parts.Root(c)
		}
		return serveCommand(c)
	}
	if path, name, ok := c.cutFileURL(segments); ok {
		return serveFileURL(c, path, name)
	}
	if err := findCollection(c); err != nil {
		return nil, err
	}
	if err := parsePath(c, req.Segments()); err != nil {
		return nil, err
	}
	cutData(c)
	req.Renamed = c.Type.IsRenamed()
	req.Audit.Action = auditAction(c)
	resp, err := serve(c)
	if err != nil && req.Audit.Action != "" {
		req.Audit.Target = c.Path
	}
	for _, step := range c.afterSuccess {
		if err == nil {
			err = step()
		}
	}
	if err != nil {
		return resp, c.bulk.attachTo(err, req.Header("Idempotency-Key") != "")
	}
	reportBulk(c, resp)
	return resp, nil
}

// serve validates and authorizes a request whose path starts with a collection, and passes the
// request to its handler. The order of the checks matters, because it determines which error an
// unauthorized client sees.
func serve(c *Call) (*wire.Response, error) {
	// If entity names can contain slashes, the meaning of each path segment is unknown until the
	// entity has been looked up. These early checks are therefore possible only for other
	// collections.
	if c.Kind.Paths == nil {
		if err := validateConditional(c); err != nil {
			return nil, err
		}
		if segments := c.Segments(); len(segments) == 3 && casefold.Contains(c.Kind.Commands, segments[2]) {
			// The path would be authorized as a relation of the entities that the parameters select.
			if len(c.CollectionParams()) > 0 {
				return nil, fault.New(fault.IllegalArgument, "operation %s applies to one entity, so the collection must not have parameters", segments[2])
			}
			if err := c.Req.LimitBody(wire.MaxParameterBytes); err != nil {
				return nil, err
			}
		}
	}
	if sub := c.resource.subresource; sub != nil && sub.AuthorizesItself {
		return sub.Serve(c)
	}
	if c.Kind.SelfAuthorizer != nil && c.Kind.SelfAuthorizer.AuthorizesItself(c) {
		if resp, done, err := c.Kind.SelfAuthorizer.Intercept(c); done || err != nil {
			return resp, err
		}
	}
	if err := reorderRolePath(c); err != nil {
		return nil, err
	}
	if err := c.authorize(); err != nil {
		return nil, err
	}
	if err := authorizeCondition(c); err != nil {
		return nil, err
	}
	selectionErr := checkSelection(c)
	strictErr := checkStrictWrite(c)
	if err := cmp.Or(selectionErr, strictErr); err != nil {
		return nil, err
	}
	if err := resolveEntityPath(c); err != nil {
		return nil, err
	}
	if err := validateConditional(c); err != nil {
		return nil, err
	}
	if !c.deletesFile() {
		for _, hook := range c.Kind.interceptors {
			if resp, done, err := hook.Intercept(c); done || err != nil {
				return resp, err
			}
		}
	}
	if !c.handlers.offered(c.Type) {
		return nil, NotImplemented(c.Type.Collection)
	}
	return Negotiate(c, dispatch)
}

// checkSelection rejects a PUT or DELETE whose path selects entities from the collection using
// unknown parameters; see [Call.RejectUnknownParams]. It also applies [Call.RejectAmbiguous].
func checkSelection(c *Call) error {
	r := &c.resource
	if len(r.segments) == 1 || len(r.params) > 0 {
		return c.RejectUnknownParams(r.params, len(r.segments) == 1)
	}
	if r.err != nil || !r.selects {
		return r.err
	}
	if c.Req.Method() != "GET" {
		if err := c.ReadLatest(func(v *storage.View) error { return c.RejectAmbiguous(v, r.segments[1]) }); err != nil {
			return err
		}
	}
	return c.RejectUnknownParams(r.selection, len(r.segments) == 2)
}

// checkStrictWrite calls [Call.CheckStrictSingle] for writes that create entities or name one.
func checkStrictWrite(c *Call) error {
	method := c.Req.Method()
	form := c.resource.form
	if method == "DELETE" && (form == FormEntity || form == FormCollection) {
		if err := c.RejectStrictBody(); err != nil {
			return err
		}
	}
	if method == "GET" {
		return nil
	}
	createsEntities := form == FormCollection && (method == "POST" || !c.Params().Selects())
	if form == FormEntity || createsEntities {
		return c.CheckStrictSingle()
	}
	return nil
}

// CheckStrictSingle applies strict=true to a write that does not select its entities by a query.
// Such a write would ignore a query, which the client may have intended as a condition. A PUT or
// DELETE therefore rejects a condition even if it is not strict.
func (c *Call) CheckStrictSingle() error {
	strict, err := c.Req.Strict(c.forceParam()...)
	if err != nil {
		return err
	}
	if !strict && c.Req.Method() == "POST" {
		return nil
	}
	segments := c.Req.Segments()
	last := segments[len(segments)-1]
	if !strict {
		p := &Params{URLQuery: c.Req}
		namesData := c.resource.form == FormEntity && !c.Type.Default
		if namesData && p.HasQuery() && repeatsName(p, last) {
			return nil
		}
		return RejectCondition(p)
	}
	if strings.ContainsRune(last, wire.ParamMark) {
		return fault.New(fault.IllegalArgument, "the last path segment must not have parameters, because this write does not select entities by a query")
	}
	return nil
}

// dispatch calls the default handler for a collection, entity, relation or subresource path.
func dispatch(c *Call) (*wire.Response, error) {
	r := &c.resource
	switch r.form {
	case FormCollection:
		return serveCollection(c, c.Params())
	case FormEntity:
		return serveEntity(c, r.segments[1])
	case FormRelation:
		return c.handlers.parts.Connections.Serve(c)
	case FormSubresource:
		return r.subresource.Serve(c)
	}
	return nil, r.err
}

// serveCollection handles a request for a collection, or for the entities that a query selects.
func serveCollection(c *Call, p *Params) (*wire.Response, error) {
	switch c.Req.Method() {
	case "GET":
		return ServeList(c, p)
	case "POST":
		return serveCreate(c, true)
	case "PUT":
		if p.Selects() {
			return updateMany(c, p)
		}
		return serveCreate(c, false)
	}
	if p.Selects() {
		return deleteMany(c, p)
	}
	return nil, fault.New(fault.UnsupportedAction, "DELETE on a collection must specify a query or a single entity")
}

// serveEntity handles a request for the entity identified by a path segment.
func serveEntity(c *Call, segment string) (*wire.Response, error) {
	t, err := c.Target(segment)
	if err != nil {
		return nil, err
	}
	if c.deletesFile() {
		return c.handlers.parts.Blobs.Detach(c, t)
	}
	method := c.Req.Method()
	if method == "PUT" || method == "POST" {
		if resp, done, err := c.handlers.parts.Blobs.Attach(c, t); done {
			return resp, err
		}
	}
	switch {
	case method == "GET" && c.WantsData():
		return serveEntityFile(c, t)
	case method == "GET":
		return ServeGet(c, t)
	case method == "PUT":
		return serveUpdate(c, t)
	case method == "POST":
		return ServeTouch(c, t)
	}
	return serveDelete(c, t)
}

// serveCommand handles a path that starts with a reserved word instead of a collection.
func serveCommand(c *Call) (*wire.Response, error) {
	segments := c.Req.Segments()
	if err := c.Req.Access.Check(auth.OpOf(c.Req.Method()), segments); err != nil {
		return nil, err
	}
	if len(segments) == 1 {
		word := strings.ToLower(segments[0])
		if word == "hello" && c.Req.Method() == "GET" {
			return c.Req.Root().RawField("data", []byte(`{"say":"Hello!"}`)), nil
		}
		if handle := c.handlers.parts.Commands[word]; handle != nil {
			return handle(c)
		}
	}
	// Usergrid clients fetch their performance monitoring configuration from /apm. Respond with
	// not-found, which tells them not to send monitoring data.
	if strings.EqualFold(segments[0], "apm") {
		return nil, fault.New(fault.EntityNotFound, "monitoring is not enabled")
	}
	return nil, NotImplemented(segments[0])
}
