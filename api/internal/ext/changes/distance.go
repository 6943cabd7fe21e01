package changes

import (
	"strconv"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// withDistance returns an entity with its metadata.distance from the center of a circle, given its
// stored JSON. The result shares the encoding of e, because every subscriber can have another
// center. It is e itself if the entity has no location.
func (e *encodedEntity) withDistance(circle *ql.Within, stored []byte) (*encodedEntity, error) {
	nearest := &nearestPoint{circle: circle}
	if err := index.Flatten(stored, nearest); err != nil {
		return e, err
	}
	if !nearest.found {
		return e, nil
	}
	return &encodedEntity{id: e.id, encoded: e.encoded, distance: strconv.FormatFloat(float64(nearest.millimeters)/1000, 'f', -1, 64)}, nil
}

// appendTo appends the JSON of the entity to b.
func (e *encodedEntity) appendTo(b []byte) []byte {
	b = append(b, e.encoded...)
	if e.distance == "" {
		return b
	}
	const end = "}}" // The metadata is the last member of an entity.
	return append(append(append(b[:len(b)-len(end)], `,"distance":`...), e.distance...), end...)
}

// nearestPoint finds the shortest distance between the center of a circle and a location in the
// circle's property.
type nearestPoint struct {
	circle      *ql.Within
	found       bool
	millimeters int64
}

// Scalar implements [index.Visitor].
func (*nearestPoint) Scalar([]byte, *entity.Value) {}

// Point implements [index.Visitor].
func (n *nearestPoint) Point(path []byte, lat, lng float64) {
	if string(path) != n.circle.Property || !index.InRange(lat, lng) {
		return
	}
	if d := index.Distance(n.circle.Lat, n.circle.Lng, lat, lng); !n.found || d < n.millimeters {
		n.found, n.millimeters = true, d
	}
}
