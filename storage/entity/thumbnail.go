package entity

import (
	"strconv"
	"strings"
)

// Limits on the thumbnail sizes of a collection. They are not configurable, because all replicas
// must apply commands identically.
const (
	MaxThumbnailSizes = 16
	MaxThumbnailSide  = 2048 // maximum width and height, in pixels
)

// ThumbnailSize is the requested size of a thumbnail, in pixels.
type ThumbnailSize struct {
	Width, Height int
	// Fit specifies that the whole image is scaled to fit within the size. Otherwise the image is
	// cropped around its center to the size's aspect ratio.
	Fit bool
}

// ParseThumbnailSize parses "WxH" (crop) or "WxHf" (fit). It accepts only the form that
// [ThumbnailSize.String] returns, so equal sizes are always equal strings.
func ParseThumbnailSize(text string) (s ThumbnailSize, ok bool) {
	sides, fit := strings.CutSuffix(text, "f")
	width, height, _ := strings.Cut(sides, "x")
	// The range check or the comparison with the canonical form rejects an invalid number.
	s.Width, _ = strconv.Atoi(width)
	s.Height, _ = strconv.Atoi(height)
	s.Fit = fit
	return s, min(s.Width, s.Height) >= 1 && max(s.Width, s.Height) <= MaxThumbnailSide && s.String() == text
}

// String returns the size in the form "WxH" or "WxHf".
func (s ThumbnailSize) String() string {
	text := strconv.Itoa(s.Width) + "x" + strconv.Itoa(s.Height)
	if s.Fit {
		text += "f"
	}
	return text
}
