package schema

import (
	"encoding/json"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// Vector is the JSON form of an element of the setting vectors: an object, or only its property if
// it declares no dimensions.
type Vector struct {
	Property   string `json:"property"`
	Dimensions uint32 `json:"dimensions" doc:"number of dimensions that every stored or searched vector must have, from 2 to 4096"`
}

// vectorOptions is the long form of a [Vector].
type vectorOptions Vector

// Alternatives returns a value of each JSON form, for the OpenAPI description.
func (Vector) Alternatives() []any { return []any{"", vectorOptions{}} }

// MarshalJSON implements [json.Marshaler].
func (v Vector) MarshalJSON() ([]byte, error) {
	if v.Dimensions == 0 {
		return json.Marshal(v.Property)
	}
	return json.Marshal(vectorOptions(v))
}

// UnmarshalJSON implements [json.Unmarshaler].
func (v *Vector) UnmarshalJSON(text []byte) error {
	if jsontext.First(text) != '{' {
		return json.Unmarshal(text, &v.Property)
	}
	if err := DecodeStrictly(text, (*vectorOptions)(v)); err != nil {
		return err
	}
	if v.Dimensions < entity.MinDimensions || v.Dimensions > entity.MaxDimensions {
		return fault.New(fault.IllegalArgument, "dimensions must be between %d and %d (got %d)", entity.MinDimensions, entity.MaxDimensions, v.Dimensions)
	}
	return nil
}

func formatVectors(m *entity.Model) (list []Vector) {
	for i, path := range m.Vectors {
		list = append(list, Vector{Property: path})
		if m.Dimensions != nil {
			list[i].Dimensions = m.Dimensions[i]
		}
	}
	return list
}

// parseVectors returns [entity.Model.Vectors] and [entity.Model.Dimensions].
func parseVectors(list []Vector) (paths []string, dimensions []uint32) {
	isDeclared := false
	for _, v := range list {
		paths = append(paths, v.Property)
		dimensions = append(dimensions, v.Dimensions)
		isDeclared = isDeclared || v.Dimensions != 0
	}
	if !isDeclared {
		return paths, nil
	}
	return paths, dimensions
}

// VectorWarnings returns a warning for each vector property without declared dimensions.
func VectorWarnings(m *entity.Model) (warnings []string) {
	for i, path := range m.Vectors {
		if m.DimensionsAt(i) == 0 {
			warnings = append(warnings, fmt.Sprintf("near omits vectors in property %.100[1]q that have another number of dimensions than the query; "+
				"to reject them, write {property: %.100[1]q, dimensions: N} in the setting vectors", path))
		}
	}
	return warnings
}
