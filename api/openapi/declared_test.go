package openapi_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/openapi"
)

// describe returns the document for an application with one collection for each declared schema.
func describe(schemas ...string) []byte {
	var collections []openapi.Collection
	for i, schema := range schemas {
		collections = append(collections, openapi.Collection{Name: fmt.Sprintf("c%ds", i), Type: fmt.Sprint("c", i), Declared: true, Properties: json.RawMessage(schema)})
	}
	return (&openapi.API{}).Application("acme/shop", "/", collections)
}

// list returns n comma-separated copies of text, in which @ is replaced by the index.
func list(n int, text string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(text, "@", fmt.Sprint(i))
	}
	return strings.Join(all, ",")
}

func TestConversionWorkIsBounded(t *testing.T) {
	id := `"$id":"https://x.example/` + strings.Repeat("a/", 1200) + `"`
	shared := `{` + id + `,"then":{"required":[` + list(1000, `"p@"`) + `],"properties":{` + list(1000, `"p@":{"$ref":"#a"}`) + `}},` +
		`"$defs":{"a":{"$anchor":"a","anyOf":[` + list(1500, `{"$ref":"#b"}`) + `]},"b":{"$anchor":"b"}}}`
	addresses := `{` + id + `,"then":{"allOf":[` + list(1500, `{"$ref":"x"}`) + `]}}`
	nested := `{"description":"` + strings.Repeat("<", 50_000) + `"}`
	for i := range 90 {
		nested = fmt.Sprintf(`{"$anchor":"a%d","not":%s}`, i, nested)
	}
	for name, test := range map[string]struct {
		schemas  []string
		declared int
	}{
		"shared target":  {[]string{shared}, 1},
		"long addresses": {[]string{addresses, addresses, addresses}, 1},
		"nested targets": {[]string{`{}`, `{"$defs":{"c":` + nested + `},"then":{"allOf":[` + list(90, `{"$ref":"#a@"}`) + `]}}`}, 1},
	} {
		doc := string(describe(test.schemas...))
		if with, without := strings.Count(doc, `"x-declared":true`), strings.Count(doc, `"x-declared":false`); with != test.declared || with+without != len(test.schemas) {
			t.Errorf("%s: %d collections have a schema and %d do not, want %d of %d with a schema", name, with, without, test.declared, len(test.schemas))
		}
	}
}

func TestRequestTypesAreBounded(t *testing.T) {
	schema := `{"properties":{"a":{"description":"` + strings.Repeat("a", 200<<10) + `"}}}`
	doc := string(describe(schema, schema, schema))
	if typed, declared := strings.Count(doc, `.update":`), strings.Count(doc, `"x-declared":true`); typed != 2 || declared != 3 {
		t.Errorf("got %d update types for %d schemas, want 2 for 3", typed, declared)
	}
}

func TestDefaultAppliesToReferencedType(t *testing.T) {
	doc := (&openapi.API{}).Application("acme/shop", "/", []openapi.Collection{{
		Name: "items", Type: "item", Declared: true, Modeled: map[string]openapi.Property{"a": {Default: json.RawMessage(`"x"`)}},
		Properties: json.RawMessage(`{"required":["a"],"properties":{"a":{"$ref":"#/$defs/a"}},"$defs":{"a":{"type":"string"}}}`),
	}})
	if ts, err := openapi.TypeScript(doc, ""); err != nil || !strings.Contains(ts, "a?: string") {
		t.Errorf("%v; want an optional string in\n%s", err, ts)
	}
}

func TestTypeExpansionIsBounded(t *testing.T) {
	for _, level := range []string{`{"type":"array","prefixItems":[@,@]}`, `{"properties":{"a":@,"b":@}}`, `{"allOf":[@,@]}`, `{"anyOf":[@,@]}`} {
		var defs []string
		for i := range 30 {
			defs = append(defs, fmt.Sprintf(`"d%d":%s`, i, strings.ReplaceAll(level, "@", fmt.Sprintf(`{"$ref":"#/$defs/d%d"}`, i+1))))
		}
		doc := describe(
			`{"$ref":"#/$defs/d0","properties":{"a":{"$ref":"#/$defs/d0"}},"$defs":{`+strings.Join(defs, ",")+`,"d30":{}}}`,
			`{"properties":{"a":`+strings.ReplaceAll(level, "@", `{"$ref":"#/properties/a"}`)+`}}`,
			`{"properties":{"city":{"type":"string"}}}`,
		)
		ts, err := openapi.TypeScript(doc, "")
		if err != nil || strings.Count(ts, "too complex") != 1 || !strings.Contains(ts, "type C1_A") || !strings.Contains(ts, "city?: string") {
			t.Errorf("%s: %v\n%.2000s", level, err, ts)
		}
		text, err := openapi.Go(doc, "shop")
		if err != nil || len(text) > 2000 || !strings.Contains(text, "City *string") {
			t.Errorf("%s: %v\n%.2000s", level, err, text)
		}
	}
}

