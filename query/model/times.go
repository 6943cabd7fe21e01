package model

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// Conditions and indexes compare strings as text. The times at the paths in
// [entity.Settings.Times] are therefore stored in one form, which sorts by time. This file finds
// those paths and converts values; timeliterals.go converts conditions.

// These constants are part of the replication protocol.
const (
	// maxTimeCandidates is the number of paths among which [Paths.Times] searches.
	maxTimeCandidates = 20_000

	priceTime       work.Units = 600 // cost of parsing and formatting one time
	priceTimeLookup work.Units = 100 // cost of searching the list for one path, without its bytes
)

// DeclaredTimes returns the [Paths.Times] of a JSON Schema, which may be empty, and charges meter,
// which may be nil.
func DeclaredTimes(meter *work.Meter, schema string) []string {
	meter.Add(work.Of(len(schema), priceCopyByte))
	if !mayDeclareTimes(schema) {
		return nil
	}
	p := SchemaPaths(schema)
	meter.Add(p.Cost)
	return p.Times(meter)
}

// mayDeclareTimes reports whether the text of a schema can contain the format "date-time".
func mayDeclareTimes(schema string) bool {
	return strings.Contains(schema, "date-time") || strings.Contains(schema, `\u00`)
}

// Times returns the sorted, case-folded paths for which a branch of the schema has the format
// "date-time". It omits the name, because URLs identify an entity by that text, and the metadata
// of a file, which the server writes. A recursive schema has infinitely many paths, so Times
// searches breadth-first, and stops at [entity.MaxTimeBytes]. meter may be nil.
func (p *Paths) Times(meter *work.Meter) (times []string) {
	if !p.hasTimes {
		return nil
	}
	queue := appendChildren(meter, nil, timeCandidate{node: &p.root})
	size := 0
	for i := 0; i < len(queue); i++ {
		c := queue[i]
		if c.path == "name" || c.path == fileMetadata {
			continue
		}
		if c.node.isTime {
			size += len(c.path)
			if size > entity.MaxTimeBytes {
				break
			}
			times = append(times, c.path)
		}
		if len(queue) < maxTimeCandidates {
			queue = appendChildren(meter, queue, c)
		}
	}
	slices.Sort(times)
	return slices.Compact(times)
}

// timeCandidate is one of the paths that lead to a node.
type timeCandidate struct {
	path string // case-folded
	node *pathNode
}

// appendChildren appends the children of a candidate, except for those whose paths are too long for
// a condition.
func appendChildren(meter *work.Meter, list []timeCandidate, parent timeCandidate) []timeCandidate {
	children := parent.node.shared
	prefix := parent.path + "."
	if parent.node.parent == nil {
		children = parent.node.children
		prefix = ""
	}
	for _, segment := range slices.Sorted(maps.Keys(children)) {
		meter.Add(stepsPerNode*priceStep + work.Of(len(prefix)+len(segment), priceCopyByte))
		if len(prefix)+len(segment) <= index.MaxPath {
			list = append(list, timeCandidate{prefix + segment, children[segment]})
		}
	}
	return list
}

// HasTime reports whether a case-folded path is in times, which must be sorted.
func HasTime(times []string, path string) bool {
	_, found := slices.BinarySearch(times, path)
	return found
}

// AddsTimes reports whether after has a path that before lacks. before must be sorted.
func AddsTimes(before, after []string) bool {
	return slices.ContainsFunc(after, func(path string) bool { return !HasTime(before, path) })
}

// ConvertTimes returns a JSON object in which each RFC 3339 time at one of the sorted paths has the
// form of [isotime.Canonical]. It returns object itself if nothing changes, and an IllegalArgument
// error if a time has no such form. Other values are left to the schema. meter may be nil.
func ConvertTimes(meter *work.Meter, times []string, object []byte) ([]byte, error) {
	if len(times) == 0 {
		return object, nil
	}
	c := timeConverter{meter: meter, times: times}
	return c.convertMembers("", "", object)
}

// timeConverter implements [ConvertTimes]. Its methods return their input if nothing changes.
type timeConverter struct {
	meter *work.Meter
	times []string
}

// convertMembers converts the members of an object. prefix is the object's case-folded path with a
// final dot, or empty. written is the same path as the object spells it.
func (c *timeConverter) convertMembers(prefix, written string, object []byte) ([]byte, error) {
	b := jsontext.BuildObject(nil)
	changed := false
	err := eachMember(c.meter, object, func(m jsontext.Member) (err error) {
		c.meter.Add(priceTimeLookup + work.Of(len(prefix), priceNameByte))
		path := prefix + m.Folded()
		value := m.Value
		if HasTime(c.times, path) || c.hasTimesBelow(path) {
			value, err = c.convertValue(path, written+m.Name(), m.Value)
			if err != nil {
				return err
			}
			changed = changed || !bytes.Equal(value, m.Value)
		}
		b.Key(m.Key).Raw(value)
		return nil
	})
	if err != nil {
		return nil, err
	}
	if !changed {
		return object, nil
	}
	return b.Finish(), nil
}

func (c *timeConverter) hasTimesBelow(path string) bool {
	prefix := path + "."
	at, _ := slices.BinarySearch(c.times, prefix)
	return at < len(c.times) && strings.HasPrefix(c.times[at], prefix)
}

// convertValue converts a value, or an element of an array, at a path.
func (c *timeConverter) convertValue(path, written string, value []byte) ([]byte, error) {
	switch first := jsontext.First(value); {
	case first == '{':
		return c.convertMembers(path+".", written+".", value)
	case first == '[':
		return c.convertElements(path, written, value)
	case first == '"' && HasTime(c.times, path):
		return c.convertString(written, value)
	}
	return value, nil
}

func (c *timeConverter) convertElements(path, written string, array []byte) ([]byte, error) {
	b := jsontext.BuildArray(nil)
	changed := false
	for element := range jsontext.Elements(array) {
		copyCost := work.Of(2*len(element)+len(path)+len(written), priceCopyByte)
		if !c.meter.Charge(priceMember + priceTimeLookup + jsontext.SkipCost(element) + copyCost) {
			return nil, work.ErrExceeded
		}
		value, err := c.convertValue(path, written, element)
		if err != nil {
			return nil, err
		}
		changed = changed || !bytes.Equal(value, element)
		b.Raw(value)
	}
	if !changed {
		return array, nil
	}
	return b.Finish(), nil
}

func (c *timeConverter) convertString(written string, value []byte) ([]byte, error) {
	if !c.meter.Charge(priceTime + work.Of(len(value), priceFoldByte)) {
		return nil, work.ErrExceeded
	}
	t, isTime := isotime.ParseRFC3339(jsontext.Unquote(value))
	if !isTime {
		return value, nil
	}
	text, ok := isotime.Canonical(t)
	if !ok {
		err := invalid("%.100s: time must be within the years 0000 to 9999 in UTC", written)
		return nil, fault.ClientError(err).WithProperty(written)
	}
	return jsontext.AppendString(make([]byte, 0, isotime.CanonicalLength+2), text), nil
}
