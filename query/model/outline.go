package model

import (
	"strings"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
)

// Outline lists the top-level properties that a JSON Schema refers to. A name may appear more than
// once.
type Outline struct {
	Mentioned []string // properties that any branch of the schema declares or requires
	Required  []string // properties that every valid object must have
	// Incomplete is set if the schema has a reference that cannot be followed, such as an anchor.
	Incomplete bool
}

// maxOutlined is the maximum number of subschemas that may apply to the top level of an entity.
const maxOutlined = 256

// OutlineOf returns the outline of a JSON Schema. It follows the keywords that apply subschemas to
// the same object, such as allOf, and references that are JSON pointers into the schema. Schema
// generators use these to describe unions, intersections and named types. OutlineOf returns an
// IllegalArgument error if there are too many such subschemas.
func OutlineOf(meter *work.Meter, schema []byte) (Outline, error) {
	o := outliner{meter: meter, root: schema}
	err := o.visit(schema, true)
	return o.Outline, err
}

type outliner struct {
	Outline
	meter   *work.Meter
	root    []byte
	visited int
}

// visit adds a subschema to the outline. always is false if the subschema is conditional.
func (o *outliner) visit(schema []byte, always bool) error {
	o.visited++
	if o.visited > maxOutlined {
		return invalid("schema must combine at most %d subschemas at its top level", maxOutlined)
	}
	for m := range jsontext.Members(schema) {
		if !o.meter.Charge(memberCost(m) + 2*jsontext.SkipCost(m.Value)) {
			return work.ErrExceeded
		}
		if err := o.visitKeyword(m, always); err != nil {
			return err
		}
	}
	return nil
}

func (o *outliner) visitKeyword(m jsontext.Member, always bool) error {
	switch keyword := m.Name(); keyword {
	case "properties":
		for property := range jsontext.Members(m.Value) {
			o.meter.Add(memberCost(property))
			o.Mentioned = append(o.Mentioned, property.Name())
		}
	case "required":
		o.require(m.Value, always)
	case "dependentRequired", "dependentSchemas", "dependencies":
		return o.visitDependencies(m.Value)
	case "allOf", "anyOf", "oneOf":
		for branch := range jsontext.Elements(m.Value) {
			if err := o.visit(branch, always && keyword == "allOf"); err != nil {
				return err
			}
		}
	case "if", "then", "else", "not":
		return o.visit(m.Value, false)
	case "$ref":
		pointer, _ := m.Text()
		target, err := o.resolve(pointer)
		if err != nil {
			return err
		}
		o.Incomplete = o.Incomplete || target == nil
		return o.visit(target, always)
	}
	return nil
}

// require adds a JSON array of required property names to the outline.
func (o *outliner) require(names []byte, always bool) {
	for value := range jsontext.Elements(names) {
		o.meter.Add(priceMember + work.Of(len(value), priceNameByte))
		if name, ok := (jsontext.Member{Value: value}).Text(); ok {
			o.Mentioned = append(o.Mentioned, name)
			if always {
				o.Required = append(o.Required, name)
			}
		}
	}
}

// visitDependencies adds an object that maps property names to required names or to subschemas.
func (o *outliner) visitDependencies(object []byte) error {
	for m := range jsontext.Members(object) {
		o.meter.Add(memberCost(m))
		o.Mentioned = append(o.Mentioned, m.Name())
		if jsontext.First(m.Value) == '[' {
			o.require(m.Value, false)
		} else if err := o.visit(m.Value, false); err != nil {
			return err
		}
	}
	return nil
}

// resolve returns the subschema that a JSON pointer (RFC 6901) refers to, or nil if there is none.
// The pointer may contain only object members.
func (o *outliner) resolve(pointer string) ([]byte, error) {
	path, ok := strings.CutPrefix(pointer, "#/")
	if !ok {
		return nil, nil
	}
	current := o.root
	for name := range strings.SplitSeq(path, "/") {
		name = strings.ReplaceAll(strings.ReplaceAll(name, "~1", "/"), "~0", "~")
		var next []byte
		for m := range jsontext.Members(current) {
			if !o.meter.Charge(memberCost(m)) {
				return nil, work.ErrExceeded
			}
			if m.IsExactly(name) {
				next = m.Value
			}
		}
		current = next
		if current == nil {
			break
		}
	}
	return current, nil
}
