package openapi

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

var bundleSeeds = []string{
	`true`,
	`{"properties":{"a":{"$ref":"#"},"b":{"$ref":"#/$defs/missing"},"c":{"$ref":"https://example.org/c"}}}`,
	`{"$ref":"#/$defs/a","$defs":{"a":{"allOf":[{"$ref":"#/$defs/b"}]},"b":{"required":["c"],"properties":{"c":{"$ref":"#x"},"d":{"$anchor":"x","type":"array"}}}}}`,
	`{"$schema":"http://json-schema.org/draft-04/schema#","properties":{"a":{"id":"a","items":[{}],"exclusiveMinimum":true},"b":{"$ref":"a#/items/0"}}}`,
}

// FuzzBundle verifies that every reference in a converted schema has a target.
func FuzzBundle(f *testing.F) {
	for _, seed := range bundleSeeds {
		f.Add([]byte(seed))
	}
	references := regexp.MustCompile(`[{,]"\$ref":"([^"]*)"`)
	f.Fuzz(func(t *testing.T, text []byte) {
		work := workBudget(maxBundledBytes)
		root, defs := bundle(text, "def.", nameSet{}, &work)
		create, update := inputSchemas(root, defs, nil)
		for _, m := range references.FindAllSubmatch(encode([]any{root, defs, create, update}), -1) {
			if defs[strings.TrimPrefix(string(m[1]), "#/components/schemas/")] == nil {
				t.Errorf("reference %s has no target", m[1])
			}
		}
	})
}

// TestGoTypesCompile type-checks the Go code for schemas with references, unions and awkward names.
func TestGoTypesCompile(t *testing.T) {
	schema := json.RawMessage(`{"$ref":"#/$defs/root","$defs":{"size":{"enum":["s","l"]},"place":{"properties":{"city":{"type":"string"}},"required":["city"]},"root":{"properties":{
		"to":{"anyOf":[{"$ref":"#/$defs/place"},{"type":"null"}]},"size":{"allOf":[{"$ref":"#/$defs/size"}]},"a-b":true,"a_b":true,"名前":true,"it's":true,"entity":true}}}}`)
	var collections []Collection
	for _, name := range []string{"a-b", "a_b", "ab", "1", "注文", "type", "-entity", "a\nb"} {
		collections = append(collections, Collection{Name: name + "s", Type: name, Declared: true, Properties: schema})
	}
	text, err := Go((&API{}).Application("acme/shop", "/", collections), "shop")
	if err != nil {
		t.Fatal(err)
	}
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "shop.go", text, 0)
	if err == nil {
		_, err = new(types.Config).Check("shop", files, []*ast.File{file}, nil)
	}
	if err != nil {
		t.Fatalf("%v:\n%s", err, text)
	}
	for _, want := range []string{"To *struct { City string", "Size *string", `property "it's" has no field`} {
		if n := strings.Count(strings.Join(strings.Fields(text), " "), want); n != len(collections) {
			t.Errorf("%s appears %d times, want %d:\n%s", want, n, len(collections), text)
		}
	}
}
