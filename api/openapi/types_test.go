package openapi_test

import (
	"encoding/json"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/openapi"
)

// TestTypes generates types for properties whose names are not valid identifiers.
func TestTypes(t *testing.T) {
	var stored openapi.Shape
	left := 1000
	stored.Add(map[string]any{"name": "ann", "last-order": 7.5, "tags": []any{"a", nil}, "size": map[string]any{"w": 1.0}, "1st": true, "Name": "x", "entity": "y", "a`b": 1.0, "*/": 2.0}, &left)
	api := openapi.API{Version: "1"}
	doc := api.Application("acme/shop", "https://api.example.com/acme/shop", []openapi.Collection{
		{Name: "entity-logs", Type: "entity", Properties: stored.Schema()},
		{Name: "items", Type: "item", Declared: true, Properties: json.RawMessage(`{"required":["price"],"properties":{
			"price":{"type":"integer"},"state":{"enum":["new","old"]},"maker":{"$ref":"#/$defs/maker"}},"$defs":{"maker":{"type":"object","properties":{"city":{"type":["string","null"]}}}}}`)},
		{Name: "empty", Type: "empty"},
		{Name: "issues", Type: "issue", Declared: true, Properties: json.RawMessage(`{"required":["team","status","title"]}`), Modeled: map[string]openapi.Property{
			"team": {Type: "string", Target: "items"}, "status": {Default: []byte(`"open"`)}, "number": {Type: "integer", ReadOnly: true},
		}},
	})
	ts, err := openapi.TypeScript(doc, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`"last-order"?: number;`, `tags?: Array<null | string>;`, `size?: { w?: number };`, `  price: number;`, `state?: "new" | "old";`,
		`maker?: { city?: string | null };`, `items: Item;`, `export interface Entity_ extends Entity {`,
		`  team: string;`, `expand: { team?: Item | null }`, `  status?: unknown;`, `  title: unknown;`, `  readonly number?: number;`,
	} {
		if !strings.Contains(ts, want) {
			t.Errorf("TypeScript without %s:\n%s", want, ts)
		}
	}
	text, err := openapi.Go(doc, "shop")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := parser.ParseFile(token.NewFileSet(), "shop.go", text, parser.AllErrors); err != nil {
		t.Errorf("%v:\n%s", err, text)
	}
	for _, want := range []string{"Price int64", "Maker *struct", "`json:\"last-order,omitempty\"`"} {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
			t.Errorf("Go without %s:\n%s", want, text)
		}
	}
	if _, err := openapi.Go(doc, "no package"); err == nil {
		t.Error("package name with a space was accepted")
	}
}

func TestRecursiveTypesAreNamed(t *testing.T) {
	doc := (&openapi.API{Version: "1"}).Application("acme/shop", "https://api.example.com/acme/shop", []openapi.Collection{
		{Name: "items", Type: "item", Declared: true, Properties: json.RawMessage(`{"properties":{"tree":{"$ref":"#/$defs/node"},"data":{"$ref":"#/$defs/json"}},"$defs":{
			"node":{"required":["left"],"properties":{"left":{"anyOf":[{"$ref":"#/$defs/node"},{"type":"null"}]},"rest":{"type":"array","items":{"$ref":"#/$defs/node"}}}},
			"json":{"anyOf":[{"type":"string"},{"type":"array","items":{"$ref":"#/$defs/json"}}]}}}`)},
	})
	ts, _ := openapi.TypeScript(doc, "")
	code, _ := openapi.Go(doc, "shop")
	for _, want := range []string{
		"tree?: Item_Node;", "export type Item_Node = { left: Item_Node | null; rest?: Array<Item_Node> };", "export type Item_Json = string | Array<Item_Json>;",
		"Tree *Item_Node", "type Item_Node struct", "Left *Item_Node", "Rest []*Item_Node", "Data any",
	} {
		if !strings.Contains(ts+code, want) {
			t.Errorf("missing %s:\n%s%s", want, ts, code)
		}
	}
}

func TestDataCollectionTakesTheBuiltInTypeName(t *testing.T) {
	ts, err := openapi.ParseConfig([]byte(`{"collections":{"events":{"builtIn":false}}}`)).TypeScript()
	if err != nil || !strings.Contains(ts, "interface BuiltInEvent ") || !strings.Contains(ts, "interface Event ") {
		t.Errorf("got %s and error %v, want Event and BuiltInEvent", ts, err)
	}
}
