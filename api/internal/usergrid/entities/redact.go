package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// The code in this file ensures that permission to write an entity cannot be used to read it (see
// docs/design/access-control.md#writes-do-not-grant-reads). If the caller lacks the get permission,
// a write request may not contain a query, and [visible.Filter.Written] omits all stored properties
// from its response.

// ReadsEverything reports whether the response can be returned without redaction. This is true for
// GET requests and for callers with full access.
func (c *Call) ReadsEverything() bool { return c.Req.Method() == "GET" || c.Req.Access.Everything() }

// Echo adds a property to the redacted entities in the response, as if the caller had sent it. The
// value must be derived only from the request, not from stored data.
func (c *Call) Echo(name string, value []byte) {
	if c.sentPatch == nil {
		c.SetSentPatch(&document.Document{})
	}
	c.sentPatch.SetAs(name, value)
}

// recordCreated records the entities that a successful command has created, so that the
// response may include all of their properties. This is safe even on a retry, because the saved
// outcome contains the data that the caller sent, not the entity's current state.
func recordCreated(c *Call, op command.Op, out *command.Outcome) {
	if len(out.Entities) == 0 {
		return
	}
	switch op := command.Main(op).(type) {
	case command.AttachBlob:
		recordCreated(c, op.Change, out)
	case command.CreateEvents:
		recordCreated(c, op.Create, out)
	case command.Post:
		recordCreated(c, op.Create, out)
	case command.UpdateEntity, command.Connect, command.CountEvent:
		if out.Created {
			c.writes.RecordCreated(out.Entities[0].ID)
		}
	case command.CreateEntities:
		for i := range out.Entities {
			c.writes.RecordCreated(out.Entities[i].ID)
		}
	}
}

// AuthorizeQuery returns an Unauthorized error if the request is a write and the caller may not
// query the call's collection. Without this check, the effects of the write would reveal which
// entities match the query.
func (c *Call) AuthorizeQuery() error {
	if c.ReadsEverything() || c.Reader().MayList(c.Type) {
		return nil
	}
	return c.Req.Access.DenialError()
}

// PermitsGet reports whether the caller has the get permission for the first n segments of the
// path.
func (c *Call) PermitsGet(n int) (bool, error) { return c.AsGet(n).Permitted(auth.Get) }

// AsGet returns a Call that represents a GET of the first n path segments by the same caller.
func (c *Call) AsGet(n int) *Call {
	segments := c.Segments()[:n:n]
	return c.derive(c.Type, c.Req.As(c.Req.Principal, c.Req.Access, "GET", segments), segments, c.CollectionParams())
}

// mayReadTarget reports whether the caller may read the entity identified by the path.
func mayReadTarget(c *Call) (bool, error) {
	if c.Req.Access.Everything() || c.targetsCaller() || c.Reader().MayList(c.Type) {
		return true, nil
	}
	return c.Permitted(auth.Get)
}

// redactError takes the error of a rejected single-entity write and removes any details that could
// reveal stored values that the caller may not read. A schema validation error can reveal such
// values, because it covers the entire updated entity, not just the properties that the caller
// sent.
func redactError(c *Call, rejection error) error {
	if !fault.Is(rejection, fault.IllegalArgument) || c.Type == nil || len(c.Segments()) != 2 {
		return rejection
	}
	// Only errors about a single entity are redacted, so return the error unchanged if the path is
	// a query.
	if c.resource.selects {
		return rejection
	}
	readable, err := mayReadTarget(c)
	if err != nil {
		return err
	}
	if readable {
		return rejection
	}
	settings, err := c.CurrentSettings()
	if err != nil {
		return err
	}
	if settings.Schema == "" {
		return rejection
	}
	return fault.New(fault.IllegalArgument, "entity does not match the schema of collection %s (details omitted: caller lacks the get permission)", c.Type.Collection)
}

// authorizeBlindAdd checks whether the caller may increment properties of an entity without being
// able to read it. The increments are rejected if a schema or rule could depend on the result,
// because the caller could then determine the stored number by binary search. For the same reason,
// it converts the amounts to decimals, whose sums may exceed int64.
func authorizeBlindAdd(c *Call, add []command.Addend) error {
	settings, err := c.CurrentSettings()
	if err != nil {
		return err
	}
	constrained := settings.Schema != "" || len(settings.Dependents) > 0
	for i := range settings.Rules {
		if settings.Rules[i].Tree == "" {
			continue
		}
		r, err := rule.Decode(settings.Rules[i].Tree)
		if err != nil {
			return err
		}
		properties := r.Properties()
		constrained = constrained || slices.ContainsFunc(add, func(a command.Addend) bool {
			path := casefold.String(a.Path())
			return slices.ContainsFunc(properties, func(p string) bool { return PathsOverlap(casefold.String(p), path) })
		})
	}
	if constrained {
		return fault.New(fault.Unauthorized, "incrementing a property that is constrained by a schema or rule requires the get permission")
	}
	for i := range add {
		if !strings.ContainsAny(add[i].Amount, ".eE") {
			add[i].Amount += ".0"
		}
	}
	return nil
}

// SetSentPatch records the properties that the caller sent, for use in redacted entities.
func (c *Call) SetSentPatch(patch *document.Document) {
	c.sentPatch = patch
	c.writes.Patch = func() ([]byte, error) { return patch.JSON(document.ForCreate) }
}
