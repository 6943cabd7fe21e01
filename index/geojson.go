package index

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// These suffixes extend the path of a GeoJSON geometry to the paths of its members.
const (
	TypeSuffix        = ".type"
	CoordinatesSuffix = ".coordinates"
)

// HasCoordinates reports whether the entity has a path that ends with [CoordinatesSuffix], so that
// it may contain a GeoJSON point.
func (s *Set) HasCoordinates() bool { return s.builder.flat.hasCoordinates }

// geometry accumulates the members of an object that may be a GeoJSON point (RFC 7946).
type geometry struct {
	isPoint  bool
	position []byte // JSON value of the member "coordinates"
}

// add records a member, given the suffix that it adds to the object's path.
func (g *geometry) add(suffix, value []byte) {
	switch string(suffix) {
	case TypeSuffix:
		g.isPoint = bytes.EqualFold(value, []byte(`"point"`))
	case CoordinatesSuffix:
		g.position = value
	}
}

// position parses a GeoJSON position: a longitude, a latitude and an optional altitude.
func (f *flattener) position(array []byte) (c coordinates) {
	rest, ok := bytes.CutPrefix(array, []byte("["))
	for _, which := range []byte{longitude, latitude} {
		size := jsontext.ValueEnd(rest[:min(len(rest), 2*maxCoordinate)])
		if !ok || size <= 0 || size == len(rest) {
			break
		}
		f.addCoordinate(&c, which, rest[:size])
		rest = rest[size+1:]
	}
	return c
}

// IsCoordinate reports whether a member with the given name can be the latitude or the longitude of
// a location.
func IsCoordinate(name string) bool { return coordinateOf([]byte(name)) != 0 }

// IsCoordinatePath reports whether a case-folded path can lead to the position of a location.
func IsCoordinatePath(path string) bool {
	dot := strings.LastIndexByte(path, '.')
	return dot >= 0 && (IsCoordinate(path[dot+1:]) || path[dot:] == CoordinatesSuffix)
}

// HidesPosition reports whether a JSON value is a location whose position a comparison of one of
// its members would not read. The case-folded member is a coordinate, or the "coordinates" of a
// GeoJSON point. The result is part of the replication protocol.
func HidesPosition(value []byte, member string) bool {
	if jsontext.First(value) != '{' {
		return false
	}
	object := slices.Concat([]byte(`{"`+locationName+`":`), value, []byte("}"))
	which := coordinateOf([]byte(member))
	r := locationReader{member: locationName + "." + member}
	// Without GeoJSON, the traversal finds only a position that takes precedence over "coordinates".
	f := flattener{visitor: &r, geoJSON: which != 0}
	if f.run(object) != nil {
		return true
	}
	switch {
	case !r.isLocation:
		return false
	case which == 0 || len(r.values) != 1 || r.values[0].Class != entity.NumberClass:
		return true
	case which == latitude:
		return r.values[0].Number.Float != r.lat
	}
	return r.values[0].Number.Float != r.lng
}

// locationName is the name of the property in which [HidesPosition] flattens a value.
const locationName = "location"

// locationReader is a [Visitor] that collects the position of the property [locationName], and the
// first two values at the path member. It keeps no strings.
type locationReader struct {
	member     string
	values     []entity.Value
	isLocation bool
	lat, lng   float64
}

// Scalar implements [Visitor].
func (r *locationReader) Scalar(path []byte, v *entity.Value) {
	if string(path) == r.member && len(r.values) < 2 {
		r.values = append(r.values, entity.Value{Class: v.Class, Number: v.Number})
	}
}

// Point implements [Visitor].
func (r *locationReader) Point(path []byte, lat, lng float64) {
	if string(path) == locationName {
		r.isLocation = true
		r.lat = lat
		r.lng = lng
	}
}
