package schema

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// renamed holds the types of the names that an [entity.Renames] affects.
var renamed = renamedTypes()

func renamedTypes() map[string]*Type {
	types := map[string]*Type{}
	for name, t := range defaults {
		if r := entity.RenameOf(name); r != 0 {
			moved := *t
			moved.Collection, moved.Name = r.NameOf(name), inflect.Type(r.NameOf(name))
			types[name], types[moved.Collection] = customType(name), &moved
		}
	}
	return types
}

// Lookup is like [Of] for an application that has the given renames.
func Lookup(segment string, r entity.Renames) (*Type, error) {
	t, err := Of(segment)
	if err != nil {
		return nil, err
	}
	return t.In(r), nil
}

// In returns the type that t's collection has after the given renames.
func (t *Type) In(r entity.Renames) *Type {
	if r.Affects(t.Collection) {
		return renamed[t.Collection]
	}
	return t
}

// Moved returns the built-in type t under the name that it has after the given renames.
func (t *Type) Moved(r entity.Renames) *Type {
	if r.Affects(t.Collection) {
		return renamed[r.NameOf(t.BuiltInName())]
	}
	return t
}

// AsData returns the type of the data collection that can take the name of t, or t if there is
// none. It serves subqueries, hooks and migrations, which no renameable built-in type supports.
func (t *Type) AsData() *Type {
	if !t.Default {
		return t
	}
	return t.In(entity.RenameOf(t.Collection))
}

// IsRenamed reports whether t's collection has this type only because of a rename.
func (t *Type) IsRenamed() bool { return renamed[t.Collection] == t }

// BuiltInName returns Usergrid's name for a built-in type's collection, or "" for a custom type.
func (t *Type) BuiltInName() string {
	if !t.Default {
		return ""
	}
	return strings.TrimPrefix(t.Collection, "_")
}

// RenameHint returns a suffix for the error of a feature that a built-in type lacks. It explains
// how to use the name for a data collection, and is empty if that is not possible.
func (t *Type) RenameHint() string {
	if t.AsData() == t {
		return ""
	}
	return "; to store your own data under this name, set builtIn to false in the collection's settings"
}

// DeclaredRename returns the rename that the setting builtIn declares for a collection, or 0. The
// settings must be valid JSON or empty. [Type.ParseModel] validates the setting.
func DeclaredRename(segment string, settings []byte) entity.Renames {
	collection := inflect.Collection(segment)
	m, _ := jsontext.Find(settings, "builtIn")
	builtIn := entity.IsBuiltIn(collection)
	turnsOff := builtIn && string(m.Value) == "false"
	turnsOn := !builtIn && string(m.Value) == "true"
	if turnsOff || turnsOn {
		return entity.RenameOf(collection)
	}
	return 0
}
