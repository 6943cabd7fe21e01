package transfer

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// The column types that correspond to the declared types of properties.
var (
	classTypes = map[schema.Class]rows.Type{
		schema.String: rows.String, schema.Integer: rows.Number, schema.Boolean: rows.Boolean, schema.Label: rows.String | rows.Structured,
	}
	schemaTypes = map[validation.Types]rows.Type{
		validation.Strings: rows.String, validation.Numbers: rows.Number, validation.Booleans: rows.Boolean, validation.Containers: rows.Structured,
	}
)

// declareColumns implements [rows.Config.Declare] with the stored entities, the built-in
// declarations of the collection, its schema and its references.
func (s *importStep) declareColumns(ctx context.Context, columns []rows.Column) error {
	if err := s.checkKeyColumns(columns); err != nil {
		return err
	}
	// The sample is taken only once, so that all rows get the same types.
	if len(s.StoredTypes) != len(columns) {
		if err := s.sampleColumns(ctx, columns); err != nil {
			return err
		}
	}
	settings, _, err := storage.SettingsByName(s.file.view, s.file.app, s.typ.Collection)
	if err != nil {
		return err
	}
	session := s.h.schemas.Start(ctx)
	defer session.Close()
	for i := range columns {
		c := &columns[i]
		c.Stored = s.StoredTypes[i]
		if stored, ok := s.StoredNames[i]; ok {
			c.Name, c.IsFlat = stored.Name, stored.IsFlat
		}
		if strings.Contains(casefold.String(c.Name), ".notifier.") { // Usergrid gives push tokens such names.
			c.IsFlat = true
		}
		if declared, ok := classTypes[s.typ.Class(c.Name)]; ok {
			c.Type = declared
		}
		if folded := casefold.String(c.Name); slices.Contains(s.typ.Unique, folded) {
			c.Name = folded
		}
		if settings.Schema != "" && !schema.Dropped(c.Name) && !c.IsSkipped {
			if err := applySchema(session, settings.Schema, c); err != nil {
				return err
			}
		}
		if r := s.references.find(c.Name); r != nil && r.List {
			c.Type = rows.String | rows.Structured
			c.Stored = 0
		} else if r != nil {
			c.Type = rows.String
		}
	}
	return nil
}

// applySchema restricts a column to the types that a schema allows, and adopts its spelling.
func applySchema(session *validation.Session, schemaText string, c *rows.Column) error {
	property, err := session.Property(schemaText, c.Name, c.IsPath())
	if err != nil {
		return err
	}
	var allowed rows.Type
	for schemaType, columnType := range schemaTypes {
		if property.Types&schemaType != 0 {
			allowed |= columnType
		}
	}
	c.Name = property.Name
	c.IsFlat = !property.IsPath
	switch {
	case allowed == 0 && property.Types&validation.Times != 0:
		c.Type = rows.Instant
	case allowed == 0 && property.Types&validation.Dates != 0:
		c.Type = rows.Date
	case property.Types&(validation.Dates|validation.Times) != 0:
		c.Type = cmp.Or(c.Type&(allowed|rows.String), c.Type)
	default:
		c.Type = cmp.Or(c.Type&allowed, c.Type)
	}
	return nil
}

// checkKeyColumns returns an error unless a column or a constant provides each property of the key.
func (s *importStep) checkKeyColumns(columns []rows.Column) error {
	for _, name := range s.Key {
		isKey := func(c rows.Column) bool {
			r := s.references.find(c.Name)
			return !c.IsSkipped && (casefold.Equal(c.Name, name) || (r != nil && casefold.Equal(r.Property, name)))
		}
		_, isConstant := jsontext.Find([]byte(cmp.Or(s.Mapping.Constants, "{}")), name)
		isOptional := name == "owner" && slices.Equal(s.Key, ownedNameKey)
		if !slices.ContainsFunc(columns, isKey) && !isOptional && !isConstant {
			return fault.New(fault.IllegalArgument, "header of the file must have the column %.100q of the key", name)
		}
	}
	return nil
}

// storedName is the spelling that stored entities have for a column. It is stored in tasks, so its
// JSON field names must not change.
type storedName struct {
	Name   string `json:"Name"`
	IsFlat bool   `json:"IsFlat,omitempty"`
}

// sampleColumns sets s.StoredTypes and s.StoredNames from the first page of the collection.
func (s *importStep) sampleColumns(ctx context.Context, columns []rows.Column) error {
	set, err := s.h.newResultSet(s.file.view, s.file.app, s.Collection, "")
	if err != nil {
		return err
	}
	positions := map[string]int{} // by case-folded name; -1 for an object that contains columns
	for i, c := range columns {
		name := casefold.String(c.Name)
		if c.IsSkipped || schema.Dropped(name) {
			continue
		}
		positions[name] = i
		for end := strings.LastIndexByte(name, '.'); end > 0 && c.IsPath(); end = strings.LastIndexByte(name[:end], '.') {
			if _, exists := positions[name[:end]]; !exists {
				positions[name[:end]] = -1
			}
		}
	}
	types := make([]rows.Type, len(columns))
	s.StoredNames = map[int]storedName{}
	var sample func(object []byte, prefix string)
	sample = func(object []byte, prefix string) {
		for m := range jsontext.Members(object) {
			name := storedName{Name: prefix + m.Name(), IsFlat: strings.Contains(m.Name(), ".")}
			i, exists := positions[casefold.String(name.Name)]
			switch {
			case !exists || jsontext.IsEmpty(m.Value):
			case i >= 0:
				differs := name.Name != columns[i].Name || (name.IsFlat && columns[i].IsPath())
				if types[i] == 0 && differs && (prefix == "" || !name.IsFlat) {
					s.StoredNames[i] = name
				}
				types[i] |= rows.StoredType(m.Value)
			case m.Value[0] == '{':
				sample(m.Value, name.Name+".")
			}
		}
	}
	_, err = set.page(ctx, "", func(e *entity.Entity) error {
		sample(e.JSON, "")
		return nil
	})
	s.StoredTypes = types
	return err
}
