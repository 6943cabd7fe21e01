// Package visible decides which entities, and which of their properties, a caller may receive.
//
// Responses accept only an [Entity], which no other package can construct. A [Filter] constructs
// one by applying the read rule, the get permission, the redaction of write responses, and the mask
// of hidden and private properties. [InScope] does so for live queries. See
// docs/design/access-control.md#encoding-entities.
package visible

import (
	"bytes"

	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

// Entity is the part of a stored entity that a caller may receive. The zero value represents an
// entity that the caller may not see, and encodes as nothing.
type Entity struct {
	content entity.Entity
	checked bool
}

// IsZero reports whether the caller may not see the entity at all.
func (e *Entity) IsZero() bool { return !e.checked }

// Reduce replaces the visible properties with a JSON object, which must be a subset of them.
func (e *Entity) Reduce(properties []byte) { e.content.JSON = properties }

// Content returns a copy of the entity's visible part. Its JSON must not be modified.
func (e *Entity) Content() *entity.Entity {
	content := e.content
	return &content
}

func masked(e *entity.Entity, mask *model.Mask) Entity {
	result := Entity{content: *e, checked: true}
	mask.Apply(&result.content)
	if text := result.content.JSON; len(text) < len(e.JSON)/2 {
		result.content.JSON = bytes.Clone(text) // Callers are charged for the length, not the capacity.
	}
	return result
}

// InScope applies the read rule and the mask of a scope to a row of its collection. A scope can be
// shared by many subscribers, so the permission to list the collection must be checked for each of
// them when it subscribes.
func InScope(s *query.Scope, row *query.Row) (Entity, error) {
	ok, err := s.Admit(row)
	if err != nil {
		return Entity{}, err
	}
	if !ok {
		return Entity{}, nil
	}
	return masked(&row.Entity, s.Mask()), nil
}
