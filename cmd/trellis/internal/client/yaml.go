package client

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// YAMLEntry is a key of a YAML mapping and its value.
type YAMLEntry struct {
	Key   string
	Value *yaml.Node
	// Position is the node at which the entry is written: its key, or its value if it was merged.
	Position *yaml.Node
}

// YAMLEntries returns the entries of a mapping in the order of the file, including those that a
// merge key (<<) supplies. It returns an error that names the file if a key is repeated or is not
// a string.
func YAMLEntries(file string, mapping *yaml.Node) ([]YAMLEntry, error) {
	keys := map[string]*yaml.Node{}
	for i := 0; i < len(mapping.Content); i += 2 {
		key := mapping.Content[i]
		isString := key.Kind == yaml.ScalarNode && key.ShortTag() != "!!null"
		if !isString || keys[key.Value] != nil {
			return nil, fmt.Errorf("%s:%d: key %.100q must be a string that appears only once", file, key.Line, key.Value)
		}
		keys[key.Value] = key
	}
	var values map[string]yaml.Node
	if err := mapping.Decode(&values); err != nil {
		return nil, fmt.Errorf("%s:%d: cannot merge mappings: %s", file, mapping.Line, EscapeLine(err.Error()))
	}
	entries := make([]YAMLEntry, 0, len(values))
	for key, value := range values {
		entries = append(entries, YAMLEntry{Key: key, Value: &value, Position: cmp.Or(keys[key], &value)})
	}
	slices.SortFunc(entries, func(a, b YAMLEntry) int {
		return cmp.Or(a.Position.Line-b.Position.Line, a.Position.Column-b.Position.Column, strings.Compare(a.Key, b.Key))
	})
	return entries, nil
}

// IsExtensionKey reports whether a top-level key only holds values for aliases, as in a Compose
// file.
func IsExtensionKey(key string) bool { return strings.HasPrefix(key, "x-") }
