package index

import (
	"bytes"
	"cmp"
	"encoding/json"
	"unicode/utf8"
	"unsafe"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// MaxPath is the maximum length of a property path, in bytes. A property with a longer path is not
// indexed, and queries treat it as missing.
const MaxPath = 512

// maxDepth is the maximum nesting depth of objects. Deeper JSON counts as malformed.
const maxDepth = 512

// maxSkipDepth is the maximum nesting depth at which a traversal tries to skip an array by scanning
// ahead for its end. Deeper arrays are traversed element by element, because scanning ahead at
// every level would read the same bytes many times.
const maxSkipDepth = 1

// maxKeptText is the buffer capacity, in bytes, that a flattener keeps between documents. It is
// small because every live query can have its own flattener.
const maxKeptText = 4 << 10

// A Visitor receives the values that [Flatten] finds.
type Visitor interface {
	// Scalar receives a non-empty case-folded string, a number or a boolean. The path and the
	// string are valid only until Scalar returns.
	Scalar(path []byte, v *entity.Value)
	// Point receives a location, whose coordinates may be out of range. The path is valid only
	// until Point returns.
	Point(path []byte, lat, lng float64)
}

// A NestedVisitor is a [Visitor] that also receives the paths of arrays within arrays, if
// [Selection.Below] is set.
type NestedVisitor interface {
	NestedArray(path []byte)
}

// Flatten passes every searchable value in an entity's JSON to v, in document order. A value's path
// consists of case-folded object keys joined by dots. Array elements share the path of their array.
//
// An object with exactly one latitude ("latitude" or "lat") and one longitude ("longitude", "lon"
// or "lng") is a location; the names are case-insensitive. If the object has additional members,
// all of its members are also passed as ordinary values. The same applies to a GeoJSON point.
// Flatten skips null, empty strings, nested arrays, and values whose path is empty or longer than
// [MaxPath] bytes.
//
// The input must be valid, compact JSON, as all stored entities are. Otherwise Flatten returns an
// error, possibly after it has visited some values.
func Flatten(json []byte, v Visitor) error {
	f := flattener{visitor: v, geoJSON: true}
	return f.run(json)
}

// FlattenPaths is like [Flatten], but skips object members that cannot contain any of the given
// case-folded paths. Skipped members are not validated. It charges its work to meter, which may be
// nil, and returns [work.ErrExceeded] if the meter reaches its limit. It ignores GeoJSON.
func FlattenPaths(json []byte, paths []string, v Visitor, meter *work.Meter) error {
	f := flattener{visitor: v, only: paths, meter: meter}
	return f.run(json)
}

// IsBareLocation reports whether a nested JSON object is a location whose members [Flatten] does
// not pass as values.
func IsBareLocation(object []byte) bool {
	f := flattener{geoJSON: true}
	_, _, _, ok := f.point(object)
	return ok
}

// Flattener flattens many documents without allocating buffers for each. The zero value is ready to
// use. It is not safe for concurrent use.
type Flattener struct {
	flattener flattener
	path      [1]string // selection of [Flattener.Objects]
}

// Selection limits a traversal. The zero value selects everything, and charges no meter.
type Selection struct {
	Paths []string // as in [FlattenPaths]
	Below bool     // whether the values below Paths are also needed
	Meter *work.Meter
	// Tally, which must have no limit, counts the work if Meter is nil. It changes no result.
	Tally *work.Meter
}

// Flatten is like [FlattenPaths]. It recognizes GeoJSON points unless it has a meter, because the
// conditions of commands cannot test locations, and their prices must not change.
func (p *Flattener) Flatten(json []byte, s Selection, v Visitor) error {
	f := &p.flattener
	f.visitor = v
	f.only = s.Paths
	f.below = s.Below
	f.meter = cmp.Or(s.Meter, s.Tally)
	f.geoJSON = s.Meter == nil
	err := f.run(json)
	f.visitor, f.meter = nil, nil
	if f.stopped && s.Meter == nil {
		return nil
	}
	return err
}

// Objects calls visit with the JSON of each object at a case-folded path, until visit returns
// false. It reaches the same values as [Flatten], so it skips arrays within arrays, and passes a
// location without other members as an empty object. It uses only the meters of s.
func (p *Flattener) Objects(json []byte, path string, s Selection, visit func(object []byte) bool) error {
	f := &p.flattener
	p.path[0] = path
	f.visitObject = visit
	f.finished = false
	err := p.Flatten(json, Selection{Paths: p.path[:], Meter: s.Meter, Tally: s.Tally}, ignoredValues{})
	f.visitObject = nil
	if f.finished {
		return nil
	}
	return err
}

// ignoredValues is a [Visitor] that does nothing.
type ignoredValues struct{}

// Scalar implements [Visitor].
func (ignoredValues) Scalar([]byte, *entity.Value) {}

// Point implements [Visitor].
func (ignoredValues) Point([]byte, float64, float64) {}

// Stop lets the visitor end a traversal early if it has no meter. The rest of the document is not
// validated.
func (p *Flattener) Stop() { p.flattener.stopped = true }

// Unfolded returns the string that the visitor is receiving, in its original case.
func (p *Flattener) Unfolded() string {
	rest := p.flattener.json[p.flattener.at:]
	return jsontext.Unquote(rest[:jsontext.StringEnd(rest)])
}

// Literal returns the JSON of the number or boolean that the visitor is receiving.
func (p *Flattener) Literal() []byte {
	rest := p.flattener.json[p.flattener.at:]
	return rest[:jsontext.ValueEnd(rest)]
}

// flattener holds the state of a JSON traversal. It can be reused to avoid allocations.
type flattener struct {
	visitor Visitor
	// If raw is true, strings are passed to the visitor without unescaping or case folding, and
	// numbers may be passed as zero instead of being parsed.
	raw     bool
	skip    func(path []byte) bool // reports whether to skip the value at a path; if nil, all values are visited
	only    []string               // if not nil, members that cannot contain one of these paths are skipped
	below   bool                   // whether the members below the paths in only are visited
	meter   *work.Meter            // tracks the work of the traversal; may be nil
	stopped bool                   // whether the meter has reached its limit or the visitor has stopped
	path    []byte
	text    []byte // buffer for the current case-folded string
	value   entity.Value
	json    []byte
	at      int

	geoJSON        bool // whether GeoJSON points are locations
	hasCoordinates bool // see [Set.HasCoordinates]

	// intercept, if it is not nil, receives each scalar as JSON. If it returns true, the scalar is
	// neither decoded nor visited.
	intercept func(path, value []byte) bool

	// visitObject, if it is not nil, receives the objects at the path only[0], which are not entered.
	visitObject func(object []byte) bool
	finished    bool // whether visitObject has ended the traversal
}

func (f *flattener) run(json []byte) error {
	f.json = json
	f.at = 0
	f.path = f.path[:0]
	f.stopped = false
	ok := f.charge(work.Of(len(json), priceByte)) && len(json) > 0 && json[0] == '{' && f.object(0) && f.at == len(json)
	f.json = nil
	if cap(f.path)+cap(f.text) > maxKeptText {
		f.path, f.text = nil, nil
	}
	switch {
	case f.stopped:
		return work.ErrExceeded
	case !ok:
		return fault.New(fault.IllegalArgument, "not a JSON object")
	}
	return nil
}

// charge adds cost to the work meter and reports whether the traversal may continue. Once the limit
// is exceeded, it returns false for the rest of the traversal.
func (f *flattener) charge(cost work.Units) bool {
	f.stopped = f.stopped || !f.meter.Charge(cost)
	return !f.stopped
}

// wanted reports whether the current path can lead to a selected value.
func (f *flattener) wanted() bool {
	for _, path := range f.only {
		if len(path) >= len(f.path) && path[:len(f.path)] == string(f.path) {
			return true
		}
		if f.below && len(f.path) > len(path) && f.path[len(path)] == '.' && string(f.path[:len(path)]) == path {
			return true
		}
	}
	return f.only == nil
}

// object traverses the members of the object at the current offset.
func (f *flattener) object(depth int) bool {
	if depth > maxDepth {
		return false
	}
	parent := len(f.path)
	var coords coordinates
	var shape geometry
	f.at++
	for first := true; ; first = false {
		if f.at >= len(f.json) {
			return false
		}
		switch c := f.json[f.at]; {
		case c == '}':
			f.at++
			if f.geoJSON && shape.isPoint && !coords.complete() {
				coords = f.position(shape.position)
			}
			if coords.complete() && depth > 0 && f.validPath() {
				f.visitor.Point(f.path, coords.lat, coords.lng)
			}
			return true
		case first:
		case c == ',':
			f.at++
		default:
			return false
		}
		size := jsontext.StringEnd(f.json[f.at:])
		if size < 0 {
			return false
		}
		key := f.json[f.at : f.at+size]
		f.at += size
		if f.at >= len(f.json) || f.json[f.at] != ':' {
			return false
		}
		f.at++
		if f.meter != nil && !f.charge(priceToken+foldCost(key)+work.Of(len(f.only), priceField)) {
			return false
		}
		if len(f.path) <= MaxPath {
			if depth > 0 {
				f.path = append(f.path, '.')
			}
			f.path = appendFolded(f.path, key)
		}
		from := f.at
		if !f.wanted() {
			size = jsontext.ValueEnd(f.json[f.at:])
			if size <= 0 || !f.charge(jsontext.SkipCost(f.json[f.at:f.at+size])-work.Of(size, priceByte)) {
				return false
			}
			f.at += size
		} else if !f.any(depth, false) {
			return false
		}
		if which := coordinateOf(key[1 : len(key)-1]); which != 0 {
			f.addCoordinate(&coords, which, f.json[from:f.at])
		}
		shape.add(f.path[parent:], f.json[from:f.at])
		f.hasCoordinates = f.hasCoordinates || bytes.HasSuffix(f.path, []byte(CoordinatesSuffix))
		f.path = f.path[:parent]
	}
}

// any traverses the next JSON value. Arrays nested directly inside other arrays are skipped.
func (f *flattener) any(depth int, element bool) bool {
	if f.at >= len(f.json) || !f.charge(priceToken) {
		return false
	}
	switch f.json[f.at] {
	case '"':
		size := jsontext.StringEnd(f.json[f.at:])
		if size < 0 {
			return false
		}
		f.string(f.json[f.at : f.at+size])
		f.at += size
		return true
	case '{':
		if f.visitObject != nil && string(f.path) == f.only[0] {
			return f.passObject()
		}
		if lat, lng, size, ok := f.point(f.json[f.at:]); ok {
			f.at += size
			if f.shouldVisit() {
				f.visitor.Point(f.path, lat, lng)
			}
			return true
		}
		return f.object(depth + 1)
	case '[':
		if !element && (f.skip == nil || depth > maxSkipDepth || f.shouldVisit()) {
			return f.array(depth)
		}
		size := jsontext.ValueEnd(f.json[f.at:])
		if !element && (size < 0 || bytes.IndexByte(f.json[f.at:f.at+size], '{') >= 0) {
			// Traverse the array instead of skipping it, because it may contain objects whose
			// members must be visited.
			return f.charge(work.Of(max(size, 0), 2*priceByte)) && f.array(depth)
		}
		if f.below && element && f.validPath() {
			if v, ok := f.visitor.(NestedVisitor); ok {
				v.NestedArray(f.path)
			}
		}
		f.at += max(size, 0)
		return size > 0 && f.charge(work.Of(size, priceByte))
	}
	size := jsontext.ValueEnd(f.json[f.at:])
	if size <= 0 {
		return false
	}
	f.literal(f.json[f.at : f.at+size])
	f.at += size
	return true
}

// passObject passes the object at the current offset to f.visitObject, and reports whether the
// traversal continues.
func (f *flattener) passObject() bool {
	size := jsontext.ValueEnd(f.json[f.at:])
	if size <= 0 {
		return false
	}
	object := f.json[f.at : f.at+size]
	f.at += size
	if !f.charge(jsontext.SkipCost(object)) {
		return false
	}
	if _, _, _, isPoint := f.point(object); isPoint {
		object = []byte("{}")
	}
	f.finished = !f.visitObject(object)
	return !f.finished
}

func (f *flattener) array(depth int) bool {
	f.at++
	if f.at < len(f.json) && f.json[f.at] == ']' {
		f.at++
		return true
	}
	for f.any(depth, true) && f.at < len(f.json) {
		f.at++
		switch f.json[f.at-1] {
		case ']':
			return true
		case ',':
		default:
			return false
		}
	}
	return false
}

// validPath reports whether the current path is a valid property path.
func (f *flattener) validPath() bool { return len(f.path) > 0 && len(f.path) <= MaxPath }

// shouldVisit reports whether the value at the current path must be passed to the visitor.
func (f *flattener) shouldVisit() bool { return f.validPath() && (f.skip == nil || !f.skip(f.path)) }

// string passes a JSON string to the visitor. The argument includes the quotes.
func (f *flattener) string(quoted []byte) {
	if len(quoted) == 2 || !f.shouldVisit() {
		return
	}
	if f.intercept != nil && f.intercept(f.path, quoted) {
		return
	}
	if f.raw || isFolded(quoted) {
		f.value = entity.Value{Class: entity.StringClass, String: unsafeString(quoted[1 : len(quoted)-1])}
	} else {
		if f.meter != nil && !f.charge(foldCost(quoted)) {
			return
		}
		f.text = appendFolded(f.text[:0], quoted)
		f.value = entity.Value{Class: entity.StringClass, String: unsafeString(f.text)}
	}
	f.visitor.Scalar(f.path, &f.value)
	f.value.String = ""
}

// literal passes a number or a boolean to the visitor.
func (f *flattener) literal(b []byte) {
	if !f.shouldVisit() || b[0] == 'n' {
		return
	}
	if f.intercept != nil && f.intercept(f.path, b) {
		return
	}
	switch b[0] {
	case 't', 'f':
		f.value = entity.Value{Class: entity.BoolClass, Bool: b[0] == 't'}
	default:
		// In raw mode the visitor ignores numeric values, so a number that is clearly valid need
		// not be parsed.
		if f.raw && isPlainNumber(b) {
			f.value = entity.Value{Class: entity.NumberClass}
			break
		}
		if f.meter != nil && !f.charge(literalCost(b)) {
			return
		}
		number, ok := parseNumber(b)
		if !ok {
			return
		}
		f.value = entity.Value{Class: entity.NumberClass, Number: number}
	}
	f.visitor.Scalar(f.path, &f.value)
}

// isPlainNumber reports whether b is a short decimal number without an exponent, which always
// parses.
func isPlainNumber(b []byte) bool {
	b = bytes.TrimPrefix(b, []byte("-"))
	point := false
	for i, c := range b {
		if c == '.' && i > 0 && !point {
			point = true
		} else if c < '0' || c > '9' {
			return false
		}
	}
	return len(b) > 0 && len(b) <= 32
}

// unsafeString returns a string that aliases b. The string is valid until b is modified.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// isFolded reports whether a quoted string needs neither unescaping nor case folding.
func isFolded(quoted []byte) bool {
	for _, c := range quoted {
		if c == '\\' || c >= utf8.RuneSelf || (c >= 'A' && c <= 'Z') {
			return false
		}
	}
	return true
}

// appendFolded decodes a quoted JSON string and appends its case-folded contents to dst.
func appendFolded(dst, quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') >= 0 {
		var s string
		if json.Unmarshal(quoted, &s) == nil { // If decoding fails, the code below case-folds the undecoded string.
			return casefold.Append(dst, s)
		}
	}
	return casefold.Append(dst, unsafeString(quoted[1:len(quoted)-1]))
}

