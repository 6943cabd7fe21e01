package document

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Purpose specifies whether a body creates or updates an entity. It determines how empty values are
// treated and which properties are omitted.
type Purpose byte

// These constants are the valid values of [Purpose].
const (
	ForCreate Purpose = iota // properties that are null or "" are omitted
	ForUpdate                // properties that are null or "" are kept as null, which removes them from the entity
)

// Property is one top-level property after normalization.
type Property struct {
	Key   string // decoded name, in the letter case of its first occurrence
	quote []byte // name encoded as a JSON string
	Value []byte // value as compact JSON
	Empty bool
}

// Document is a normalized request body.
type Document struct {
	Properties []Property     // values may be modified in place; use Set to add a property
	byKey      map[string]int // index into Properties by case-folded name; nil for small documents
	hasMembers bool           // whether the body had any fields, including ignored ones
	system     []Property     // the "uuid", "created" and "modified" properties, as sent by the client
	secrets    []Property     // user credentials, as sent by the client

	// Ignored lists the members of a strict body that the write does not store as they were sent. The
	// names of system properties are lowercase.
	Ignored []Property
	strict  bool
}

// Normalize converts a JSON object to a document of type t. The input must have passed
// wire.CheckJSON. A "timestamp" property that is zero or negative is replaced with the now
// argument.
//
// As in Usergrid, names that differ only in case are merged, and the members of a location are
// renamed. See also [NormalizeStrict].
func Normalize(t *schema.Type, text []byte, p Purpose, now int64) (*Document, error) {
	return normalize(t, text, p, now, false)
}

// NormalizeStrict is like [Normalize], but keeps locations unchanged. It returns an IllegalArgument
// error if an object at any depth has two names that are equal when case is ignored. Otherwise, a
// caller's arguments could override a property that a function sets, as in
// { ...args, admin: false }. It also rejects other spellings of the system properties, and
// credentials that no write uses. It replaces a timestamp only if the type declares it.
func NormalizeStrict(t *schema.Type, text []byte, p Purpose, now int64) (*Document, error) {
	return normalize(t, text, p, now, true)
}

func normalize(t *schema.Type, text []byte, p Purpose, now int64, strict bool) (*Document, error) {
	if len(text) > command.MaxEntity {
		var compact bytes.Buffer
		if err := json.Compact(&compact, text); err != nil || compact.Len() > command.MaxEntity {
			return nil, tooLarge()
		}
		text = compact.Bytes()
	}
	d := &Document{strict: strict}
	if len(text) > presizeFrom {
		d.presize(text)
	}
	for m := range jsontext.Members(text) {
		name := m.Name()
		d.hasMembers = true
		if err := d.checkName(t, name, m.Value, strict); err != nil {
			return nil, err
		}
		dropped := schema.Dropped(name) || (p == ForUpdate && schema.DroppedOnUpdate(name))
		if dropped {
			d.Ignore(name, m.Value)
		}
		switch {
		case casefold.Equal(name, "created"), casefold.Equal(name, "modified"):
			if n, err := strconv.ParseInt(string(m.Value), 10, 64); err == nil && n >= 0 && n < 1<<53 {
				d.system = replace(d.system, casefold.String(name), m.Value)
			}
			continue
		case casefold.Equal(name, "uuid"):
			d.system = replace(d.system, "uuid", m.Value)
			continue
		case dropped:
			continue
		case t.Secret(name):
			if strict && p == ForUpdate && jsontext.IsEmpty(m.Value) {
				return nil, fault.New(fault.IllegalArgument, "property %q cannot be removed; omit it", name).WithProperty(name)
			}
			if isStringOrNumber(m.Value) {
				d.secrets = replace(d.secrets, casefold.String(name), m.Value)
			}
			continue
		}
		value, err := topValue(t, name, m.Value, now, strict)
		if err != nil {
			return nil, err
		}
		d.Set(name, m.Key, value)
	}
	return d, nil
}

// checkName checks the name of a top-level member before it is added to d.
func (d *Document) checkName(t *schema.Type, name string, value []byte, strict bool) error {
	// Queries and rules cannot distinguish such a name from the nested property that the server sets.
	if parent, _, dotted := strings.Cut(name, "."); dotted && !jsontext.IsEmpty(value) && casefold.Equal(parent, command.FileMetadata) {
		return fault.New(fault.IllegalArgument, "property %.100q must not be set, because the server manages %s", name, command.FileMetadata).WithProperty(name)
	}
	switch {
	case !strict:
	case schema.Dropped(name) && name != casefold.String(name):
		return fault.New(fault.IllegalArgument, "property %.100q is set by the server and cannot be written; use another name", name).WithProperty(name)
	case d.find(name) >= 0, t.Secret(name) && slices.ContainsFunc(d.secrets, func(s Property) bool { return casefold.Equal(s.Key, name) }):
		return DuplicateNameError(name)
	case slices.ContainsFunc(d.Ignored, func(p Property) bool { return casefold.Equal(p.Key, name) }):
		return DuplicateNameError(name)
	case !t.Secret(name) || jsontext.IsEmpty(value):
	case !casefold.Equal(name, "password") && !casefold.Equal(name, "pin"):
		return fault.New(fault.IllegalArgument, "property %q cannot be written; to change a password, use PUT /users/{user}/password", name).WithProperty(name)
	case !isStringOrNumber(value):
		return fault.New(fault.IllegalArgument, "property %q must be a string", name).WithProperty(name)
	}
	return nil
}

