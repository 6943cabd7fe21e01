package entities

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Target returns the command target for a path segment, which is a UUID or an alias. In the users
// collection, "me" refers to the caller.
func (c *Call) Target(segment string) (command.Target, error) {
	if c.direct == nil {
		var ignored []Param
		segment, ignored = CutParams(segment)
		if c.strict && len(ignored) > 0 {
			return command.Target{}, fault.New(fault.IllegalArgument, "path segment %.100q names one entity, so it must not have parameters", segment)
		}
		if len(ignored) > 0 && c.Req.Method() != "GET" {
			if err := RejectCondition(&Params{Segment: ignored}); err != nil {
				return command.Target{}, err
			}
		}
	}
	if c.IsMe(segment) {
		user, ok := c.Req.User()
		if !ok {
			return command.Target{}, NotFound()
		}
		return command.Target{ID: user}, nil
	}
	if id, ok := entity.ParseID(segment); ok {
		if id.IsZero() {
			return command.Target{}, c.MissingError() // The zero UUID never identifies an entity.
		}
		return command.Target{ID: id}, nil
	}
	value := strings.TrimSpace(segment)
	if user, ok := c.Req.User(); ok && c.Type.Grantee == schema.User && casefold.Equal(value, c.Req.Principal.Username) {
		// Use the caller's UUID, so that the request cannot affect another user who later takes the
		// same username.
		return command.Target{ID: user}, nil
	}
	if c.Kind.Paths != nil {
		value = document.CleanPath(value)
	}
	if value == "" {
		return command.Target{}, c.MissingError()
	}
	return targetNamed(c, strings.Clone(value)), nil // Do not retain the segment's padding.
}

// targetNamed returns a target that looks up name in each alias property of the call's type.
func targetNamed(c *Call, name string) (t command.Target) {
	if c.Kind.Namer != nil {
		return command.Target{Aliases: c.Kind.Namer.Aliases(c, name)}
	}
	for _, property := range c.Type.Aliases {
		t.Aliases = append(t.Aliases, command.Alias{Property: property, Value: name})
	}
	return t
}

// IsMe reports whether segment is "me" and the call's collection is users.
func (c *Call) IsMe(segment string) bool {
	return c.Type.Grantee == schema.User && c.direct == nil && strings.EqualFold(segment, "me")
}

// Find reads the entity identified by t. It returns false if the entity does not exist or the read
// rule hides it. Handlers must not read entities in ways that bypass the read rule.
func (c *Call) Find(v *storage.View, t *command.Target) (entity.Entity, bool, error) {
	row, found, err := c.FindRow(v, c.Type, t)
	return row.Entity, found, err
}

// locate is like [Call.FindRow], but ignores the read rule. The result must not be returned to the
// client without a further check.
// A name resolves as it does for the given viewer.
func (c *Call) locate(v *storage.View, typ *schema.Type, t *command.Target, viewer query.Viewer) (e entity.Entity, col entity.CollectionID, found bool, err error) {
	app := c.Req.App.Number
	col, found, err = storage.ReadCollectionID(v, app, typ.Collection)
	if err != nil || !found {
		return e, col, false, err
	}
	if !t.ID.IsZero() {
		e, found, err = storage.ReadEntityByID(v, app, col, t.ID)
		return e, col, found, err
	}
	for _, a := range t.Aliases {
		e, found, err = viewer.FindByName(v, app, col, a.Property, a.Value)
		if err != nil {
			return e, col, found, err
		}
		if found {
			return e, col, true, nil
		}
	}
	return e, col, false, nil
}

// LookupUnique returns the UUID of the entity that has the given value of a unique property, even
// if the caller may not read that entity. The response must reveal only that the value is in use.
func (c *Call) LookupUnique(property, value string) (id entity.ID, taken bool, err error) {
	err = c.Read(func(v *storage.View) error {
		e, _, found, err := c.locate(v.Transient(), c.Type, &command.Target{Aliases: []command.Alias{{Property: property, Value: value}}}, query.Unrestricted)
		id, taken = e.ID, found
		return err
	})
	return id, taken, err
}