// parseNumber is like entity.ParseNumber, but avoids allocations.
func parseNumber(b []byte) (entity.Number, bool) {
	digits := b
	if digits[0] == '-' {
		digits = digits[1:]
	}
	var n int64
	for _, c := range digits {
		if c < '0' || c > '9' {
			if c == '.' || c == 'e' || c == 'E' {
				return parseFloat(b)
			}
			return entity.Number{}, false
		}
		n = n*10 + int64(c-'0')
	}
	switch {
	case len(digits) > 18:
		return entity.ParseNumber(unsafeString(b))
	case len(digits) == 0:
		return entity.Number{}, false
	case b[0] == '-':
		n = -n
	}
	return entity.Int(n), true
}

func parseFloat(b []byte) (entity.Number, bool) {
	f, ok := entity.ParseFloat(unsafeString(b))
	if !ok {
		return entity.Number{}, false
	}
	return entity.Float(f), true
}

// coordinates accumulates the latitude and longitude members of an object.
type coordinates struct {
	lat, lng float64
	seen     byte
	invalid  bool // whether a coordinate is repeated or is not a number
}

func (c *coordinates) complete() bool { return c.seen == latitude|longitude && !c.invalid }

func (c *coordinates) add(which byte, value []byte) {
	f, ok := coordinate(value)
	if !ok || c.seen&which != 0 {
		c.invalid = true
		return
	}
	if which == latitude {
		c.lat = f
	} else {
		c.lng = f
	}
	c.seen |= which
}

