package entities

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Call holds the state of one request in the context of one collection. It is not safe for
// concurrent use.
type Call struct {
	Req  *wire.Request
	Type *schema.Type // nil if the path does not start with a collection
	Kind *Kind
	Path string // the collection's path in responses, such as "/items"

	// BeforeCreate, if not nil, is called instead of [WriteHooks.BeforeCreate]. It is set when the
	// request creates an entity that belongs to another entity, such as a role of a group.
	BeforeCreate func(doc *document.Document, item *command.NewEntity) error

	handlers *Handlers
	resource resource
	noData   bool // whether to respond with entities even though the client prefers a file
	*requestState
}

// NewCall returns a Call that is not associated with a collection. It does not authorize the
// caller.
func (h *Handlers) NewCall(req *wire.Request) *Call {
	return &Call{handlers: h, Req: req, requestState: &requestState{strict: req.Query("strict") == "true" || !req.ActionOf.IsZero()}}
}

// ForType returns a copy of the call that operates on the collection of type typ. The copy shares
// the request and its path segments, but [Call.CollectionParams] is empty and [Call.DataOnly] is
// false.
func (c *Call) ForType(typ *schema.Type) *Call {
	derived := &Call{handlers: c.handlers, Req: c.Req, Type: typ, Kind: c.handlers.kindOf(typ), Path: "/" + typ.Collection, resource: c.resource, requestState: c.requestState}
	derived.resource.params, derived.resource.dataOnly = nil, false
	return derived
}

// As returns a Call for req, which must be derived from c's request using [wire.Request.As]. The
// first path segment of req must be the name of c's collection. As does not authorize the caller.
func (c *Call) As(req *wire.Request) *Call { return c.derive(c.Type, req, req.Segments(), nil) }

// derive returns a call for another path that shares c's request state.
func (c *Call) derive(typ *schema.Type, req *wire.Request, segments []string, params []Param) *Call {
	derived := c.ForType(typ)
	derived.Req = req
	derived.setPath(segments, params, false)
	return derived
}

// TypeNamed returns the type of the collection with the given singular or plural name.
func (c *Call) TypeNamed(name string) (*schema.Type, error) {
	typ, err := c.handlers.types.Of(name)
	if err != nil {
		return typ, err
	}
	if entity.RenameOf(typ.Collection) == 0 {
		return typ, nil
	}
	renames, err := c.Renames()
	return typ.In(renames), err
}

// BuiltInType returns the built-in type whose collection has the given name in Usergrid.
func (c *Call) BuiltInType(name string) (*schema.Type, error) {
	if entity.RenameOf(name) == 0 {
		return schema.Default(name), nil
	}
	renames, err := c.Renames()
	return schema.Default(name).Moved(renames), err
}

// Renames returns the application's renames. For a caller with full access, they are read on first
// use, because most of that caller's writes need no read.
func (c *Call) Renames() (renames entity.Renames, err error) {
	if renames, known := c.Req.Access.Renames(); known {
		return renames, nil
	}
	if c.renames != nil {
		return *c.renames, nil
	}
	err = c.Read(func(v *storage.View) (err error) {
		renames, err = v.Renames(c.Req.App.Number)
		return err
	})
	if err == nil {
		c.renames = &renames
	}
	return renames, err
}

// KindOf returns the [Kind] that defines the behavior of entities of the given type. The result is
// never nil, and must not be modified.
func (c *Call) KindOf(typ *schema.Type) *Kind { return c.handlers.kindOf(typ) }

// QueryEngine returns the engine that runs queries and encodes cursors. Use [Call.Run] for queries
// on behalf of the caller, because it applies the caller's read rules.
func (c *Call) QueryEngine() *query.Engine { return c.handlers.parts.Engine }

