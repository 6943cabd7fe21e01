package entity

import (
	"slices"
	"strings"
)

// Renames is the set of built-in collections whose names an application uses for data collections.
// Each of them has moved to the same name with a leading underscore, such as "_events". The set
// never shrinks, because the permissions for the data would then apply to the built-in feature.
//
// All methods take canonical collection names.
type Renames byte

// renameable lists the collections that can be renamed, in the order of their bits in [Renames].
var renameable = [...]string{"activities", "assets", "events", "folders", "notifications", "receipts"}

// RenameOf returns the set whose only element changes the meaning of the given name, which may be
// either of the two. It returns 0 if the name has the same meaning in every application.
func RenameOf(collection string) Renames {
	i := slices.Index(renameable[:], strings.TrimPrefix(collection, "_"))
	if i < 0 {
		return 0
	}
	return 1 << i
}

// Affects reports whether r changes the meaning of a name.
func (r Renames) Affects(collection string) bool { return r != 0 && r&RenameOf(collection) != 0 }

// IsBuiltIn reports whether a name refers to a built-in collection.
func (r Renames) IsBuiltIn(collection string) bool {
	return IsBuiltIn(collection) != r.Affects(collection)
}

// NameOf returns the current name of the built-in collection that has the given name in Usergrid.
func (r Renames) NameOf(builtIn string) string {
	if r.Affects(builtIn) {
		return "_" + builtIn
	}
	return builtIn
}

// Renames returns the rename that affects the model's own collection, or 0.
func (m *Model) Renames(collection string) Renames {
	if m.Renamed {
		return RenameOf(collection)
	}
	return 0
}

// IsBuiltIn reports whether the model's own collection, which has the given name, is built in.
func (m *Model) IsBuiltIn(collection string) bool { return m.Renames(collection).IsBuiltIn(collection) }

// BuiltInName returns Usergrid's name for the model's own collection, or "" for a data collection.
func (m *Model) BuiltInName(collection string) string {
	if !m.IsBuiltIn(collection) {
		return ""
	}
	return strings.TrimPrefix(collection, "_")
}
