package thumbnail

import (
	"bytes"
	"encoding/binary"
	"image/jpeg"

	"github.com/trellisdb/trellis/internal/fault"
)

// JPEG markers (ITU T.81, table B.1).
const (
	markerBaseline    = 0xc0
	markerExtended    = 0xc1
	markerProgressive = 0xc2
	markerHuffman     = 0xc4
	markerRestart0    = 0xd0
	markerRestart7    = 0xd7
	markerEnd         = 0xd9
	markerScan        = 0xda
	markerQuantizers  = 0xdb
	markerInterval    = 0xdd
	markerJFIF        = 0xe0 // the first application segment
	markerEXIF        = 0xe1
	markerProfile     = 0xe2
	markerAdobe       = 0xee
	markerComment     = 0xfe
)

// profilePrefix starts each segment of an ICC profile. The segment's number and the total follow.
const profilePrefix = "ICC_PROFILE\x00"

// inspectJPEG reads the marker segments of a JPEG image, and empties the metadata segments in the
// decoder's input. That input ends after the last scan, because some cameras omit the end marker,
// and phones append videos, further images and their own data.
func (s *Source) inspectJPEG(data []byte) error {
	s.decode = jpeg.Decode
	s.isPhoto = true
	s.parts = nil
	var hasEXIF, isRGB, hasScan, inScan bool
	var profileSegments [][]byte
	kept := 0       // start of the data that has been neither added to s.parts nor skipped
	imageParts := 0 // number of parts up to the end of the latest scan
	for at, segments := 2, 0; ; segments++ {
		at = nextMarker(data, at)
		if inScan {
			s.parts = append(s.parts, data[kept:at])
			kept = at
			imageParts = len(s.parts)
		}
		if hasScan && !continuesImage(data[at:]) {
			s.parts = append(s.parts[:imageParts], []byte{0xff, markerEnd})
			break
		}
		if at+4 > len(data) || data[at+1] == markerEnd {
			return malformed("JPEG is truncated")
		}
		marker, end := data[at+1], at+2+int(binary.BigEndian.Uint16(data[at+2:]))
		if end < at+4 || end > len(data) || segments == maxSegments {
			return malformed("JPEG has an invalid segment or too many segments")
		}
		switch body := data[at+4 : end]; {
		case marker == markerBaseline, marker == markerExtended, marker == markerProgressive:
			usesRGB, err := s.inspectJPEGFrame(body, marker == markerProgressive)
			if err != nil {
				return err
			}
			isRGB = isRGB || usesRGB
		case marker == markerScan: // A read ends with its part, so the decoder can yield before each scan.
			s.parts = append(s.parts, data[kept:at])
			kept = at
			hasScan = true
		case marker == markerAdobe: // The decoder needs this segment and the JFIF segment for the color space.
			isRGB = isRGB || (len(body) >= 12 && body[11] == 0)
		case marker > markerJFIF && marker <= markerComment:
			isEXIF := marker == markerEXIF && hasPrefix(body, exifPrefix)
			if isEXIF && !hasEXIF && !hasScan {
				s.orientation = parseOrientation(body)
				hasEXIF = true
			}
			isProfile := marker == markerProfile && hasPrefix(body, profilePrefix)
			if isProfile && !hasScan && len(body) >= len(profilePrefix)+2 {
				profileSegments = append(profileSegments, body[len(profilePrefix):])
			}
			// Leave an empty segment. Otherwise, a fill byte before the segment would combine with the
			// byte after it, and the decoder would see a marker that has not been inspected.
			s.parts = append(s.parts, data[kept:at+2], []byte{0, 2})
			kept = end
		}
		at, inScan = end, marker == markerScan
	}
	if s.width == 0 {
		return malformed("JPEG has no baseline or progressive frame")
	}
	s.profile.parts = orderProfileSegments(profileSegments)
	if isRGB {
		s.decoderBytes += 4 * s.pixels() // The decoder converts the planes to a second image.
	}
	// Count every occurrence of the marker, so that the limit holds even if corrupt data makes the
	// decoder find other segment boundaries.
	scans := 0
	for _, part := range s.parts {
		scans += bytes.Count(part, []byte{0xff, markerScan})
	}
	if scans > maxScans {
		return fault.New(fault.IllegalArgument, "JPEG image must have at most %d scans to have a thumbnail (got %d)", maxScans, scans)
	}
	// The memory estimate is valid only if the decoder finds the same frame header.
	config, err := jpeg.DecodeConfig(s.input())
	if err != nil {
		return malformed(err)
	}
	if config.Width != s.width || config.Height != s.height {
		return malformed("JPEG has conflicting frame headers")
	}
	return nil
}

