package model

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// A rule and an index must not read a value differently. A unique key ignores the white space
// around a string, so "admin " would pass slug != 'admin' and then take the key "admin". A location
// can have its position in other members than the one that a rule compares. This file prevents
// users from writing such values, and rejects the rules that cannot work for any value.

// ambiguousPath is a path that both a rule and an index read.
type ambiguousPath struct {
	RulePath
	segments []string // case-folded; a single segment is a unique property, and more are a coordinate
	isArray  bool     // whether the path is instead compared in an array that the schema declares
}

// isFoldedKey reports whether a case-folded top-level property is a name, or part of a unique key
// that ignores case and the white space around a string.
func isFoldedKey(collection string, m *entity.Model, property string) bool {
	if slices.ContainsFunc(m.Keys, func(key []string) bool { return casefold.Contains(key, property) }) {
		return true
	}
	switch m.BuiltInName(collection) {
	case users:
		return property == "username" || property == "email"
	case groups, "assets", "folders":
		return property == "path"
	case "activities":
		return false
	}
	return property == "name" && !m.OrdinaryName
}

// addAmbiguous makes [Paths.CheckUnambiguous] check a path of a rule, if an index also reads it.
func (p *Paths) addAmbiguous(r RulePath, m *entity.Model) {
	path := casefold.String(r.Path)
	if !index.IsCoordinatePath(path) && !isFoldedKey(r.Collection, m, path) {
		return
	}
	p.watch(ambiguousPath{RulePath: r, segments: strings.Split(path, ".")})
}

// watch adds a path to p.ambiguous.
func (p *Paths) watch(a ambiguousPath) {
	if p.ambiguous == nil {
		p.ambiguous = map[string][]ambiguousPath{}
	}
	name := topLevel(casefold.String(a.Path))
	p.ambiguous[name] = append(p.ambiguous[name], a)
}

// CheckUnambiguous is like [Paths.CheckUser], but also returns an IllegalArgument error for a value
// that a rule and an index would read differently. It reads and charges each property only once.
func (p *Paths) CheckUnambiguous(meter *work.Meter, object, stored []byte, mask *Mask) ([]byte, error) {
	return p.check(meter, object, func(name string, m jsontext.Member) error {
		violation := p.arrays.checkMember(meter, name, m.Value)
		paths := p.ambiguous[name]
		for i := 0; i < len(paths) && violation == nil; i++ {
			violation = paths[i].check(meter, m)
		}
		return unlessUnchanged(meter, violation, name, m.Value, stored, mask)
	})
}

// check checks the top-level property that the path starts with.
func (a *ambiguousPath) check(meter *work.Meter, m jsontext.Member) error {
	if a.isArray {
		return a.checkFlat(meter, m)
	}
	value := m.Value
	if len(a.segments) > 1 {
		return a.checkLocations(meter, value, a.segments[1:])
	}
	if jsontext.First(value) != '"' {
		return nil
	}
	if !meter.Charge(priceMember + work.Of(len(value), priceNameByte)) {
		return work.ErrExceeded
	}
	text := jsontext.Unquote(value)
	if text != strings.TrimSpace(text) {
		return a.errValue("must not start or end with white space, because it is unique and %s reads it")
	}
	return nil
}

// checkFlat rejects an array directly inside an array, whose elements would pass any negated test.
func (a *ambiguousPath) checkFlat(meter *work.Meter, m jsontext.Member) error {
	found, err := index.HasNestedArray(meter, jsontext.ObjectOf(m), casefold.String(a.Path))
	if err != nil {
		return err
	}
	if found {
		return a.errValue("must not be in an array that is directly inside an array, because %s cannot test its elements; send a flat array")
	}
	return nil
}

// checkLocations checks the objects in a value that are the parent of the last remaining segment.
func (a *ambiguousPath) checkLocations(meter *work.Meter, value []byte, rest []string) error {
	if len(rest) > 1 {
		return eachNested(meter, value, func(m jsontext.Member) error {
			if !m.Is(rest[0]) {
				return nil
			}
			return a.checkLocations(meter, m.Value, rest[1:])
		})
	}
	elements := slices.Values([][]byte{value})
	if jsontext.First(value) == '[' {
		elements = jsontext.Elements(value)
	}
	for element := range elements {
		if !meter.Charge(priceLocation + work.Of(len(element), priceDecodeByte)) {
			return work.ErrExceeded
		}
		if index.HidesPosition(element, rest[0]) {
			return a.errValue("%s cannot read this coordinate of the location; an administrator must check locations in a hook instead")
		}
	}
	return nil
}

// priceLocation is the cost of examining one value that may be a location, apart from its bytes. It
// is part of the replication protocol.
const priceLocation work.Units = 1000

// errValue returns an error about the path. The only argument of format is the rule.
func (a *ambiguousPath) errValue(format string) error {
	return fault.ClientError(invalid("%.100s: "+format, a.Path, a.source())).WithProperty(a.Path)
}

// checkUnambiguousTest returns an IllegalArgument error if a test of a rule cannot read a
// collection's values as its indexes do. positive is false if the test must be false to grant
// access.
func checkUnambiguousTest(collection string, s *entity.Settings, test ql.Node, positive bool) error {
	path := pathOf(test)
	dot := strings.LastIndexByte(path, '.')
	if dot >= 0 && index.IsCoordinate(path[dot+1:]) {
		return errUnevaluable(path, "a rule cannot read the coordinates of a location; check them in a hook or a mutation")
	}
	compare, isCompare := test.(*ql.Compare)
	excludesOneCase := isCompare && compare.Exact != "" && !positive
	if excludesOneCase && isFoldedKey(collection, &s.Model, path) {
		return illegal("rule must not negate == for property %.100q, because the value in another case would pass and take the same unique key; use != or not in", path)
	}
	return nil
}
