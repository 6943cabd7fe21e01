package openapi

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config describes the collections that an application's configuration declares or implies. It
// generates their types without a server.
type Config struct {
	collections map[string]Collection // by canonical name
	exhaustive  bool                  // whether users cannot create other collections
}

// ParseConfig extracts the collections from a configuration, given as valid JSON. It skips invalid
// settings, because the server reports them when the configuration is deployed.
func ParseConfig(text []byte) *Config {
	var config struct {
		AutoCreate  *bool `json:"autoCreateCollections"`
		Collections map[string]json.RawMessage
	}
	_ = json.Unmarshal(text, &config)
	c := &Config{collections: map[string]Collection{}, exhaustive: len(config.Collections) > 0}
	if config.AutoCreate != nil {
		c.exhaustive = !*config.AutoCreate
	}
	var implied []string
	if c.exhaustive {
		implied = append(schema.AlwaysListed(), "notifiers", "receipts")
	}
	for _, name := range slices.Sorted(maps.Keys(config.Collections)) {
		rename := schema.DeclaredRename(name, config.Collections[name])
		typ, err := schema.Lookup(name, rename)
		if err != nil {
			continue
		}
		if rename != 0 && !typ.Default {
			implied = append(implied, rename.NameOf(typ.Collection))
		}
		declared := parseDeclaredCollection(typ, config.Collections[name])
		declared.Rename = rename
		c.collections[typ.Collection] = declared
		for _, property := range declared.Modeled {
			implied = append(implied, property.Target)
		}
	}
	for _, name := range implied {
		typ, err := schema.Of(name)
		if err == nil && c.collections[typ.Collection].Name == "" {
			c.collections[typ.Collection] = Collection{Name: typ.Collection, Type: typ.Name}
		}
	}
	return c
}

// parseDeclaredCollection describes a collection with the given settings, and skips invalid ones.
func parseDeclaredCollection(typ *schema.Type, text json.RawMessage) Collection {
	c := Collection{Name: typ.Collection, Type: typ.Name}
	var declared struct{ Schema, Stamp json.RawMessage }
	if jsontext.First(text) != '{' || json.Unmarshal(text, &declared) != nil {
		return c
	}
	if jsontext.First(declared.Schema) == '{' {
		c.Declared, c.Properties = true, declared.Schema
	}
	var settings entity.Settings
	if m, _, err := typ.ParseModel(text); err == nil {
		settings.Model = m
	}
	if stamp, err := typ.ParseStamp(declared.Stamp); err == nil && stamp != nil {
		settings.Stamp = *stamp
	}
	c.Modeled = ModeledProperties(&settings)
	return c
}

// document returns an OpenAPI document that has the collections' components, but no routes.
func (c *Config) document() []byte {
	var list []Collection
	for _, name := range slices.Sorted(maps.Keys(c.collections)) {
		list = append(list, c.collections[name])
	}
	return new(API).Application("", "/", list)
}

// Go generates a Go source file in package pkg, like the function [Go].
func (c *Config) Go(pkg string) (string, error) { return Go(c.document(), pkg) }

// TypeScript generates TypeScript declarations, like the function [TypeScript]. Because no stored
// entities reveal further properties, a type allows any property unless its schema is closed.
func (c *Config) TypeScript() (string, error) {
	all, err := parseCollections(c.document())
	if err != nil {
		return "", err
	}
	for i := range all {
		var root any
		if text, ok := c.collections[all[i].collection].Properties.(json.RawMessage); ok {
			root = decodeValue(text)
		}
		work := workBudget(maxTypeWork)
		all[i].open = !isClosed(root, root, &work)
	}
	return declareTypes(all, c.exhaustive), nil
}

// isClosed reports whether value, a part of the JSON Schema root, rejects the properties that it
// does not name. It follows only references that are JSON pointers, and returns false if in doubt.
func isClosed(root, value any, work *workBudget) bool {
	const cost = maxTypeWork / 1000 // It also ends cycles of references.
	s, _ := value.(object)
	if s == nil || s["patternProperties"] != nil || !work.spend(cost) {
		return false
	}
	if s["additionalProperties"] == false || s["unevaluatedProperties"] == false {
		return true
	}
	parts := listOf(s["allOf"])
	if to, _ := s["$ref"].(string); strings.HasPrefix(to, "#/") {
		target := root
		for key := range strings.SplitSeq(to[2:], "/") {
			parent, _ := target.(object)
			target = parent[key]
		}
		parts = append([]any{target}, parts...)
	}
	for _, keyword := range []string{"anyOf", "oneOf"} {
		branches := listOf(s[keyword])
		if len(branches) > 0 && !slices.ContainsFunc(branches, func(branch any) bool { return !isClosed(root, branch, work) }) {
			return true
		}
	}
	return slices.ContainsFunc(parts, func(part any) bool { return isClosed(root, part, work) })
}

// ModeledProperties describes the properties that the settings name.
func ModeledProperties(s *entity.Settings) map[string]Property {
	all := map[string]Property{}
	for _, name := range slices.Concat(s.Model.Public, s.Model.Choices) {
		all[name] = Property{}
	}
	if s.Model.LimitsWrites() {
		for _, name := range s.Model.Writable {
			all[name] = Property{}
		}
	}
	for _, r := range s.Model.References {
		all[r.Property] = Property{Type: "string"}
	}
	for _, path := range s.Model.Vectors {
		if !strings.Contains(path, ".") {
			all[path] = Property{Type: "string"}
		}
	}
	for m := range jsontext.Members([]byte(s.Model.Defaults)) {
		all[m.Name()] = Property{Type: all[m.Name()].Type, Default: m.Value}
	}
	for _, name := range slices.Concat(s.Model.ReadOnly, s.Model.Hidden) {
		all[name] = Property{Type: all[name].Type, Default: all[name].Default, ReadOnly: true}
	}
	for _, q := range s.Model.Sequences {
		all[q.Property] = Property{Type: "integer", ReadOnly: true}
	}
	for m := range jsontext.Members([]byte(s.Stamp)) {
		all[m.Name()] = Property{ReadOnly: true}
		if m.Value[0] == '"' {
			all[m.Name()] = Property{Type: "string", ReadOnly: true}
		}
	}
	for name, property := range all {
		property.Target = model.TargetOf(s, name)
		if model.IsList(s, name) {
			property.Type = "array"
			property.Items = &Property{Type: "string"}
		}
		all[name] = property
	}
	return all
}