// addCoordinate parses a coordinate and adds it to c, charging the cost to the work meter.
func (f *flattener) addCoordinate(c *coordinates, which byte, value []byte) {
	if f.meter == nil || f.charge(priceToken+literalCost(value[:min(len(value), maxCoordinate)])) {
		c.add(which, value)
	}
}

// maxCoordinate is the maximum length of a coordinate, in bytes.
const maxCoordinate = 64

// point parses the object at the start of b if its only members are a latitude and a longitude. It
// returns the coordinates and the length of the object in bytes.
func (f *flattener) point(b []byte) (lat, lng float64, size int, ok bool) {
	var c coordinates
	at := 1
	for _, end := range []byte{',', '}'} {
		n := jsontext.StringEnd(b[at:])
		if n < 0 || at+n >= len(b) || b[at+n] != ':' {
			return 0, 0, 0, false
		}
		which := coordinateOf(b[at+1 : at+n-1])
		if which == 0 {
			return 0, 0, 0, false
		}
		// Return early if the member's value is an object or an array, because such a value cannot
		// be a coordinate. Scanning these values at every nesting level would take quadratic time.
		at += n + 1
		if at < len(b) && (b[at] == '{' || b[at] == '[') {
			return 0, 0, 0, false
		}
		n = jsontext.ValueEnd(b[at:])
		if n <= 0 || at+n >= len(b) || b[at+n] != end {
			return 0, 0, 0, false
		}
		f.addCoordinate(&c, which, b[at:at+n])
		at += n + 1
	}
	return c.lat, c.lng, at, c.complete()
}

// These bit flags identify the two coordinates of a location.
const (
	latitude byte = 1 << iota
	longitude
)

func coordinateOf(name []byte) byte {
	var folded [9]byte
	if len(name) < 3 || len(name) > len(folded) || name[0]|0x20 != 'l' {
		return 0
	}
	for i, c := range name {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		folded[i] = c
	}
	switch string(folded[:len(name)]) {
	case "latitude", "lat":
		return latitude
	case "longitude", "lon", "lng":
		return longitude
	}
	return 0
}

// coordinate parses a JSON number, or a JSON string that contains a number.
func coordinate(b []byte) (float64, bool) {
	if b[0] == '"' {
		b = b[1 : len(b)-1]
	}
	if len(b) == 0 || len(b) > maxCoordinate {
		return 0, false
	}
	startsNumber := b[0] == '-' || ('0' <= b[0] && b[0] <= '9')
	if !startsNumber {
		return 0, false
	}
	number, ok := parseNumber(b)
	return number.Float, ok
}
