package accounts

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
)

const (
	// maxProfileFields bounds the work for a form, because each field searches the body.
	maxProfileFields = 100

	// maxSchemaSteps bounds the subschemas and values that are visited for one form, because
	// references can multiply them.
	maxSchemaSteps = 50_000
	maxSchemaDepth = 32
)

// ProfileForm returns the inputs for the properties, other than the email address, that the schema
// of users requires from a guest who signs up. It returns nothing unless guests may sign up.
func (c *Call) ProfileForm() (form []pages.ProfileField, err error) {
	if c.Req.App == nil {
		return nil, nil
	}
	open, err := c.GuestsCanSignUp()
	if err != nil {
		return nil, err
	}
	if !open {
		return nil, nil
	}
	err = c.Read(c.AppNumber(), func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, c.AppNumber(), UserRealm.Rules.Collection)
		if err != nil {
			return err
		}
		fields, err := requiredFields([]byte(settings.Schema))
		form = slices.DeleteFunc(fields, func(f pages.ProfileField) bool { return f.Name == "email" || Declares(&settings.Model, f.Name) })
		return err
	})
	return form, err
}

// ReadProfileForm stores the submitted values in form, and returns them as properties.
func (c *Call) ReadProfileForm(form []pages.ProfileField) (directory.Fields, error) {
	args := wire.Args{Req: c.Req}
	fields := directory.Fields{}
	for i := range form {
		f := &form[i]
		f.Value = args.Get("profile." + f.Name)
		chosen := slices.IndexFunc(f.Choices, func(choice pages.Choice) bool { return choice.Text == f.Value })
		switch {
		case chosen >= 0:
			fields[f.Name] = f.Choices[chosen].JSON
		case !f.IsText && json.Valid([]byte(f.Value)):
			fields[f.Name] = []byte(f.Value)
		default:
			fields.Set(f.Name, f.Value)
		}
	}
	return fields, args.Err
}

