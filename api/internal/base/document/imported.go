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
	// Keep the case of UUIDs, because the source system may compare them as strings.
	for m := range jsontext.Members(text) {
		if id, isID := ParseUUID(m.Value); isID {
			if stored, ok := ParseUUID(doc.Value(m.Name())); ok && stored == id {
				doc.Set(m.Name(), m.Key, m.Value)
			}
		}
	}
	doc.DropSealed(typ)
	if err := doc.CheckNames(typ); err != nil {
		return nil, err
	}
	if err := doc.RequireAll(typ); err != nil {
		return nil, err
	}
	return doc.JSON(ForCreate)
}
