package schema

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// ParseSettings parses an update to the settings of a collection of type t. The text argument is
// the request body, or nil if there is none. If a row-level rule refers to a group, ParseSettings
// looks it up with the given [GroupFinder].
//
// In the result, a setting that the body omits is nil, and a setting that is JSON null has its
// default value. The collection's JSON Schema is ignored, because api/internal/ext/validation
// handles it.
//
// ParseSettings returns a NullArgument, JSONMapping or IllegalArgument error for invalid settings,
// or an error from [Type.ParseRules] or [Type.ParseStamp].
func (t *Type) ParseSettings(text []byte, group GroupFinder) (op command.PutSettings, err error) {
	switch {
	case text == nil:
		return op, fault.New(fault.NullArgument, "settings are required")
	case jsontext.First(text) != '{':
		return op, fault.New(fault.JSONMapping, "settings must be a JSON object")
	}
	if err := checkSettings(text); err != nil {
		return op, err
	}
	var body struct {
		Fields              json.RawMessage           `json:"fields"`
		Indexes             nullable[[]declaredIndex] `json:"indexes"`
		QueueIndex          nullable[string]          `json:"queueIndex"`
		IndexConsistency    nullable[string]          `json:"indexConsistency"`
		AuthoritativeRegion nullable[string]          `json:"authoritativeRegion"`
		Region              nullable[string]          `json:"region"`
		Rules               json.RawMessage           `json:"rules"`
		Stamp               json.RawMessage           `json:"stamp"`
	}
	if err := json.Unmarshal(text, &body); err != nil {
		var typeErr *json.UnmarshalTypeError
		if errors.As(err, &typeErr) && typeErr.Field != "" {
			return op, fault.New(fault.IllegalArgument, "malformed settings: %.100q has the wrong JSON type", typeErr.Field)
		}
		return op, fault.New(fault.IllegalArgument, "malformed settings: a value has the wrong JSON type")
	}
	op.Collection = t.Collection
	if body.Fields != nil {
		if op.Fields, err = t.parseFields(body.Fields); err != nil {
			return op, err
		}
	}
	if body.Indexes.value != nil {
		if op.Composites, err = parseComposites(*body.Indexes.value); err != nil {
			return op, err
		}
	}
	if op.Rules, err = t.ParseRules(body.Rules, group); err != nil {
		return op, err
	}
	if op.Stamp, err = t.ParseStamp(body.Stamp); err != nil {
		return op, err
	}
	op.QueueIndex = oneOf(body.QueueIndex.value, "config", "async", "direct")
	op.IndexConsistency = oneOf(body.IndexConsistency.value, "strict", "latest")
	op.Region = body.AuthoritativeRegion.value
	if op.Region == nil {
		op.Region = body.Region.value
	}
	if op.Region != nil && *op.Region != "" {
		return op, fault.New(fault.NullArgument, "unknown region %.100q", *op.Region)
	}
	return op, nil
}

// Limits that apply before a setting is decoded.
const (
	maxIndexesBytes = 128 << 10
	maxListedFields = 10 * entity.MaxFields // includes repeated names
)

// CountElements returns the length of a JSON array, or 0 for any other value. Use it to check a
// limit before decoding, because a request reserves no memory for the elements of its arrays.
func CountElements(value []byte) (n int) {
	for range jsontext.Elements(value) {
		n++
	}
	return n
}

// nullable is a setting that distinguishes an absent JSON field from a null one. Its pointer is nil
// if the field is absent, and points to a zero value if the field is null.
type nullable[T any] struct{ value *T }

// UnmarshalJSON implements [json.Unmarshaler].
func (n *nullable[T]) UnmarshalJSON(text []byte) error {
	n.value = new(T)
	return json.Unmarshal(text, n.value)
}

// declaredIndex lists the properties of a composite index. In JSON, it is either an array of
// properties or an index object as it appears in a settings response. The status fields of such an
// object are ignored.
type declaredIndex []string

