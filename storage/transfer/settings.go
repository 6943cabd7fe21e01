package transfer

import (
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// SettingsOf converts a collection's stored settings to the export format.
func SettingsOf(s *entity.Settings) *Settings {
	fields := s.Plan.FieldsSetting()
	exported := &Settings{Fields: marshalStrings(fields), QueueIndex: s.QueueIndex, IndexConsistency: s.IndexConsistency, Stamp: json.RawMessage(s.Stamp), Schema: json.RawMessage(s.Schema)}
	exported.Times = s.Times
	if (s.Rules != entity.RowRules{}) {
		rules := make(map[string]string)
		for i := range s.Rules {
			if s.Rules[i].Tree != "" {
				rules[entity.RuleNames[i]] = s.Rules[i].Text
			}
		}
		exported.Rules = marshalStrings(rules)
	}
	for i := range s.Plan.Composites {
		var properties []string
		for _, key := range s.Plan.Composites[i].Keys {
			if key.Desc {
				key.Property += " desc"
			}
			properties = append(properties, key.Property)
		}
		exported.Indexes = append(exported.Indexes, properties)
	}
	return exported
}

// marshalStrings returns the JSON encoding of a string, or of a map or slice of strings.
func marshalStrings(value any) json.RawMessage {
	text, err := json.Marshal(value)
	if err != nil { // Encoding strings cannot fail.
		panic(err)
	}
	return text
}

// FieldList parses the Fields setting, which specifies whether all properties, no properties or a
// list of properties are indexed. It returns an IllegalArgument error if the setting is invalid.
func (s *Settings) FieldList() (all, none bool, list []string, err error) {
	var word string
	switch {
	case len(s.Fields) == 0:
		return true, false, nil, nil
	case json.Unmarshal(s.Fields, &word) == nil && word == "all":
		return true, false, nil, nil
	case json.Unmarshal(s.Fields, &word) == nil && word == "none":
		return false, true, nil, nil
	case json.Unmarshal(s.Fields, &list) == nil && len(list) <= entity.MaxFields:
		return false, false, list, nil
	}
	return false, false, nil, fault.New(fault.IllegalArgument, "fields must be \"all\", \"none\" or an array of at most %d properties", entity.MaxFields)
}

// Composites parses the composite index definitions. It returns an IllegalArgument error if there
// are too many indexes or an index has an invalid number of properties.
func (s *Settings) Composites() (list [][]entity.CompositeKey, err error) {
	if len(s.Indexes) > entity.MaxComposites {
		return nil, fault.New(fault.IllegalArgument, "too many composite indexes: %d (maximum %d)", len(s.Indexes), entity.MaxComposites)
	}
	for _, properties := range s.Indexes {
		var composite []entity.CompositeKey
		for _, text := range properties {
			name, desc := strings.CutSuffix(text, " desc")
			composite = append(composite, entity.CompositeKey{Property: name, Desc: desc})
		}
		if len(composite) < entity.MinCompositeKeys || len(composite) > entity.MaxCompositeKeys {
			return nil, fault.New(fault.IllegalArgument, "composite index must have %d to %d properties (got %d)", entity.MinCompositeKeys, entity.MaxCompositeKeys, len(composite))
		}
		list = append(list, composite)
	}
	return list, nil
}
