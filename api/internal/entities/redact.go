package entities

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/document"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// The code in this file ensures that permission to write an entity cannot be used to read it (see
// design decision 0083). If the caller lacks the get permission, a write request may not contain a
// query, and [visible.Filter.Written] omits all stored properties from its response.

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

// recordCreated records the entities that a successful command has created.
func recordCreated(c *Call, op command.Op, out *command.Outcome) error {
	if len(out.Entities) == 0 {
		return nil
	}
	switch op := command.Main(op).(type) {
	case command.AttachBlob:
		return recordCreated(c, op.Change, out)
	case command.CreateEvents:
		return recordCreated(c, op.Create, out)
	case command.Post:
		return recordCreated(c, op.Create, out)
	case command.UpdateEntity:
		return recordUpserted(c, &op.Rules, op.Create, out)
	case command.Connect:
		return recordUpserted(c, &op.Rules, op.Create, out)
	case command.CountEvent:
		return recordUpserted(c, &op.Rules, op.Create, out)
	case command.CreateEntities:
		return recordItems(c, &op, out)
	}
	return nil
}

// recordUpserted records the entity that an upsert command created, if any, so that the response
// may include it. If an earlier attempt of the request created the entity, out.Created is true but
// the create argument is nil.
func recordUpserted(c *Call, rules *command.Rules, create *command.NewEntity, out *command.Outcome) error {
	switch {
	case !out.Created:
		return nil
	case create == nil:
		return recordReplayed(c, rules.Collection, &out.Entities[0])
	}
	// Let the response include all properties of the new entity. This is safe even on a retry,
	// because the saved result of the first attempt contains the data that the caller sent, not the
	// entity's current state.
	c.writes.RecordCreated(out.Entities[0].ID)
	return nil
}

// recordItems records the entities that were created from the items of a command.
func recordItems(c *Call, op *command.CreateEntities, out *command.Outcome) error {
	rejected := make(map[int]bool, len(out.Errors))
	for _, e := range out.Errors {
		rejected[e.Index] = true
	}
	rest := out.Entities
	for i := 0; i < len(op.Items) && len(rest) > 0; i++ {
		if rejected[i] {
			continue
		}
		item, e := &op.Items[i], &rest[0]
		if rest = rest[1:]; item.ID == e.ID {
			c.writes.RecordCreated(e.ID)
		} else if err := recordReplayed(c, op.Rules.Collection, e); err != nil { // Each attempt generates new UUIDs, so a different UUID means that an earlier attempt of the request created the entity.
			return err
		}
	}
	return nil
}

// recordReplayed records an entity that an earlier attempt of the request created. Before protocol
// 12, the outcome is reliable only if the entity has not changed since, so it is otherwise
// truncated.
func recordReplayed(c *Call, collection string, e *entity.Entity) error {
	if c.writes.RecordCreated(e.ID); !c.mayReconstruct {
		return nil
	}
	return c.ReadLatest(func(v *storage.View) error {
		col, _, err := storage.ReadCollectionID(v, c.Req.App.Number, collection)
		if err != nil {
			return err
		}
		current, found, err := storage.ReadEntityByID(v.Transient(), c.Req.App.Number, col, e.ID)
		if !found || current.Rev != e.Rev {
			e.Truncate()
		}
		return err
	})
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
// because the caller could then determine the stored number by binary search.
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
			path := keys.Fold(a.Path())
			return slices.ContainsFunc(properties, func(p string) bool { return PathsOverlap(keys.Fold(p), path) })
		})
	}
	if constrained {
		return fault.New(fault.Unauthorized, "incrementing a property that is constrained by a schema or rule requires the get permission")
	}
	return nil
}

// SetSentPatch records the properties that the caller sent, for use in redacted entities.
func (c *Call) SetSentPatch(patch *document.Document) {
	c.sentPatch = patch
	c.writes.Patch = func() ([]byte, error) { return patch.JSON(document.ForCreate) }
}
