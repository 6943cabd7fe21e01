package thumbnail

import (
	"encoding/binary"
	"image/png"
)

const pngSignature = "\x89PNG\r\n\x1a\n"

// PNG color types whose pixels can be decoded to a single channel.
const (
	pngGray     = 0
	pngPaletted = 3
)

// inspectPNG reads the chunks of a PNG image. The decoder skips ancillary chunks without buffering
// or decompressing them, so their size does not matter.
func (s *Source) inspectPNG(data []byte) error {
	s.decode = png.Decode
	chunks := data[len(pngSignature):]
	if len(chunks) < 21 || !hasPrefix(chunks, "\x00\x00\x00\x0dIHDR") {
		return malformed("PNG has no header")
	}
	header := chunks[8:21]
	if err := s.setCanvas(int64(binary.BigEndian.Uint32(header)), int64(binary.BigEndian.Uint32(header[4:])), maxPixels); err != nil {
		return err
	}
	var hasEXIF, hasTransparentColor bool
	for len(chunks) >= 12 && !hasPrefix(chunks[4:], "IEND") {
		end := 8 + int64(binary.BigEndian.Uint32(chunks))
		if end+4 > int64(len(chunks)) {
			return malformed("PNG is truncated")
		}
		switch kind := string(chunks[4:8]); {
		case kind == "tRNS":
			hasTransparentColor = true
		case kind == "eXIf" && !hasEXIF:
			s.orientation, hasEXIF = parseOrientation(chunks[8:end]), true
		}
		chunks = chunks[end+4:]
	}
	depth, colorType, interlaced := header[8], header[9], header[12] != 0
	s.decoderBytes = 4 * s.pixels()
	if colorType == pngPaletted || colorType == pngGray && !hasTransparentColor {
		s.decoderBytes = s.pixels()
	}
	if depth == 16 {
		s.decoderBytes *= 2
	}
	if interlaced {
		s.decoderBytes *= 2 // The decoder allocates each pass in addition to the whole image.
	}
	return nil
}
