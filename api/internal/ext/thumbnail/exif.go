package thumbnail

import (
	"bytes"
	"encoding/binary"
	"image"
)

// orientation is the transformation that makes a stored image upright: first the flips, and then
// the exchange of rows and columns.
type orientation struct{ flipX, flipY, transpose bool }

// orientations maps the values of the EXIF orientation tag to transformations.
var orientations = map[uint16]orientation{
	2: {flipX: true},
	3: {flipX: true, flipY: true},
	4: {flipY: true},
	5: {transpose: true},
	6: {flipY: true, transpose: true},
	7: {flipX: true, flipY: true, transpose: true},
	8: {flipX: true, transpose: true},
}

// apply returns the upright position of a pixel of a stored image with the given size.
func (o orientation) apply(x, y int, size image.Point) (int, int) {
	if o.flipX {
		x = size.X - 1 - x
	}
	if o.flipY {
		y = size.Y - 1 - y
	}
	if o.transpose {
		return y, x
	}
	return x, y
}

const (
	exifPrefix     = "Exif\x00\x00"
	orientationTag = 0x0112
	exifEntryBytes = 12
)

// parseOrientation returns the orientation in the first directory of EXIF data. Like a browser, it
// treats an image with malformed EXIF data as upright.
func parseOrientation(exif []byte) orientation {
	exif = bytes.TrimPrefix(exif, []byte(exifPrefix))
	var order binary.ByteOrder
	switch {
	case len(exif) < 8:
		return orientation{}
	case hasPrefix(exif, "II*\x00"):
		order = binary.LittleEndian
	case hasPrefix(exif, "MM\x00*"):
		order = binary.BigEndian
	default:
		return orientation{}
	}
	start := int64(order.Uint32(exif[4:]))
	if start+2 > int64(len(exif)) {
		return orientation{}
	}
	entries := exif[start+2:]
	for n := order.Uint16(exif[start:]); n > 0 && len(entries) >= exifEntryBytes; n, entries = n-1, entries[exifEntryBytes:] {
		if order.Uint16(entries) == orientationTag {
			return orientations[order.Uint16(entries[8:])]
		}
	}
	return orientation{}
}
