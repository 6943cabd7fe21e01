package document

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// Imported converts an imported entity to the form in which it is stored. It validates the entity
// in the same way as a newly created one, but does not fill in default values. It omits credentials
// and the secrets of push notifiers. A "timestamp" property that is zero or negative is replaced
// with the now argument. UUIDs keep their case.
func Imported(typ *schema.Type, text []byte, now int64) ([]byte, error) {
	if err := wire.CheckJSON(text); err != nil {
		return nil, err
	}
	if jsontext.First(text) != '{' {
		return nil, fault.New(fault.JSONMapping, "entity must be a JSON object")
	}
	doc, err := Normalize(typ, text, ForCreate, now)
	if err != nil {
		return nil, err
	}
	doc.keepUUIDs(text)
	doc.DropSealed(typ)
	if err := doc.CheckNames(typ); err != nil {
		return nil, err
	}
	if err := doc.RequireAll(typ); err != nil {
		return nil, err
	}
	return doc.JSON(ForCreate)
}

// ImportedPatch is like [Imported] for a valid JSON object that updates an entity. It normalizes
// the object like a strict write, and keeps the properties that only an update ignores.
func ImportedPatch(typ *schema.Type, text []byte, now int64) ([]byte, error) {
	doc, err := NormalizeStrict(typ, text, ForCreate, now)
	if err != nil {
		return nil, err
	}
	doc.keepUUIDs(text)
	if err := doc.CheckNames(typ); err != nil {
		return nil, err
	}
	for _, name := range typ.Required {
		if doc.Value(name) != nil && !doc.Has(name) {
			return nil, typ.MissingPropertyError(name)
		}
	}
	return doc.JSON(ForUpdate)
}

// keepUUIDs restores the case that UUIDs have in the document's source text, because the source
// system may compare them as strings.
func (d *Document) keepUUIDs(text []byte) {
	for m := range jsontext.Members(text) {
		if id, isID := ParseUUID(m.Value); isID {
			if stored, ok := ParseUUID(d.Value(m.Name())); ok && stored == id {
				d.Set(m.Name(), m.Key, m.Value)
			}
		}
	}
}