// requiredFields returns the inputs for the properties that a JSON Schema, which may be empty,
// requires.
func requiredFields(schema []byte) ([]pages.ProfileField, error) {
	if len(schema) == 0 {
		return nil, nil
	}
	var r schemaReader
	decoder := json.NewDecoder(bytes.NewReader(schema))
	decoder.UseNumber()
	if err := decoder.Decode(&r.root); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "decode the schema of users")
	}
	var names []string
	parts := r.conjuncts(r.root, 0)
	for _, part := range parts {
		for _, item := range r.list(part["required"]) {
			name, _ := item.(string)
			if len(names) < maxProfileFields && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	form := make([]pages.ProfileField, len(names))
	for i, name := range names {
		var schemas []any
		for _, part := range parts {
			properties, _ := part["properties"].(map[string]any)
			if property, found := properties[name]; found {
				schemas = append(schemas, property)
			}
		}
		form[i] = r.input(map[string]any{"allOf": schemas}, 0)
		form[i].Name = name
		form[i].Label = cmp.Or(form[i].Label, name)
	}
	return form, nil
}

// schemaReader derives inputs from a JSON Schema. It only determines how to present and encode a
// value; the write validates it.
type schemaReader struct {
	root  any
	steps int
}

// list returns the items of an array, or nil if value is not one or exceeds the remaining steps.
func (r *schemaReader) list(value any) []any {
	items, _ := value.([]any)
	r.steps += len(items)
	if r.steps > maxSchemaSteps {
		return nil
	}
	return items
}

// conjuncts returns schema and the subschemas that apply with it because of $ref and allOf.
func (r *schemaReader) conjuncts(schema any, depth int) []map[string]any {
	object, ok := schema.(map[string]any)
	r.steps++
	if !ok || depth > maxSchemaDepth || r.steps > maxSchemaSteps {
		return nil
	}
	parts := []map[string]any{object}
	if ref, ok := object["$ref"].(string); ok {
		parts = append(parts, r.conjuncts(r.resolve(ref), depth+1)...)
	}
	for _, part := range r.list(object["allOf"]) {
		parts = append(parts, r.conjuncts(part, depth+1)...)
	}
	return parts
}

// resolve returns the subschema that a reference points to, or nil.
func (r *schemaReader) resolve(ref string) any {
	r.steps += len(ref) / 16
	u, err := url.Parse(ref)
	if err != nil {
		return nil
	}
	if u.Fragment != "" && u.Fragment[0] != '/' {
		return r.findAnchor(r.root, u.Fragment)
	}
	target := r.root
	for _, token := range strings.Split(u.Fragment, "/")[1:] {
		switch parent := target.(type) {
		case map[string]any:
			token = strings.ReplaceAll(token, "~1", "/")
			target = parent[strings.ReplaceAll(token, "~0", "~")]
		case []any:
			i, err := strconv.Atoi(token)
			if err != nil || i < 0 || i >= len(parent) {
				return nil
			}
			target = parent[i]
		default:
			return nil
		}
	}
	return target
}

// findAnchor returns the object within value that has the given $anchor, or nil.
func (r *schemaReader) findAnchor(value any, anchor string) any {
	children := r.list(value)
	object, _ := value.(map[string]any)
	if object["$anchor"] == anchor {
		return object
	}
	r.steps += len(object)
	if r.steps > maxSchemaSteps {
		return nil
	}
	for _, child := range object {
		children = append(children, child)
	}
	for _, child := range children {
		if found := r.findAnchor(child, anchor); found != nil {
			return found
		}
	}
	return nil
}

// input returns the input for a value that must match schema. It has no name.
func (r *schemaReader) input(schema any, depth int) pages.ProfileField {
	field := pages.ProfileField{IsText: true}
	for _, part := range r.conjuncts(schema, depth) {
		title, _ := part["title"].(string)
		field.Label = cmp.Or(field.Label, title)
		if kind, found := part["type"]; found {
			narrow(&field, pages.ProfileField{IsText: r.hasType(kind, "string"), IsBoolean: r.isBoolean(kind)})
		}
		if value, found := part["const"]; found {
			narrow(&field, r.enumInput([]any{value}))
		}
		if values := r.list(part["enum"]); values != nil {
			narrow(&field, r.enumInput(values))
		}
		for _, keyword := range []string{"anyOf", "oneOf"} {
			if alternatives := r.list(part[keyword]); alternatives != nil {
				narrow(&field, r.unionInput(alternatives, depth+1))
			}
		}
	}
	return field
}

// hasType reports whether the value of the keyword "type" allows the named type.
func (r *schemaReader) hasType(kind any, name string) bool {
	return kind == name || slices.Contains(r.list(kind), any(name))
}

// isBoolean reports whether the value of the keyword "type" allows booleans, and at most also null.
func (r *schemaReader) isBoolean(kind any) bool {
	hasOther := slices.ContainsFunc(r.list(kind), func(name any) bool { return name != "boolean" && name != "null" })
	return r.hasType(kind, "boolean") && !hasOther
}

// enumInput returns the input for one of the given values. It does not offer null.
func (r *schemaReader) enumInput(values []any) pages.ProfileField {
	field := pages.ProfileField{IsBoolean: true}
	for _, value := range values {
		if value == nil {
			continue
		}
		encoded, _ := json.Marshal(value) // The value was decoded from JSON.
		r.steps += len(encoded) / 16
		text, isString := value.(string)
		if !isString {
			text = string(encoded)
		}
		_, isBoolean := value.(bool)
		field.IsBoolean = field.IsBoolean && isBoolean
		field.Choices = append(field.Choices, pages.Choice{Text: text, JSON: encoded})
	}
	return field
}

// unionInput returns the input for a value that must match one of the alternatives.
func (r *schemaReader) unionInput(alternatives []any, depth int) pages.ProfileField {
	field := pages.ProfileField{IsBoolean: true}
	isEnumerated := true
	for _, alternative := range alternatives {
		object, _ := alternative.(map[string]any)
		if object["type"] == "null" {
			continue
		}
		input := r.input(alternative, depth)
		field.IsText = field.IsText || input.IsText
		field.IsBoolean = field.IsBoolean && input.IsBoolean
		field.Choices = append(field.Choices, input.Choices...)
		isEnumerated = isEnumerated && input.Choices != nil
	}
	if !isEnumerated {
		field.Choices = nil
	}
	return field
}

// narrow restricts field to the values that other also accepts. Of two lists of choices, it keeps
// the shorter one.
func narrow(field *pages.ProfileField, other pages.ProfileField) {
	field.IsText = field.IsText && other.IsText
	field.IsBoolean = field.IsBoolean || other.IsBoolean
	isShorter := other.Choices != nil && len(other.Choices) < len(field.Choices)
	if field.Choices == nil || isShorter {
		field.Choices = other.Choices
	}
}
