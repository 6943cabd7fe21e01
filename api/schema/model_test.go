package schema

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestStateMachineKnowsTheBuiltInCollections(t *testing.T) {
	for name := range defaults {
		if !entity.IsBuiltIn(name) {
			t.Errorf("entity.IsBuiltIn(%q) is false", name)
		}
	}
}

// FuzzModelSettings checks that valid data modeling settings survive storage and formatting.
func FuzzModelSettings(f *testing.F) {
	f.Add([]byte(`{"readOnly":["a"],"hidden":["b"],"defaults":{"a":[1]},"uniqueName":false,"unique":[["owner","name"]]}`))
	f.Add([]byte(`{"immutable":["p"],"references":{"p":{"collection":"project","onDelete":"cascade","match":["t"]}},"sequences":{"n":{"per":"p"}}}`))
	f.Add([]byte(`{"public":[],"unique":[[]],"references":{"":{}}}`))
	typ, _ := Of("items")
	f.Fuzz(func(t *testing.T, text []byte) {
		if !json.Valid(text) {
			return
		}
		s, err := entity.DefaultSettings(), error(nil)
		if s.Model, _, err = typ.ParseModel(text); err != nil || model.Complete(nil, typ.Collection, &s, &entity.AppModel{}) != nil {
			return
		}
		s.Modeled = true
		stored, err := entity.DecodeSettings(entity.AppendSettings(nil, &s))
		if err != nil {
			t.Fatal(err)
		}
		formatted, err := json.Marshal(FormatModel(typ.Collection, &stored.Model))
		if err != nil {
			t.Fatal(err)
		}
		again, _, err := typ.ParseModel(formatted)
		if err != nil || !reflect.DeepEqual(again.References, stored.Model.References) || !reflect.DeepEqual(again.Keys, stored.Model.Keys) {
			t.Errorf("%s was formatted as %s: %v", text, formatted, err)
		}
	})
}
