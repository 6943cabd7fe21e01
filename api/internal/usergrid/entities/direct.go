package entities

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Direct resolves names and builds write commands without an HTTP request. It has the rights of
// an administrator and reads one view. Names are data: "me", "all" and matrix parameters have no
// special meaning. It is not safe for concurrent use.
type Direct struct{ call *Call }

// Direct returns a Direct for an application. The caller must call done before it closes v.
func (h *Handlers) Direct(ctx context.Context, app *wire.Application, v *storage.View) (d Direct, done func(), err error) {
	client := &auth.Principal{Kind: auth.AppClient, ID: app.ID, App: app.ID}
	access, err := client.In(app.Application)
	if err != nil {
		return d, nil, err
	}
	d.call, done = h.directCall(ctx, app, client, access, v)
	return d, done, nil
}

// HideOrphans makes queries and expansions omit the entities that a pending cascade will delete.
func (d Direct) HideOrphans() (err error) {
	d.call.hidesOrphans, err = query.IsCascading(d.call.direct, d.call.Req.App.Number)
	return err
}

// mustHideOrphans reports whether v may have orphans that the call must not find. They are hidden
// after [Direct.HideOrphans], and from the requests of an action.
func (c *Call) mustHideOrphans(v *storage.View) (bool, error) {
	if c.Req.ActionOf.IsZero() {
		return c.hidesOrphans, nil
	}
	return query.IsCascading(v, c.Req.App.Number)
}

// IsHiddenOrphan reports whether the call must not find an entity because a cascade will delete it.
// It is false for an entity that is not stored yet.
func (c *Call) IsHiddenOrphan(v *storage.View, e *entity.Entity) (bool, error) {
	if hide, err := c.mustHideOrphans(v); !hide {
		return false, err
	}
	end, stored, err := storage.LocateID(v, c.Req.App.Number, e.ID)
	if err != nil {
		return false, err
	}
	if err := c.queryContext().Err(); err != nil {
		return false, err
	}
	if !stored {
		return false, nil
	}
	return query.IsOrphan(v, c.Req.App.Number, end.Collection, e)
}

func (h *Handlers) directCall(ctx context.Context, app *wire.Application, p *auth.Principal, access auth.Access, v *storage.View) (c *Call, done func()) {
	req, done := wire.Internal(ctx, app, p, access)
	c = h.NewCall(req)
	c.direct = v
	c.directCtx = ctx
	c.strict = true
	return c, done
}

// ListCall returns a call on which [Call.Fetch] reads a collection without an HTTP request. It
// returns an error unless the principal may list the collection. The caller must call done before
// it closes v.
func (h *Handlers) ListCall(ctx context.Context, app *wire.Application, p *auth.Principal, access auth.Access, v *storage.View, typ *schema.Type) (c *Call, done func(), err error) {
	if err := access.Check(auth.Get, []string{typ.Collection}); err != nil {
		return nil, nil, err
	}
	c, done = h.directCall(ctx, app, p, access, v)
	c.authorizedGet = true
	return Direct{c}.Call(typ, "GET"), done, nil
}

// Type returns the type of the collection with the given singular or plural name.
func (h *Handlers) Type(name string, renames entity.Renames) (*schema.Type, error) {
	isFunctionRoute := strings.HasPrefix(strings.ToLower(name), "_function") && len(name) <= len("_functions")
	if schema.IsCommand(name) || isFunctionRoute || strings.ContainsAny(name, ";/") {
		return nil, fault.New(fault.IllegalArgument, "%.100q is not a valid collection name", name)
	}
	if kind := h.aliased(name); kind != nil {
		name = renames.NameOf(kind.Collection)
	}
	typ, err := h.types.Of(name)
	if err != nil {
		return nil, err
	}
	if !h.offered(typ) {
		return nil, fault.New(fault.IllegalArgument, "collection %s is not supported", typ.Collection)
	}
	return typ.In(renames), nil
}

// Type is like [Handlers.Type] for the application of d.
func (d Direct) Type(name string) (*schema.Type, error) {
	typ, err := d.call.handlers.Type(name, 0)
	if err != nil {
		return typ, err
	}
	if entity.RenameOf(typ.Collection) == 0 {
		return typ, nil
	}
	renames, err := d.call.Renames()
	if err != nil {
		return nil, err
	}
	return d.call.handlers.Type(name, renames)
}