func isStringOrNumber(value []byte) bool {
	c := value[0]
	return c == '"' || c == '-' || (c >= '0' && c <= '9')
}

// ErrDuplicateName is the cause of the errors that [DuplicateNameError] returns.
var ErrDuplicateName = errors.New("duplicate property name")

// DuplicateNameError returns the IllegalArgument error for an object that repeats a name.
func DuplicateNameError(name string) error {
	return fault.Wrap(ErrDuplicateName, fault.IllegalArgument, "duplicate property %.100q: property names are case-insensitive, so they must not differ only in case", name).WithProperty(name)
}

// presizeFrom is the body size, in bytes, above which Normalize first counts the body's fields, so
// that it can allocate memory for all of them in one step.
const presizeFrom = 8 << 10

// presize allocates space in d for all fields of a JSON object. Growing d one field at a time would
// allocate about five times as much memory.
func (d *Document) presize(object []byte) {
	n := 0
	for range jsontext.Members(object) {
		n++
	}
	if n > fewProperties {
		const added = 8 // extra capacity for properties that the server adds later
		d.Properties = make([]Property, 0, n+added)
		d.byKey = make(map[string]int, n+added)
	}
}

// replace sets the value of key in a short list of properties, appending the property if it is
// missing.
func replace(list []Property, key string, value []byte) []Property {
	for i := range list {
		if list[i].Key == key {
			list[i].Value = value
			return list
		}
	}
	return append(list, Property{Key: key, Value: value})
}

// topValue converts the value of a top-level property to the form in which it is stored.
func topValue(t *schema.Type, name string, sent []byte, now int64, strict bool) ([]byte, error) {
	if jsontext.IsEmpty(sent) {
		return []byte("null"), nil
	}
	value, err := schema.Convert(name, t.Class(name), sent)
	if err != nil {
		return nil, err
	}
	switch value[0] {
	case '{', '[':
		if strict {
			return strictValue(value)
		}
		return AppendValue(nil, value, name), nil
	case '"':
		if casefold.Contains(t.Unique, name) {
			return uniqueValue(value), nil
		}
		if id, ok := ParseUUID(value); ok && !casefold.Equal(name, "name") {
			return append(id.AppendText([]byte{'"'}), '"'), nil
		}
	default:
		if casefold.Equal(name, "timestamp") && (!strict || t.Class(name) == schema.Integer) {
			if f, err := strconv.ParseFloat(string(value), 64); err == nil && f <= 0 {
				return strconv.AppendInt(nil, now, 10), nil
			}
		}
	}
	return value, nil
}

// uniqueValue trims white space from the value of a unique property, because unique values are
// compared in trimmed form.
func uniqueValue(quoted []byte) []byte {
	s := jsontext.Unquote(quoted)
	trimmed := strings.TrimSpace(s)
	switch {
	case trimmed == "":
		return []byte("null")
	case len(trimmed) == len(s):
		return quoted
	}
	return quoteValue(trimmed)
}

// quoteValue encodes a string without escaping "<", which could make it six times as large as in
// the request.
func quoteValue(s string) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(s) // Encoding a string cannot fail.
	return bytes.TrimSpace(b.Bytes())
}

// ParseUUID parses a quoted JSON string as a UUID and reports whether it succeeded.
func ParseUUID(quoted []byte) (entity.ID, bool) {
	if len(quoted) != 38 {
		return entity.ID{}, false
	}
	return entity.ParseID(string(quoted[1:37]))
}

const fewProperties = 16

// find returns the index of the named property, ignoring case, or -1 if there is none.
func (d *Document) find(key string) int {
	if d.byKey != nil {
		if i, ok := d.byKey[casefold.String(key)]; ok {
			return i
		}
		return -1
	}
	for i := range d.Properties {
		if casefold.Equal(d.Properties[i].Key, key) {
			return i
		}
	}
	return -1
}

// Set adds a property or replaces the value of an existing one. Names are case-insensitive, and an
// existing property keeps its original case. The quote argument is the key encoded as a JSON
// string.
func (d *Document) Set(key string, quote, value []byte) {
	empty := value[0] == 'n'
	if i := d.find(key); i >= 0 {
		d.Properties[i].Value, d.Properties[i].Empty = value, empty
		return
	}
	d.Properties = append(d.Properties, Property{Key: key, quote: quote, Value: value, Empty: empty})
	switch n := len(d.Properties); {
	case d.byKey != nil:
		d.byKey[casefold.String(key)] = n - 1
	case n > fewProperties:
		d.byKey = make(map[string]int, 2*n)
		for i := range d.Properties {
			d.byKey[casefold.String(d.Properties[i].Key)] = i
		}
	}
}

