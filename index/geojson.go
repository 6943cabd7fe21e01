package index

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/jsontext"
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
