package importer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// NewCollection returns the canonical name of a data collection for a collection of the source
// system. It adds the prefix "app-" to a name that has a special meaning in Trellis, such as
// events, or that an earlier call has used: Post and posts would otherwise share their rules.
func (s *Spool) NewCollection(source string) (string, error) {
	name := source
	if !schema.IsData(name, 0) {
		name = "app-" + name
	}
	for ; ; name = "app-" + name {
		t, err := schema.Of(name)
		if err != nil {
			return "", fmt.Errorf("invalid collection name %.100q: %w", source, err)
		}
		if !s.dataCollections[t.Collection] {
			s.dataCollections[t.Collection] = true
			if name != source {
				s.Note("%s is imported as %s", source, t.Collection)
			}
			return t.Collection, nil
		}
	}
}

// EntityID derives an entity ID from a record's ID in the source system. The result is
// deterministic, so that an import can be repeated.
func EntityID(system, collection, id string) entity.ID {
	return entity.HashID([]byte(system), []byte{0}, []byte(collection), []byte{0}, []byte(id))
}

// Fold returns the form in which the server compares property names and unique values.
func Fold(text string) string { return casefold.String(strings.TrimSpace(text)) }

// Properties maps the fields of a source collection to property names, so that the server neither
// drops nor changes a value. Pass every value to [Properties.Observe], then call
// [Properties.Resolve], and only then use the other methods.
type Properties struct {
	typ    *schema.Type
	added  []string
	fields map[string]*property // keyed by the name in the source system
}

type property struct {
	name       string
	exactName  string // property that holds the exact value if the server normalizes it
	mustRename bool
	normalized bool // whether the server normalizes at least one value
	quoted     bool // whether quoteIntegers changes at least one value
	isPoint    bool
}

// Point is a geographic location.
type Point struct {
	Latitude  json.Number `json:"latitude"`
	Longitude json.Number `json:"longitude"`
}

// NewProperties returns an empty mapping for a valid collection. The remaining arguments name the
// properties that the importer adds, which are therefore not available to fields.
func NewProperties(collection string, added ...string) *Properties {
	t, _ := schema.Of(collection)
	if t.Grantee == schema.User {
		added = append(added, "activated", "confirmed", "disabled", "deactivated", "proven")
	}
	return &Properties{typ: t, added: added, fields: map[string]*property{}}
}

// Observe records that a record has the given field and value. The value may be nil.
func (p *Properties) Observe(field string, value any) {
	f := p.fields[field]
	if f == nil {
		// A user's field named Email must not become the address with which the user signs in.
		isAlias := p.typ.Grantee == schema.User && casefold.Contains(p.typ.Aliases, field) && !slices.Contains(p.typ.Aliases, field)
		f = &property{mustRename: schema.DroppedOnUpdate(field) || p.typ.Secret(field) || casefold.Contains(p.added, field) || isAlias}
		p.fields[field] = f
	}
	_, isPoint := value.(Point)
	f.isPoint = f.isPoint || isPoint
	f.quoted = f.quoted || quoteIntegers(value) != nil
	f.mustRename = f.mustRename || p.converts(field, value)
	f.normalized = f.normalized || p.normalizes(field, value)
}

// converts reports whether the server would reject the value, change its type or replace it.
func (p *Properties) converts(name string, value any) bool {
	class := p.typ.Class(name)
	isTimestamp := casefold.Equal(name, "timestamp")
	if class == schema.Undeclared && !isTimestamp {
		return false
	}
	raw, err := json.Marshal(value)
	if err != nil {
		return false // The record is rejected when it is encoded.
	}
	if number, err := strconv.ParseFloat(string(raw), 64); err == nil && isTimestamp {
		return number <= 0 // The server substitutes the current time.
	}
	converted, err := schema.Convert(name, class, raw)
	return err != nil || !bytes.Equal(converted, raw)
}

