package rule

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// These constants limit the size of a [Stamp].
const (
	MaxStamped   = 8    // maximum number of properties in a stamp
	MaxStampText = 4096 // maximum length of a stamp's JSON, in bytes
)

// A Stamp is a set of server-assigned properties. The server adds them to every entity created by a
// caller who is subject to row-level rules. Such callers cannot change these properties afterward.
type Stamp struct{ properties []stampedProperty }

// stampedProperty is the name and value of one server-assigned property.
type stampedProperty struct {
	name, folded string
	value        []byte // JSON value of the property; nil means that the value is the calling user's UUID
}

// ParseStamp parses a compact JSON object that maps property names to strings, numbers, booleans or
// "${user}". An empty string produces an empty stamp. Stamps are stored in the same format.
func ParseStamp(text string) (*Stamp, error) {
	s := new(Stamp)
	if text == "" {
		return s, nil
	}
	if len(text) > MaxStampText {
		return nil, fault.New(fault.IllegalArgument, "stamp must be at most %d bytes long (got %d)", MaxStampText, len(text))
	}
	members := jsontext.NewObject([]byte(text))
	for m, ok := members.Next(); ok; m, ok = members.Next() {
		p := stampedProperty{name: m.Name(), folded: m.Folded(), value: bytes.Clone(m.Value)}
		word, isString := m.Text()
		switch {
		case len(s.properties) == MaxStamped:
			return nil, fault.New(fault.IllegalArgument, "stamp must have at most %d properties", MaxStamped)
		case p.folded == "" || strings.Contains(p.folded, "."):
			return nil, fault.New(fault.IllegalArgument, "cannot stamp %.100q: only top-level properties can be stamped", p.name)
		case s.has(p.folded):
			return nil, fault.New(fault.IllegalArgument, "duplicate property %.100q in stamp", p.name)
		case jsontext.IsEmpty(m.Value), m.Value[0] == '{', m.Value[0] == '[':
			return nil, fault.New(fault.IllegalArgument, "stamp value of property %.100q must be a string, a number, a boolean or \"${user}\"", p.name)
		case isString && casefold.Equal(word, ql.User.String()):
			p.value = nil
		case isString && strings.HasPrefix(word, "${"):
			return nil, fault.New(fault.IllegalArgument, "stamp of property %.100q uses the unknown variable %.100q; only \"${user}\" is supported", p.name, word)
		}
		s.properties = append(s.properties, p)
	}
	return s, members.Err()
}

func (s *Stamp) has(folded string) bool {
	for i := range s.properties {
		if s.properties[i].folded == folded {
			return true
		}
	}
	return false
}

// Empty reports whether the stamp has no properties.
func (s *Stamp) Empty() bool { return len(s.properties) == 0 }

// Len returns the number of properties in the stamp.
func (s *Stamp) Len() int { return len(s.properties) }

// Names returns the names of the stamp's properties in their original case.
func (s *Stamp) Names() (names []string) {
	for i := range s.properties {
		names = append(names, s.properties[i].name)
	}
	return names
}

// Folded returns the case-folded names of the stamp's properties.
func (s *Stamp) Folded() (names []string) {
	for i := range s.properties {
		names = append(names, s.properties[i].folded)
	}
	return names
}

// Apply adds the stamp's properties to the compact JSON of a new entity and returns the result. It
// returns an Unauthorized error if the object already contains one of those properties with a
// different value.
func (s *Stamp) Apply(object []byte, c *Caller) ([]byte, error) {
	for i := range s.properties {
		p := &s.properties[i]
		value := p.value
		if value == nil && !c.User.IsZero() {
			value = []byte(`"` + c.User.String() + `"`)
		}
		sent := valuesOf(object, p.folded)
		for _, v := range sent {
			if value == nil || !EqualValues(v, value) {
				return nil, p.immutableError()
			}
		}
		if len(sent) == 0 && value != nil {
			object = setProperty(object, p.name, value)
		}
	}
	return object, nil
}

// ValidateUpdate returns an Unauthorized error if an update changes any of the stamp's properties.
// It compares the new version of the entity with the stored version, not with the values in the
// stamp. Both arguments must be compact JSON.
func (s *Stamp) ValidateUpdate(stored, written []byte) error {
	for i := range s.properties {
		p := &s.properties[i]
		before := valuesOf(stored, p.folded)
		after := valuesOf(written, p.folded)
		if len(before) != len(after) {
			return p.immutableError()
		}
		for k := range before {
			if !EqualValues(before[k], after[k]) {
				return p.immutableError()
			}
		}
	}
	return nil
}

func (p *stampedProperty) immutableError() error {
	return fault.Replicated(fault.Unauthorized, "The property %.100q is set by the server, and cannot be changed", p.name)
}

// valuesOf returns all values of a property in a JSON object, ignoring the case of the name. It
// omits null and empty strings, which represent a missing value.
func valuesOf(object []byte, folded string) (values [][]byte) {
	for m := range jsontext.Members(object) {
		if !jsontext.IsEmpty(m.Value) && m.Is(folded) {
			values = append(values, m.Value)
		}
	}
	return values
}

// setProperty appends a property to a JSON object and removes any existing members with the same
// name.
func setProperty(object []byte, name string, value []byte) []byte {
	key, err := json.Marshal(name)
	if err != nil { // Marshaling a string never fails.
		panic(err)
	}
	b := jsontext.BuildObject(make([]byte, 0, len(object)+len(key)+len(value)+2))
	folded := casefold.String(name)
	for m := range jsontext.Members(object) {
		if !m.Is(folded) {
			b.Key(m.Key).Raw(m.Value)
		}
	}
	b.Key(key).Raw(value)
	return b.Finish()
}

// EqualValues reports whether two JSON values are equivalent. UUIDs and numbers are compared by
// value, and other strings must match exactly.
func EqualValues(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	if a[0] == '"' && b[0] == '"' {
		if max(len(a), len(b)) > 16*min(len(a), len(b)) {
			// Escape sequences cannot account for such a large difference in length, so the strings
			// are unequal and need not be decoded.
			return false
		}
		textA := jsontext.Unquote(a)
		textB := jsontext.Unquote(b)
		idA, aIsID := entity.ParseID(textA)
		idB, bIsID := entity.ParseID(textB)
		return textA == textB || (aIsID && bIsID && idA == idB)
	}
	number, ok := entity.ParseNumber(string(a))
	otherNumber, otherOK := entity.ParseNumber(string(b))
	return ok && otherOK && number == otherNumber
}
