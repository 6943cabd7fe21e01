package index

import (
	"math"

	"github.com/golang/geo/s1"
	"github.com/golang/geo/s2"
)

// EarthRadius is the mean radius of the Earth, in meters.
const EarthRadius = 6371008.8

// coverMargin is the margin, in meters, that [Cover] adds to the search radius. It is much larger
// than the rounding error of [Cell], but too small to matter in practice.
const coverMargin = 0.001

// CellRange is an inclusive range of S2 leaf cells.
type CellRange struct{ Lo, Hi uint64 }

// InRange reports whether a latitude and a longitude are valid. Locations with invalid coordinates
// have no geo index entry.
func InRange(lat, lng float64) bool {
	return lat >= -90 && lat <= 90 && lng >= -180 && lng <= 180
}

// vector is a point on the unit sphere.
type vector struct{ x, y, z float64 }

func unitVector(lat, lng float64) vector {
	const degree = math.Pi / 180
	sinLat, cosLat := sincos(float64(lat * degree))
	sinLng, cosLng := sincos(float64(lng * degree))
	return vector{x: float64(cosLng * cosLat), y: float64(sinLng * cosLat), z: sinLat}
}

// length returns the Euclidean length of v. The x, y and z components of v must each be at most 2.
func (v vector) length() float64 {
	return math.Sqrt(float64(float64(v.x*v.x)+float64(v.y*v.y)) + float64(v.z*v.z))
}

// Distance returns the great-circle distance between two locations, rounded to millimeters. The
// result is identical on all CPU architectures.
func Distance(lat1, lng1, lat2, lng2 float64) int64 {
	p := unitVector(lat1, lng1)
	q := unitVector(lat2, lng2)
	apart := vector{p.x - q.x, p.y - q.y, p.z - q.z}.length()
	along := vector{p.x + q.x, p.y + q.y, p.z + q.z}.length()
	// Unlike the haversine formula and the law of cosines, this formula is accurate at all
	// distances. The division is never 0/0, because the sum and the difference of two unit vectors
	// cannot both be zero.
	angle := 2 * arctan(apart/along)
	return int64(math.Round(float64(angle * (EarthRadius * 1000))))
}

// Cell returns the ID of the S2 leaf cell that contains a location, or false if the coordinates are
// out of range. Cell IDs are part of the on-disk format and must be identical on all CPU
// architectures, so Cell does not use the S2 library's conversion.
func Cell(lat, lng float64) (uint64, bool) {
	if !InRange(lat, lng) {
		return 0, false
	}
	face, u, v := project(unitVector(lat, lng))
	return hilbert(face, gridLine(u), gridLine(v)), true
}

// project projects p onto the cube that encloses the unit sphere. It returns the cube face and the
// coordinates on that face, each between -1 and 1.
func project(p vector) (face uint64, u, v float64) {
	x := math.Abs(p.x)
	y := math.Abs(p.y)
	z := math.Abs(p.z)
	switch {
	case x > y && x > z:
		if p.x >= 0 {
			return 0, p.y / p.x, p.z / p.x
		}
		return 3, p.z / p.x, p.y / p.x
	case y >= x && y > z:
		if p.y >= 0 {
			return 1, -p.x / p.y, p.z / p.y
		}
		return 4, p.z / p.y, -p.x / p.y
	}
	if p.z >= 0 {
		return 2, -p.x / p.z, -p.y / p.z
	}
	return 5, -p.y / p.z, -p.x / p.z
}

// leafLevel is the number of times that a cube face is subdivided into quadrants to obtain leaf
// cells.
const leafLevel = 30

// gridLine returns the index of the column or row, out of 2³⁰ on a cube face, that contains the
// coordinate u. It applies S2's quadratic transform, which makes cell sizes more uniform.
func gridLine(u float64) uint64 {
	var s float64
	if u >= 0 {
		s = 0.5 * math.Sqrt(1+float64(3*u))
	} else {
		s = 1 - float64(0.5*math.Sqrt(1-float64(3*u)))
	}
	line := int64(math.Floor(s * (1 << leafLevel)))
	return uint64(min(max(line, 0), 1<<leafLevel-1))
}

// These tables give the order in which the Hilbert curve visits the quadrants of a cell, and the
// change of its orientation in each quadrant.
var (
	quadrantOrder = [4][4]uint64{{0, 1, 3, 2}, {0, 3, 1, 2}, {2, 3, 1, 0}, {2, 1, 3, 0}}
	orientation   = [4]uint64{1, 0, 0, 3}
)

// hilbert returns the ID of the leaf cell at the given column and row of a cube face. The ID
// consists of 3 bits for the face, 60 bits for the position on the Hilbert curve, and a final 1
// bit.
func hilbert(face, column, row uint64) uint64 {
	id, orient := face, face&1
	for bit := leafLevel - 1; bit >= 0; bit-- {
		quadrant := quadrantOrder[orient][(column>>bit&1)<<1|row>>bit&1]
		id = id<<2 | quadrant
		orient ^= orientation[quadrant]
	}
	return id<<1 | 1
}

// Cover returns sorted, disjoint ranges of leaf cells that contain every location within the given
// distance of a center point. The center must have valid coordinates. The ranges may also contain
// more distant locations.
//
// The covering normally uses at most maxCells cells. If that is too few to cover the circle, it may
// use up to six cells.
func Cover(lat, lng, meters float64, maxCells int) []CellRange {
	center := s2.PointFromLatLng(s2.LatLngFromDegrees(lat, lng))
	angle := s1.Angle((meters+coverMargin)/EarthRadius) * (1 + 1e-12)
	coverer := s2.RegionCoverer{MaxLevel: leafLevel, LevelMod: 1, MaxCells: maxCells}
	var ranges []CellRange
	for _, cell := range coverer.Covering(s2.CapFromCenterAngle(center, angle)) {
		lo := uint64(cell.RangeMin())
		hi := uint64(cell.RangeMax())
		if n := len(ranges); n > 0 && ranges[n-1].Hi+2 >= lo {
			ranges[n-1].Hi = max(ranges[n-1].Hi, hi)
			continue
		}
		ranges = append(ranges, CellRange{Lo: lo, Hi: hi})
	}
	return ranges
}