// Lookup is like [Call.Find], but opens its own view.
func (c *Call) Lookup(t *command.Target) (e entity.Entity, found bool, err error) {
	err = c.Read(func(v *storage.View) error {
		e, found, err = c.Find(v, t)
		return err
	})
	return e, found, err
}

// NotFound returns the ServiceResourceNotFound error, which is used when a user or the target of a
// write does not exist.
func NotFound() error {
	return fault.New(fault.ServiceResourceNotFound, "Service resource not found")
}

// MissingError returns the error to report when the entity named in the path does not exist.
func (c *Call) MissingError() error {
	_, isID := entity.ParseID(c.Segments()[1])
	namesRole := c.Type.Grantee == schema.Role && !isID
	if c.Type.Grantee == schema.User || c.Req.Method() != "GET" || namesRole {
		return NotFound()
	}
	return fault.New(fault.EntityNotFound, "Cannot find entity in collection %s: %s", c.Type.Collection, c.Segments()[1])
}

// FindNamed looks up the entity that the leading elements of segments identify in the call's
// collection. The result n is the number of segments that form the entity's name, or that could
// form a name if no entity is found. If the name takes up all of the segments, FindNamed may skip
// the lookup, so the found result is meaningful only if n < len(segments).
func (c *Call) FindNamed(v *storage.View, segments []string) (t command.Target, n int, found bool, err error) {
	if c.Kind.Paths != nil {
		t, n, found, err = c.PathNamed(v, segments)
		if err != nil {
			return t, n, found, err
		}
		if n > 0 {
			return t, n, found, nil
		}
	}
	t, err = c.Target(segments[0])
	if err != nil {
		return t, 1, false, err
	}
	if len(segments) == 1 {
		return t, 1, false, nil // A segment that ends the path must be an entity name, so there is no need to look it up.
	}
	_, found, err = c.Find(v, &t)
	return t, 1, found, err
}

// FindRow returns the entity identified by t, if the read rule lets the caller see it. If typ is
// nil, t must be a UUID, and the entity may be in any collection.
func (c *Call) FindRow(v *storage.View, typ *schema.Type, t *command.Target) (row query.Row, found bool, err error) {
	row, visible, _, err := c.LocateRow(v, typ, t)
	if err != nil {
		return query.Row{}, false, err
	}
	if !visible {
		return query.Row{}, false, nil
	}
	return row, true, nil
}

// LocateRow is like [Call.FindRow], but returns the entity even if the read rule hides it. The
// result visible reports whether the caller may see the entity.
func (c *Call) LocateRow(v *storage.View, typ *schema.Type, t *command.Target) (row query.Row, visible, found bool, err error) {
	row.Distance = query.NoDistance
	if typ == nil {
		name, _, found, err := storage.Locate(v, c.Req.App.Number, t.ID)
		if err != nil || !found {
			return row, false, false, err
		}
		if typ, err = c.TypeNamed(name); err != nil {
			return row, false, false, err
		}
	}
	row.Entity, row.Collection, found, err = c.locate(v, typ, t, c.Viewer())
	if err != nil {
		return row, false, false, err
	}
	if !found {
		return row, false, false, nil
	}
	if c.direct == nil { // A transaction checks this itself, because it must record the read.
		orphan, err := c.IsHiddenOrphan(v, &row.Entity)
		if err != nil {
			return row, false, false, err
		}
		if orphan {
			return row, false, true, nil
		}
	}
	visible, err = c.Reader().CanSee(v, typ, &row)
	return row, visible, err == nil, err
}

// HideOtherType converts an UnexpectedEntityType error to [NotFound], so that the response does not
// reveal that the UUID exists. It returns other errors unchanged.
func HideOtherType(err error) error {
	if fault.Is(err, fault.UnexpectedEntityType) {
		return NotFound()
	}
	return err
}
