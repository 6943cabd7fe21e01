package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
)

// serveUpdate handles a PUT of one entity by merging the body into it. If the entity does not
// exist, it is created, because Usergrid's SDKs rely on this behavior.
func serveUpdate(c *Call, t command.Target) (*wire.Response, error) {
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	if text == nil {
		return nil, fault.New(fault.JSONParse, "request body is required")
	}
	if jsontext.First(text) != '{' {
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	op, err := c.MergeCommand(t, text)
	if err != nil {
		return nil, err
	}
	exists, err := conditionRequiresEntity(c)
	if err != nil {
		return nil, err
	}
	var createErr error
	if !exists {
		op.Create, createErr = c.Upsert(t, text)
	}
	all, err := c.WithCreation(c.Type, op.Create, op)
	if err != nil {
		return nil, err
	}
	out, err := c.Propose(all)
	if createErr != nil && fault.Is(err, fault.ServiceResourceNotFound) {
		return nil, createErr
	}
	if err != nil {
		return nil, err
	}
	return respondOne(c, out.Entities)
}

// MergeCommand returns the command that merges a JSON object into an existing entity. The command
// does not create a missing entity.
func (c *Call) MergeCommand(t command.Target, text []byte) (op command.UpdateEntity, err error) {
	if c.Kind.WriteGuard != nil {
		return op, c.Kind.WriteGuard.DenyUpdate()
	}
	doc, err := c.Normalize(text, document.ForUpdate, c.Now())
	if err != nil {
		return op, err
	}
	if err := c.PreparePatch(doc, &t); err != nil {
		return op, err
	}
	op = command.UpdateEntity{Rules: c.Type.Rules(), Target: t}
	op.Patch, err = doc.JSON(document.ForUpdate)
	return op, err
}

// PreparePatch applies [WriteHooks.BeforeUpdate] to a patch and records the properties that the
// caller sent. The target t is the entity to update, or nil for a bulk update.
func (c *Call) PreparePatch(doc *document.Document, t *command.Target) error {
	if err := c.CheckName(doc, t); err != nil {
		return err
	}
	n := len(doc.Properties) // Count the caller's properties before the hook adds any.
	if c.Kind.WriteHooks != nil {
		if err := c.Kind.WriteHooks.BeforeUpdate(c, doc, t); err != nil {
			return err
		}
	}
	if !c.ReadsEverything() {
		c.SetSentPatch(&document.Document{Properties: slices.Clone(doc.Properties[:n])})
		if c.Kind.Deriver != nil {
			for _, property := range c.Kind.Deriver.DerivedProperties() {
				c.sentPatch.Remove(property)
			}
		}
	}
	err := c.CheckIgnored(doc, t)
	if err != nil {
		runAll(c.undo)
		c.undo = nil
	}
	return err
}

// Upsert returns the entity to create when the target t of a PUT request does not exist.
func (c *Call) Upsert(t command.Target, text []byte) (*command.NewEntity, error) {
	if len(c.Segments()) == 2 && c.IsMe(c.Segments()[1]) {
		return nil, NotFound()
	}
	if err := authorizeChosenID(c, t.ID); err != nil {
		return nil, err
	}
	id, created := NewID()
	doc, err := c.Normalize(text, document.ForCreate, created)
	if err != nil {
		return nil, err
	}
	if t.ID.IsZero() {
		if err := c.SetNameFromPath(doc, t); err != nil {
			return nil, err
		}
	}
	if c.Kind.CreatesSlowly {
		_, found, err := c.Lookup(&t)
		if err != nil {
			return nil, err
		}
		if found {
			return nil, nil
		}
	}
	if !t.ID.IsZero() {
		id = t.ID
	}
	item, err := c.NewEntityAt(doc, id, &t)
	if err != nil {
		return nil, err
	}
	return &item, nil
}

// SetNameFromPath sets the name of a new entity to the name in the request path.
func (c *Call) SetNameFromPath(doc *document.Document, t command.Target) error {
	if len(t.Aliases) == 0 { // Entities of this type have no names.
		return c.MissingError()
	}
	alias := t.Aliases[len(t.Aliases)-1]
	if sent, ok := doc.Text(alias.Property); ok {
		if casefold.Equal(strings.TrimSpace(sent), alias.Value) {
			return nil
		}
		if c.Kind.Namer != nil && c.Kind.Namer.KeepsName(sent, alias.Value) {
			return nil
		}
	}
	doc.Remove(alias.Property)
	doc.SetString(alias.Property, alias.Value)
	return nil
}

// Patch parses the body of a PUT request as a patch. The target t is the entity to update, or nil
// for a bulk update. If the patch sets a unique property, Patch also returns that property's name.
func (c *Call) Patch(t *command.Target) (patch []byte, unique string, err error) {
	if !c.handlers.offered(c.Type) {
		return nil, "", NotImplemented(c.Type.Collection)
	}
	if c.Kind.WriteGuard != nil {
		return nil, "", c.Kind.WriteGuard.DenyUpdate()
	}
	text, err := c.Req.JSON()
	switch {
	case err != nil:
		return nil, "", err
	case text == nil:
		return nil, "", fault.New(fault.JSONParse, "request body is required")
	case jsontext.First(text) != '{':
		return nil, "", fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	doc, err := c.Normalize(text, document.ForUpdate, c.Now())
	if err != nil {
		return nil, "", err
	}
	if err := c.PreparePatch(doc, t); err != nil {
		return nil, "", err
	}
	for _, name := range c.Type.Unique {
		if doc.Has(name) {
			unique = name
		}
	}
	if unique != "" && t == nil && !c.Type.Default {
		if shared, err := allowsEqualNames(c); err != nil {
			return nil, "", err
		} else if shared {
			unique = ""
		}
	}
	patch, err = doc.JSON(document.ForUpdate)
	return patch, unique, err
}

// allowsEqualNames reports whether the names in the call's data collection are neither unique nor
// part of a unique key.
func allowsEqualNames(c *Call) (allowed bool, err error) {
	err = c.ReadLatest(func(v *storage.View) error {
		s, _, err := storage.SettingsByName(v, c.Req.App.Number, c.Type.Collection)
		allowed = s.Model.OrdinaryName && !slices.ContainsFunc(s.Model.AllKeys(), func(key []string) bool { return casefold.Contains(key, "name") })
		return err
	})
	return allowed, err
}