// Call returns a call for a collection and the names that follow it in a path.
func (d Direct) Call(typ *schema.Type, method string, names ...string) *Call {
	c, req := d.call.ForType(typ), d.call.Req
	c.resource = resource{segments: append([]string{typ.Collection}, names...)}
	c.Req = req.As(req.Principal, req.Access, method, c.resource.segments)
	return c
}

// Create returns the command that creates an entity from a JSON object.
func (d Direct) Create(typ *schema.Type, body []byte) (command.Op, error) {
	return d.build(typ, &Operation{Method: "POST", Body: body})
}

// Update returns the command that merges a JSON object into an existing entity.
func (d Direct) Update(typ *schema.Type, id entity.ID, body []byte) (command.Op, error) {
	op := &Operation{Method: "PUT", Segments: []string{id.String()}, Body: body}
	op.Exists = true
	return d.build(typ, op)
}

// Upsert returns the command that merges a JSON object into the entity with the given name or UUID.
// The command creates a missing entity, unless the entity is a user.
func (d Direct) Upsert(typ *schema.Type, name string, body []byte) (command.Op, error) {
	return d.build(typ, &Operation{Method: "PUT", Segments: []string{name}, Body: body})
}

// Add returns the command that increments properties of the entity with the given name or UUID.
// The command creates a missing entity that a name identifies, unless the entity is a user.
func (d Direct) Add(typ *schema.Type, name string, addends []command.Addend) (command.Op, error) {
	op := &Operation{Method: "PUT", Segments: []string{name}}
	op.Add = addends
	return d.build(typ, op)
}

// Delete returns the command that deletes an entity.
func (d Direct) Delete(typ *schema.Type, id entity.ID) (command.Op, error) {
	return d.build(typ, &Operation{Method: "DELETE", Segments: []string{id.String()}})
}

// Link identifies a connection by its verb and its two entities.
type Link struct {
	SourceType *schema.Type
	Source     string // name or UUID
	Verb       string
	TargetType *schema.Type
	Target     string // name or UUID
}

// segments returns the path of the connection, without the source's collection.
func (l Link) segments() []string {
	return []string{l.Source, l.Verb, l.TargetType.Collection, l.Target}
}

// Connect returns the command that creates a connection. It reads neither entity.
func (d Direct) Connect(link Link) (command.Op, error) {
	return d.build(link.SourceType, &Operation{Method: "POST", Segments: link.segments()})
}

// Disconnect returns the command that deletes a connection. It reads neither entity.
func (d Direct) Disconnect(link Link) (command.Op, error) {
	return d.build(link.SourceType, &Operation{Method: "DELETE", Segments: link.segments()})
}

// build returns the command of a batch operation. The segments of op exclude the collection.
func (d Direct) build(typ *schema.Type, op *Operation) (command.Op, error) {
	c := d.Call(typ, op.Method, op.Segments...)
	if !isBatchable(c) {
		return nil, fault.New(fault.IllegalArgument, "a mutation cannot make this change to the built-in collection %s; use an action%s", typ.Collection, typ.RenameHint())
	}
	p, _, err := prepareOperation(c, op)
	if len(c.extraOps) > 0 {
		c.extraOps = nil
		return nil, fault.New(fault.IllegalArgument, "this change to %s also changes credentials, which a mutation cannot do; use an action", typ.Collection)
	}
	if err != nil {
		return p.op, err
	}
	update, isUpdate := p.op.(command.UpdateEntity)
	isUpsert := isUpdate && !op.Exists
	if isUpsert && update.Create == nil && p.missing != nil {
		return p.op, p.missing // The body is not valid for a new entity.
	}
	return p.op, nil
}

// IsCustomVerb reports whether a case-folded word can connect entities of a collection.
func (d Direct) IsCustomVerb(typ *schema.Type, verb string) bool {
	c := d.Call(typ, "GET")
	return c.isPlainSegment(verb) && c.handlers.parts.Connections.IsCustomVerb(c, verb)
}

// HasAlias reports whether an alias would resolve to an entity with the given properties for an
// administrator.
func HasAlias(s *entity.Settings, a command.Alias, object []byte) bool {
	if !s.Model.OrdinaryName {
		value, ok := jsontext.FindText(object, a.Property)
		return ok && casefold.Equal(strings.TrimSpace(value), a.Value)
	}
	key, hash, err := model.NameKey(s, a.Value, true, entity.ID{})
	if err != nil {
		return false
	}
	stored, state, err := index.KeyOf(nil, key, object)
	return err == nil && state == index.KeyPresent && stored == hash
}