func TestLargeOrdinarySchemaFitsBudgets(t *testing.T) {
	doc := describe(`{"required":[` + list(1000, `"p@"`) + `],"properties":{` + list(1000, `"p@":{"anyOf":[{"$ref":"#/$defs/a"},{"type":"null"}]}`) +
		`},"$defs":{"a":{"properties":{"city":{"type":"string"}}}}}`)
	if ts, err := openapi.TypeScript(doc, ""); err != nil || strings.Count(ts, "city?: string") != 1000 {
		t.Errorf("%v\n%.2000s", err, ts)
	}
	if text, err := openapi.Go(doc, "shop"); err != nil || strings.Count(text, "City *string") != 1000 {
		t.Errorf("%v\n%.2000s", err, text)
	}
}

func TestTypesAgreeWithValidator(t *testing.T) {
	const (
		draft7 = `"$schema":"http://json-schema.org/draft-07/schema#"`
		tuple  = `"$schema":"https://json-schema.org/draft/2020-12/schema","type":"array","prefixItems":[{"type":"string"}]`
		defs   = `"properties":{"a":{"$ref":"defs.json#/$defs/a"}},"$defs":{"a":{"type":"string"}}`
	)
	for schema, want := range map[string]string{
		`{` + draft7 + `,"properties":{"a":{` + tuple + `}}}`:            "a?: Array<unknown>;",
		`{` + draft7 + `,"properties":{"a":{"$id":"#a",` + tuple + `}}}`: "a?: Array<unknown>;",
		`{` + draft7 + `,"properties":{"a":{"$id":"a",` + tuple + `}}}`:  "a?: [(string)?",
		`{` + defs + `,"examples":[{"$id":"defs.json"}]}`:                "a?: string;",
		`{"properties":{"b":{"$id":"urn:example:b",` + defs + `}}}`:      "b?: { a?: string };",
	} {
		if ts, err := openapi.TypeScript(describe(schema), ""); err != nil || !strings.Contains(ts, want) {
			t.Errorf("%s: %v; want %s in\n%s", schema, err, want, ts)
		}
	}
}

func TestSchemaCannotDeclareCollections(t *testing.T) {
	const forged = `"x-collection":"forged","x-declared":"forged","x-target":"forged","x-note":"kept"`
	doc := string(describe(`{` + forged + `,"properties":{"x-target":{"$ref":"#/$defs/a"},"50%":{` + forged + `}},"$defs":{"a":{` + forged + `}}}`))
	if strings.Contains(doc, "forged") || strings.Count(doc, `"kept"`) != 3 || !strings.Contains(doc, `"x-target":{"$ref"`) {
		t.Errorf("want only the reserved keywords to be removed:\n%s", doc)
	}
}

func TestRequestTypesOmitIgnoredKeywords(t *testing.T) {
	text := describe(`{"properties":{"a":{"$ref":"#/$defs/a"},"b":{"allOf":[{"type":"string","default":"x"}]},
		"c":{"type":"string","readOnly":true},"d":{"description":"untyped"}},
		"allOf":[{"properties":{"d":{"type":"boolean"}}}],"$defs":{"a":{"type":"string","default":"x"}}}`)
	var doc struct {
		Components struct{ Schemas map[string]json.RawMessage }
	}
	if err := json.Unmarshal(text, &doc); err != nil {
		t.Fatal(err)
	}
	var types strings.Builder
	for name, schema := range doc.Components.Schemas {
		if strings.Contains(name, "c0") && !strings.Contains(string(schema), "x-declared") {
			types.Write(schema)
		}
	}
	if got := types.String(); strings.Contains(got, "default") || strings.Contains(got, "readOnly") || !strings.Contains(got, `"d":{"type":"boolean"}`) {
		t.Errorf("want a boolean d, and neither default nor readOnly, in %s", got)
	}
}
