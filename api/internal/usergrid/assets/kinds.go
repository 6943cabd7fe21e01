package assets

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// Kinds returns the entity kinds for the assets and folders collections.
func Kinds() []entities.Kind {
	paths := &entities.PathSyntax{}
	return []entities.Kind{
		{Collection: "assets", Alias: "file", ServesData: true, Paths: paths, Namer: hooks{}, WriteHooks: hooks{}},
		{Collection: "folders", Paths: paths, Namer: hooks{}, WriteHooks: hooks{}},
	}
}

// hooks implements the special behavior of assets and folders.
type hooks struct{}

func (hooks) BeforeCreate(c *entities.Call, doc *document.Document, _ *command.NewEntity) error {
	return validateAsset(c, doc, nil)
}

func (hooks) BeforeUpdate(c *entities.Call, doc *document.Document, t *command.Target) error {
	return validateAsset(c, doc, t)
}

// Aliases returns the lookup keys for an asset or folder path: one with a leading slash and one
// without, because either form may be stored.
func (hooks) Aliases(_ *entities.Call, path string) []command.Alias {
	if path == "" {
		return []command.Alias{{Property: "path", Value: path}}
	}
	return []command.Alias{{Property: "path", Value: "/" + path}, {Property: "path", Value: path}}
}

// KeepsName reports whether the path in a request body and the path in the URL are the same,
// ignoring case and redundant slashes.
func (hooks) KeepsName(inBody, inPath string) bool {
	return casefold.Equal(document.CleanPath(inBody), document.CleanPath(inPath))
}

// validateAsset checks that the owner of an asset or folder is a UUID, and removes redundant
// slashes from its path. t identifies the entity being updated, and is nil for a new entity.
func validateAsset(c *entities.Call, doc *document.Document, t *command.Target) error {
	if doc.Has("owner") {
		if _, ok := document.ParseUUID(doc.Value("owner")); !ok {
			return fault.New(fault.PropertyTypeConversion, "owner of an entity in %s must be a UUID", c.Type.Collection).WithProperty("owner")
		}
	}
	if !doc.Has("path") {
		return nil
	}
	sent, _ := doc.Text("path")
	clean := document.CleanPath(sent)
	if clean == "" {
		return fault.New(fault.IllegalArgument, "path of an entity in %s must contain at least one segment", c.Type.Collection)
	}
	path, other := clean, "/"+clean
	if strings.HasPrefix(strings.TrimSpace(sent), "/") {
		path, other = other, path
	}
	if path != sent {
		doc.ReplaceString("path", path)
	}
	return checkAlternatePath(c, other, t)
}

// checkAlternatePath rejects a path if another entity has the same path except for the leading
// slash, because a lookup by path would match both entities.
func checkAlternatePath(c *entities.Call, path string, t *command.Target) error {
	id, taken, err := c.LookupUnique("path", path)
	if err != nil {
		return err
	}
	if !taken {
		return nil
	}
	if t != nil {
		self, known, err := c.Lookup(t)
		if err != nil {
			return err
		}
		if known && self.ID == id {
			return nil
		}
	}
	return fault.New(fault.Duplicate, "Entity %s requires that property named path be unique, value of %s exists", c.Type.Name, path).WithProperty("path")
}