// UnmarshalJSON implements [json.Unmarshaler].
func (d *declaredIndex) UnmarshalJSON(text []byte) error {
	if jsontext.First(text) != '{' {
		return json.Unmarshal(text, (*[]string)(d))
	}
	var index struct {
		Properties []string `json:"properties"`
		State      string   `json:"state"`
		Entries    uint64   `json:"entries"`
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&index)
	*d = index.Properties
	return err
}

// checkSettings rejects unknown settings, because a typo could otherwise leave a collection without
// its intended rules. It accepts the read-only fields of a settings response, so that clients can
// send a response back unchanged.
func checkSettings(text []byte) error {
	settings := []string{"fields", "indexes", "rules", "stamp", "schema", "queueIndex", "indexConsistency", "authoritativeRegion", "region"}
	for _, s := range modelSettings {
		settings = append(settings, s.name)
	}
	ignored := []string{"status", "times", "lastUpdated", "lastUpdateBy", "lastReindexed", "access_token"}
	var seen []string
	for m := range jsontext.Members(text) {
		name := m.Name()
		is := func(known string) bool { return strings.EqualFold(known, name) }
		if slices.ContainsFunc(seen, is) {
			return fault.New(fault.IllegalArgument, "duplicate setting %s", name)
		}
		if is("indexes") && len(m.Value) > maxIndexesBytes {
			return fault.New(fault.IllegalArgument, "indexes must be at most %d bytes long", maxIndexesBytes)
		}
		if slices.ContainsFunc(settings, is) || slices.ContainsFunc(ignored, is) {
			seen = append(seen, name)
			continue
		}
		if err := fault.CheckKnown("setting", name, settings...); err != nil {
			return err
		}
	}
	return nil
}

// oneOf returns value unchanged if it is nil, empty or listed in allowed. Otherwise it returns the
// first allowed value.
func oneOf(value *string, allowed ...string) *string {
	if value != nil && *value != "" && !slices.Contains(allowed, *value) {
		return &allowed[0]
	}
	return value
}

func (t *Type) parseFields(raw json.RawMessage) (*command.Fields, error) {
	var word string
	var list []string
	switch {
	case string(raw) == "null", json.Unmarshal(raw, &word) == nil && strings.EqualFold(word, "all"):
		return &command.Fields{All: true}, nil
	case json.Unmarshal(raw, &word) == nil && strings.EqualFold(word, "none"):
		return &command.Fields{None: true}, nil
	case CountElements(raw) > maxListedFields:
		return nil, fault.New(fault.IllegalArgument, "fields must list at most %d properties", entity.MaxFields)
	case json.Unmarshal(raw, &list) == nil:
		return &command.Fields{List: list, Declared: t.Declared()}, nil
	}
	return nil, fault.New(fault.IllegalArgument, "fields must be \"all\", \"none\" or an array of property names")
}

// parseComposites parses the declarations of composite indexes.
func parseComposites(declared []declaredIndex) (*[][]entity.CompositeKey, error) {
	all := make([][]entity.CompositeKey, 0, len(declared))
	if len(declared) > entity.MaxComposites {
		return nil, fault.New(fault.IllegalArgument, "collection must have at most %d composite indexes (got %d)", entity.MaxComposites, len(declared))
	}
	for _, properties := range declared {
		var composite []entity.CompositeKey
		for _, text := range properties {
			words := strings.Fields(text)
			key := entity.CompositeKey{}
			switch {
			case len(words) == 1, len(words) == 2 && strings.EqualFold(words[1], "asc"):
			case len(words) == 2 && strings.EqualFold(words[1], "desc"):
				key.Desc = true
			default:
				return nil, fault.New(fault.IllegalArgument, "invalid index key %.100q: must be a property name, optionally followed by asc or desc", text)
			}
			key.Property = casefold.String(words[0])
			composite = append(composite, key)
		}
		if len(composite) < entity.MinCompositeKeys || len(composite) > entity.MaxCompositeKeys {
			return nil, fault.New(fault.IllegalArgument, "composite index must have %d to %d properties (got %d)", entity.MinCompositeKeys, entity.MaxCompositeKeys, len(composite))
		}
		all = append(all, composite)
	}
	return &all, nil
}
