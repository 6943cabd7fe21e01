package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// isAddressable reports whether a path can identify an entity of type t by name.
func (h *Handlers) isAddressable(t *schema.Type, name string) bool {
	if t.ReservedName != "" && strings.EqualFold(name, t.ReservedName) {
		return false
	}
	if t.Default {
		// Names are case-insensitive, so a user named "ALL" would make /users/all ambiguous for
		// every caller; see [Call.RejectAmbiguous].
		name = casefold.String(name)
	}
	segments := []string{name}
	if h.kindOf(t).Paths != nil {
		segments = auth.SplitPath(name)
	}
	for i, segment := range segments {
		// Many clients do not escape semicolons, which then start matrix parameters.
		word, _, _ := strings.Cut(segment, ";")
		selects := word == "all" || word == "*" || strings.HasPrefix(segment, "{")
		isExtension := segment == schema.ChangesWord || segment == wire.UploadsWord
		isRoute := i == 0 && (isExtension || h.subresource(segment) != nil || slices.Contains(t.Routes, segment))
		// Clients and proxies resolve dot segments before the server sees them.
		isDotSegment := segment == "." || segment == ".."
		if selects || isRoute || isDotSegment || strings.ContainsRune(segment, wire.ParamMark) {
			return false
		}
	}
	return true
}

// CheckName returns an IllegalArgument error if doc gives an entity a name that has another meaning
// in a path. The entity that t identifies may keep its current name. t may be nil.
func (c *Call) CheckName(doc *document.Document, t *command.Target) error {
	if len(c.Type.Aliases) == 0 {
		return nil
	}
	property := c.Type.Aliases[0]
	name, ok := doc.Text(property)
	if !ok || c.handlers.isAddressable(c.Type, name) {
		return nil
	}
	if !c.Type.Default { // A name that is not part of a unique key never identifies an entity.
		duplicatesAllowed, err := allowsEqualNames(c)
		if err != nil {
			return err
		}
		if duplicatesAllowed {
			return nil
		}
	}
	if t != nil {
		e, found, err := c.Lookup(t)
		if err != nil {
			return err
		}
		if current, _ := jsontext.FindText(e.JSON, property); found && current == name {
			return nil
		}
	}
	return reservedName(property, name)
}

// CheckUsername is like [Call.CheckName] for a username that an account route assigns.
func (h *Handlers) CheckUsername(username string) error {
	if h.isAddressable(schema.User.Type(), username) {
		return nil
	}
	return reservedName("username", username)
}

func reservedName(property, name string) error {
	return fault.New(fault.IllegalArgument, "%s %.100q is reserved, because it has another meaning in a path; choose another %[1]s, or store this value in another property", property, name).WithProperty(property)
}

// RejectAmbiguous returns an IllegalArgument error if the request is a write, and a path segment
// that selects several entities, such as "all", is also the name of an entity that the caller can
// see in the call's collection.
func (c *Call) RejectAmbiguous(v *storage.View, segment string) error {
	if selects, _, _ := c.Selection(segment); !selects || c.Req.Method() == "GET" {
		return nil
	}
	segment = strings.ReplaceAll(segment, string(wire.ParamMark), ";")
	found, err := c.hasEntityNamed(v, segment)
	if err != nil {
		return err
	}
	if found {
		return fault.New(fault.IllegalArgument, "%.100q is both a selection and the name of an entity in %s; use the entity's UUID, or select entities with ql (nothing was changed)", segment, c.Type.Collection)
	}
	return nil
}

// hasEntityNamed reports whether the caller can see an entity with the given name.
func (c *Call) hasEntityNamed(v *storage.View, name string) (bool, error) {
	t := targetNamed(c, name)
	_, found, err := c.Find(v, &t)
	if err != nil {
		return found, err
	}
	if found || c.Type.Default {
		return found, nil
	}
	// If names are unique per owner, the lookup does not find the entities of other owners.
	from, err := c.Source(v, c.Type)
	if err != nil {
		return false, err
	}
	named := &ql.Compare{Property: "name", Op: ql.Equal, Literal: true, Value: entity.Value{Class: entity.StringClass, String: casefold.String(name)}}
	page, err := c.Run(v, &query.Request{App: c.Req.App.Number, From: from, Query: &ql.Query{Where: named, IndexedOnly: true}, Limit: 1, Transient: true})
	if fault.Is(err, fault.Unauthorized) { // Names are hidden from the caller.
		return false, nil
	}
	return err == nil && len(page.Rows) > 0, err
}
