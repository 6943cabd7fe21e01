package thumbnail

import (
	"image"

	"github.com/trellisdb/trellis/internal/imageinfo"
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

// exifPrefix starts the EXIF segment of a JPEG image.
const exifPrefix = "Exif\x00\x00"

// parseOrientation returns the orientation in EXIF data. Like a browser, it treats an image with
// malformed EXIF data as upright.
func parseOrientation(exif []byte) orientation { return orientations[imageinfo.Orientation(exif)] }
