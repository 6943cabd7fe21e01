package model

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestSchemaSeesDefaultsThatItRefersTo(t *testing.T) {
	const limited = `{"$anchor":"a","properties":{"n":{"maximum":0}}}`
	for schema, validated := range map[string]bool{
		limited:                                                     true,
		`{"dependentRequired":{"n":["a"]}}`:                         true,
		`{"dependentRequired":{"a":["n"]}}`:                         true,
		`{"dependentSchemas":{"a":` + limited + `}}`:                true,
		`{"dependencies":{"a":["n"]}}`:                              true,
		`{"dependencies":{"a":` + limited + `}}`:                    true,
		`{"$ref":"#a","$defs":{"a":` + limited + `}}`:               true,
		`{"$ref":"#/$defs/a%20b","$defs":{"a b":` + limited + `}}`:  true,
		`{"$ref":"#/$defs/b","$defs":{"b":{},"a":` + limited + `}}`: false,
		`{"dependentRequired":{"a":["b"]}}`:                         false,
	} {
		s := &entity.Settings{Schema: schema, Model: entity.Model{Defaults: `{"n":0}`}}
		if err := Complete(nil, "items", s, &entity.AppModel{}); err != nil || slices.Contains(s.Unvalidated, "n") == validated {
			t.Errorf("%s: got unvalidated properties %q and error %v", schema, s.Unvalidated, err)
		}
	}
}