// continuesImage reports whether data starts with a complete segment that can follow a scan.
func continuesImage(data []byte) bool {
	if len(data) < 5 {
		return false
	}
	marker, size := data[1], int(binary.BigEndian.Uint16(data[2:]))
	switch {
	case size < 2 || 2+size > len(data):
		return false
	case marker == markerScan:
		return size == 6+2*int(data[4]) // Each component has two bytes.
	}
	return marker == markerHuffman || marker == markerQuantizers || marker == markerInterval || marker >= markerJFIF
}

// orderProfileSegments returns the parts of a profile in order, or nil if their numbers are
// inconsistent. Each segment starts with its number and the total.
func orderProfileSegments(segments [][]byte) [][]byte {
	parts := make([][]byte, len(segments))
	for _, segment := range segments {
		i := int(segment[0]) - 1
		inRange := i >= 0 && i < len(parts)
		if int(segment[1]) != len(parts) || !inRange || parts[i] != nil {
			return nil
		}
		parts[i] = segment[2:]
	}
	return parts
}

// nextMarker returns the position of the first marker at or after a position, or len(data). It
// skips compressed data, fill bytes and restart markers. Like the decoder, it treats a zero after a
// fill byte as a marker.
func nextMarker(data []byte, at int) int {
	for start := at; at+1 < len(data); at++ {
		if data[at] != 0xff {
			continue
		}
		isFilled := at > start && data[at-1] == 0xff
		b := data[at+1]
		isStuffed := b == 0 && !isFilled
		isRestart := b >= markerRestart0 && b <= markerRestart7
		if !isStuffed && b != 0xff && !isRestart {
			return at
		}
	}
	return len(data)
}

// inspectJPEGFrame reads a frame header. It reports whether the components are RGB or CMYK.
func (s *Source) inspectJPEGFrame(header []byte, progressive bool) (isRGB bool, err error) {
	isWellFormed := len(header) >= 9 && header[5] <= 4 && len(header) == 6+3*int(header[5])
	if s.width != 0 || !isWellFormed {
		return false, malformed("JPEG has an invalid or repeated frame header")
	}
	if err := s.setCanvas(int64(binary.BigEndian.Uint16(header[3:])), int64(binary.BigEndian.Uint16(header[1:])), maxPixels); err != nil {
		return false, err
	}
	switch header[5] {
	case 1:
		s.space = spaceGray
	case 4:
		s.space = spaceCMYK
	}
	components := header[6:] // three bytes each: ID, sampling factors and quantization table
	factors := func(i int) int64 { return max(1, int64(components[3*i+1]>>4)*int64(components[3*i+1]&15)) }
	padded := int64(s.width+31) * int64(s.height+31) // Blocks cover up to 32 by 32 pixels.
	samples := padded * int64(header[5])
	if header[5] == 3 && factors(1) == 1 && factors(2) == 1 { // The chroma planes may be subsampled.
		samples = padded + 2*padded/factors(0)
	}
	s.decoderBytes = samples
	if progressive {
		s.decoderBytes += 4 * samples // The decoder keeps every coefficient as an int32.
	}
	return header[5] == 4 || components[0] == 'R', nil
}