// normalizes reports whether the server would store an equivalent value with a different spelling.
func (p *Properties) normalizes(name string, value any) bool {
	if text, ok := value.(string); ok {
		return casefold.Contains(p.typ.Unique, name) && text != strings.TrimSpace(text)
	}
	if !casefold.Equal(name, "location") {
		return false
	}
	var members map[string]any
	raw, _ := json.Marshal(value)
	if json.Unmarshal(raw, &members) != nil || len(members) != 2 {
		return false
	}
	_, hasLatitude := members["latitude"].(float64)
	_, hasLongitude := members["longitude"].(float64)
	return !hasLatitude || !hasLongitude
}

// quoteIntegers returns value as JSON, with a string in place of each integer that the server would
// reject as ambiguous. It returns nil if there is no such integer.
func quoteIntegers(value any) (quoted json.RawMessage) {
	raw, _ := json.Marshal(value) // An invalid value is reported when its entity is encoded.
	copied := 0
	for start, digits := range jsontext.Numbers(raw) {
		end := start + len(digits)
		if start > 0 && raw[start-1] == '-' {
			start--
		}
		if text := string(raw[start:end]); entity.IsAmbiguousInteger(text) {
			quoted = strconv.AppendQuote(append(quoted, raw[copied:start]...), text)
			copied = end
		}
	}
	if quoted == nil {
		return nil
	}
	return append(quoted, raw[copied:]...)
}

// Resolve assigns the property names, and notes each renamed field in the spool's report.
func (p *Properties) Resolve(s *Spool) {
	taken := map[string]bool{}
	claim := func(name string) bool {
		free := !taken[casefold.String(name)]
		taken[casefold.String(name)] = true
		return free
	}
	// Property names ignore case. If fields differ only in case, the one with the most lowercase
	// letters at its start keeps its name.
	fields := slices.SortedFunc(maps.Keys(p.fields), func(a, b string) int { return cmp.Compare(b, a) })
	var points []*property
	for _, field := range fields {
		f := p.fields[field]
		if !f.mustRename && claim(field) {
			f.name = field
		}
		if f.isPoint {
			points = append(points, f)
		}
	}
	if len(points) == 1 && claim("location") {
		points[0].name = "location" // Only this property supports distance queries.
	}
	original := func(name string) string {
		for {
			first, size := utf8.DecodeRuneInString(name)
			name = "original" + string(unicode.ToUpper(first)) + name[size:]
			if claim(name) {
				return name
			}
		}
	}
	for _, field := range fields {
		f := p.fields[field]
		if f.name == "" {
			f.name = original(field)
		}
		if f.name != field {
			s.Note("%s: %s is imported as %s", p.typ.Collection, field, f.name)
		}
		if f.quoted {
			s.Note("%s: integers beyond 64 bits in %s are imported as strings", p.typ.Collection, field)
		}
		if f.normalized {
			f.exactName = original(field)
			s.Note("%s: Trellis normalizes some values of %s; %s holds the exact values", p.typ.Collection, field, f.exactName)
		}
	}
}

// Fields returns the sorted names of the observed fields.
func (p *Properties) Fields() []string { return slices.Sorted(maps.Keys(p.fields)) }

// Name returns the property name of a field, or "" if the field was not observed.
func (p *Properties) Name(field string) string {
	if f := p.fields[field]; f != nil {
		return f.name
	}
	return ""
}

// Names returns the names of all properties that can hold values of the given fields.
func (p *Properties) Names(fields ...string) (names []string) {
	for _, field := range fields {
		if f := p.fields[field]; f != nil {
			names = append(names, f.name)
			if f.exactName != "" {
				names = append(names, f.exactName)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Set stores the value of an observed field in the properties of an entity.
func (p *Properties) Set(properties map[string]any, field string, value any) {
	f := p.fields[field]
	if f.quoted {
		if text := quoteIntegers(value); text != nil {
			value = text
		}
	}
	properties[f.name] = value
	if f.normalized && p.normalizes(field, value) {
		properties[f.exactName] = value
	}
}