// SetString sets a property to a string value supplied by the server; see [Document.SetAs].
func (d *Document) SetString(key, value string) {
	d.SetAs(key, quoteValue(value))
}

// ReplaceString replaces the value of a property with a string, and keeps the client's spelling of
// the name.
func (d *Document) ReplaceString(key, value string) {
	d.Set(key, jsontext.AppendString(nil, key), quoteValue(value))
}

// SetAs sets a property to a JSON value supplied by the server. Unlike [Document.Set], it also
// changes the name of an existing property to match the case of key.
func (d *Document) SetAs(key string, value []byte) {
	d.Set(key, jsontext.AppendString(nil, key), value)
	i := d.find(key)
	d.Properties[i].Key, d.Properties[i].quote = key, jsontext.AppendString(nil, key)
}

// Ignore adds a member of the body to [Document.Ignored], unless value is nil.
func (d *Document) Ignore(key string, value []byte) {
	if d.strict && value != nil {
		d.Ignored = append(d.Ignored, Property{Key: key, Value: value, Empty: jsontext.IsEmpty(value)})
	}
}

// Remove removes a property that the write does not honor; see [Document.Ignored].
func (d *Document) Remove(key string) {
	d.Ignore(key, d.Value(key))
	d.Consume(key)
}

// Consume removes a property that the write honors in another way than by storing it.
func (d *Document) Consume(key string) {
	if i := d.find(key); i >= 0 {
		d.Properties[i].Value = nil
	}
}

// Text returns the value of a string property. It returns false if the property is absent, empty or
// not a string.
func (d *Document) Text(key string) (string, bool) {
	i := d.find(key)
	if i < 0 || len(d.Properties[i].Value) == 0 || d.Properties[i].Value[0] != '"' {
		return "", false
	}
	return jsontext.Unquote(d.Properties[i].Value), true
}

// Has reports whether the document has the named property with a value other than null or "".
func (d *Document) Has(key string) bool {
	value := d.Value(key)
	return value != nil && value[0] != 'n'
}

// Value returns the JSON value of a property, or nil if the property is absent. A property that was
// sent as null or "" has the value null.
func (d *Document) Value(key string) []byte {
	if i := d.find(key); i >= 0 {
		return d.Properties[i].Value
	}
	return nil
}

// UUID returns the uuid property of the body and reports whether it is a valid UUID.
func (d *Document) UUID() (id entity.ID, ok bool) {
	for _, s := range d.system {
		if s.Key == "uuid" {
			id, ok = ParseUUID(s.Value)
		}
	}
	return id, ok
}

// Sent reports whether the request body had any fields, including those omitted from the document.
func (d *Document) Sent() bool { return d.hasMembers || len(d.Properties) > 0 }

// Secret returns the named credential and reports whether the body contained it. A credential sent
// as a number is returned as its digits.
func (d *Document) Secret(key string) (string, bool) {
	value, found := "", false
	for _, s := range d.secrets {
		if s.Key != key {
			continue
		}
		switch c := s.Value[0]; {
		case c == '"':
			value = jsontext.Unquote(s.Value)
			found = true
		case c == '-' || (c >= '0' && c <= '9'):
			value, found = string(s.Value), true
		}
	}
	return value, found
}

// Time returns the "created" or "modified" property of the body. It returns false if the property
// is absent or is not an integer in the valid range.
func (d *Document) Time(key string) (int64, bool) {
	value, found := int64(0), false
	for _, s := range d.system {
		if s.Key != key {
			continue
		}
		if n, err := strconv.ParseInt(string(s.Value), 10, 64); err == nil {
			value, found = n, true
		}
	}
	return value, found
}

// JSON renders the document, omitting empty values if p is [ForCreate]. It returns an
// EntityTooLarge error if the document exceeds the maximum entity size.
func (d *Document) JSON(p Purpose) ([]byte, error) {
	size := 2
	for i := range d.Properties {
		size += len(d.Properties[i].quote) + len(d.Properties[i].Value) + 2
	}
	if size > command.MaxEntity {
		return nil, tooLarge()
	}
	b := jsontext.BuildObject(make([]byte, 0, size))
	for i := range d.Properties {
		pr := &d.Properties[i]
		if pr.Value == nil || (pr.Empty && p == ForCreate) {
			continue
		}
		b.Key(pr.quote).Raw(pr.Value)
	}
	return Shrink(b.Finish()), nil
}

// Shrink returns text, or a copy if it has much unused capacity. Callers charge for the length of a
// document, which does not include the space of removed properties.
func Shrink(text []byte) []byte {
	if cap(text)-len(text) > 1024+len(text)/4 {
		return bytes.Clone(text)
	}
	return text
}

func tooLarge() error {
	return fault.New(fault.EntityTooLarge, "entity exceeds the maximum size of %d bytes", command.MaxEntity)
}

// RequireAll returns an error if any property that t requires is absent or empty.
func (d *Document) RequireAll(t *schema.Type) error {
	for _, key := range t.Required {
		if !d.Has(key) {
			return t.MissingPropertyError(key)
		}
	}
	return nil
}
