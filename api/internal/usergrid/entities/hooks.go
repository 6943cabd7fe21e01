package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file defines the interfaces of the hooks of a [Kind].

// Interceptor lets a collection handle requests in place of the default handlers.
type Interceptor interface {
	// Intercept runs after the caller is authorized and the path is resolved. If it returns done ==
	// true or an error, the default handler does not run. Intercept is not called for requests that
	// delete an entity's file.
	Intercept(c *Call) (resp *wire.Response, done bool, err error)
}

// SelfAuthorizer is an [Interceptor] that performs its own access control for some requests,
// instead of the usual permission check on the path.
type SelfAuthorizer interface {
	Interceptor
	// AuthorizesItself reports whether Intercept must be called before the permission check. In
	// that case, Intercept is responsible for access control.
	AuthorizesItself(c *Call) bool
}

// Namer customizes how a name in a path identifies an entity.
type Namer interface {
	// Aliases returns the lookups to try, in order, to find the entity with the given name. Each
	// lookup is a unique property and a value.
	Aliases(c *Call, name string) []command.Alias
	// KeepsName is called when a PUT creates an entity and the name in the body differs from the
	// name in the path. It reports whether to use the name in the body.
	KeepsName(inBody, inPath string) bool
}

// WriteHooks lets a collection validate and modify a document before the write is proposed to the
// cluster.
type WriteHooks interface {
	// BeforeCreate is called for each new entity, unless [Call.BeforeCreate] is set. It may modify
	// doc and item.
	BeforeCreate(c *Call, doc *document.Document, item *command.NewEntity) error
	// BeforeUpdate is called for each patch, which it may modify. The target t is nil if the patch
	// applies to several entities.
	BeforeUpdate(c *Call, doc *document.Document, t *command.Target) error
}

// WriteGuard lets a collection reject indirect writes, which would bypass its [Interceptor].
type WriteGuard interface {
	// DenyCreate returns the error for creating an entity through a connection.
	DenyCreate() error
	// DenyUpdate returns the error for updating an entity through a connection, by query or with
	// an upload.
	DenyUpdate() error
}

// CreationEffects supplies additional commands to apply when an entity is created.
type CreationEffects interface {
	// CreationCommands returns commands to apply atomically with the creation of an entity. It may
	// also return an undo function, which is called if the creation is rejected.
	CreationCommands(c *Call, create *command.NewEntity) (ops []command.Op, undo func(), err error)
	// CreatesSeparately reports whether each element of an array must be created by a separate
	// command. If it returns false, CreationCommands is not called for array elements.
	CreatesSeparately(c *Call) (bool, error)
}

// Deriver is implemented by a collection whose [WriteHooks.BeforeUpdate] adds properties to a
// patch, computing their values from the stored entity.
type Deriver interface {
	// DerivedProperties returns the names of the properties that are computed from the stored
	// entity. A response must omit them if the caller may not read the entity.
	DerivedProperties() []string
}

// Deleter overrides how an entity is deleted.
type Deleter interface {
	// Delete deletes an entity and everything that belongs to it, and returns the deleted entity.
	// In a write by query, it must call [Call.Recheck], and return a PreconditionFailed error if the
	// entity changes after that check.
	Delete(c *Call, t command.Target, step Step) ([]entity.Entity, error)
}

// Filter hides some entities from queries of the collection.
type Filter interface {
	// FilterQuery adds conditions to a query.
	FilterQuery(queryReq *query.Request) error
}

// Orderer changes the default order of a collection.
type Orderer interface {
	// OrderQuery sets the order of a query, unless the client has specified one.
	OrderQuery(c *Call, v *storage.View, queryReq *query.Request) error
}

// Renderer changes how stored entities appear in responses.
type Renderer interface {
	// Render replaces e with its client-facing form.
	Render(c *Call, e *entity.Entity) error
}