// requestState is the state shared by all Calls that belong to one request.
type requestState struct {
	// strict reports whether the request has strict=true or comes from a function. The writes of such
	// a request never merge two spellings of a property.
	strict bool

	afterSuccess []func() error // functions that run after the request succeeds
	extraOps     []command.Op   // additional commands to apply atomically with the request's main command
	selected     selected       // entities selected by a bulk write
	bulk         bulkResult
	// undo holds the cleanup functions of [CreationEffects] and [Call.AddCommands]. They run if the
	// next proposed command is rejected.
	undo []func()

	writes        visible.Writes     // not recorded for callers with full access
	sentPatch     *document.Document // argument of SetSentPatch
	authorizedGet bool               // whether the request is a GET whose path the caller has permission for

	ownerMode *bool           // cached result of IsOwnerApplication
	renames   *entity.Renames // cached result of Renames

	direct *storage.View // view of a [Direct]; if it is set, path segments are literal names
	// directCtx is the context of the queries of a call without an HTTP request. Unlike the context
	// of Req, it identifies the client to the query scheduler.
	directCtx context.Context

	hidesOrphans bool // see [Direct.HideOrphans]
}

// IsStrict reports whether the request has strict=true or comes from a function.
func (c *Call) IsStrict() bool { return c.strict }

// AfterSuccess schedules a function to run after the request succeeds. The function is passed its
// zero-based position among the scheduled functions. AfterSuccess does nothing if the number of
// scheduled functions has already reached limit.
func (c *Call) AfterSuccess(limit int, step func(i int) error) {
	if i := len(c.afterSuccess); i < limit {
		c.afterSuccess = append(c.afterSuccess, func() error { return step(i) })
	}
}

// NotImplemented returns the error for an unsupported operation on the named resource.
func NotImplemented(resourceName string) error {
	return fault.New(fault.NotImplemented, "this operation on %s is not implemented", resourceName)
}

// Read calls f with a view, and closes the view when f returns. If the client accepts stale data,
// the view may be stale, and the response reports its maximum age.
func (c *Call) Read(f func(*storage.View) error) error {
	if !c.Req.Stale() {
		return c.ReadLatest(f)
	}
	v, age, err := c.handlers.parts.Cluster.StaleView(c.Req.Context(), c.Req.App.Number)
	if err != nil {
		return err
	}
	c.Req.SetStaleness(age)
	return cluster.WithView(v, f)
}

// ReadLatest is like [Call.Read], but the view is always up to date. Use it to prepare writes.
func (c *Call) ReadLatest(f func(*storage.View) error) error {
	if c.direct != nil {
		return f(c.direct)
	}
	return cluster.Read(c.Req.Context(), c.handlers.parts.Cluster, c.Req.App.Number, f)
}

// Now returns the time at which the request arrived, in milliseconds since the epoch.
func (c *Call) Now() int64 { return c.Req.Time().UnixMilli() }

// ObjectBody returns the request body, or nil if there is no body. It returns an error if the body
// is not a JSON object.
func (c *Call) ObjectBody() ([]byte, error) {
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if text == nil {
		return nil, nil
	}
	switch jsontext.First(text) {
	case '{':
		return text, nil
	case '[':
		return nil, fault.New(fault.IllegalArgument, "body must be a JSON object, not an array")
	}
	return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
}

// IsOwnerApplication reports whether the application's access mode is "owner". It reads the mode at
// most once per request.
func (c *Call) IsOwnerApplication() (bool, error) {
	if c.ownerMode == nil {
		err := c.Read(func(v *storage.View) error {
			defaults, _, err := tables.CollectionDefaults.In(c.Req.App.Number).Get(v)
			if owner := !defaults.IsZero(); err == nil {
				c.ownerMode = &owner
			}
			return err
		})
		if err != nil {
			return false, err
		}
	}
	return *c.ownerMode, nil
}

// CurrentSettings returns the settings of the call's collection. If the collection does not exist,
// it returns the default settings for a new collection.
func (c *Call) CurrentSettings() (s entity.Settings, err error) {
	err = c.ReadLatest(func(v *storage.View) (err error) {
		s, _, err = storage.SettingsByName(v, c.Req.App.Number, c.Type.Collection)
		return err
	})
	return s, err
}
