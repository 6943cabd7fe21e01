package jsontext

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// Field is a member of a JSON object with a decoded name.
type Field struct {
	Name  string
	Value json.RawMessage
}

// Fields holds the members of a JSON object in order.
type Fields []Field

// ParseFields returns the members of an object, including those with duplicate names. The values
// alias the input, which need not have been validated. It returns an error if the input is not a
// valid JSON object.
func ParseFields(object []byte) (Fields, error) {
	if First(object) != '{' || !json.Valid(object) {
		return nil, errors.New("not a JSON object")
	}
	var fields Fields
	for m := range Members(object) {
		fields = append(fields, Field{Name: m.Name(), Value: m.Value})
	}
	return fields, nil
}

// Get returns the value of the first field with exactly the given name, or nil if there is none.
func (f Fields) Get(name string) json.RawMessage {
	return f.first(func(field Field) bool { return field.Name == name })
}

// GetFold is like [Fields.Get], but compares names with [strings.EqualFold].
func (f Fields) GetFold(name string) json.RawMessage {
	return f.first(func(field Field) bool { return strings.EqualFold(field.Name, name) })
}

func (f Fields) first(matches func(Field) bool) json.RawMessage {
	if i := slices.IndexFunc(f, matches); i >= 0 {
		return f[i].Value
	}
	return nil
}
