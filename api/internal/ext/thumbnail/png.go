package thumbnail

import (
	"bytes"
	"encoding/binary"
	"image/png"
)

const pngSignature = "\x89PNG\r\n\x1a\n"

// PNG color types.
const (
	pngGray      = 0
	pngPaletted  = 3
	pngGrayAlpha = 4
)

// pngColorChunks holds the sizes of the fixed-size chunks that describe the color space.
var pngColorChunks = map[string]int{"cHRM": 32, "cICP": 4, "cLLI": 8, "gAMA": 4, "mDCV": 24, "sRGB": 1}

// inspectPNG reads the chunks of a PNG image. The decoder skips ancillary chunks without buffering
// or decompressing them, so their size does not matter.
func (s *Source) inspectPNG(data []byte) error {
	s.decode = png.Decode
	s.pngColors = map[string][]byte{}
	chunks := data[len(pngSignature):]
	if len(chunks) < 21 || !hasPrefix(chunks, "\x00\x00\x00\x0dIHDR") {
		return malformed("PNG has no header")
	}
	header := chunks[8:21]
	if err := s.setCanvas(int64(binary.BigEndian.Uint32(header)), int64(binary.BigEndian.Uint32(header[4:])), maxPixels); err != nil {
		return err
	}
	var hasEXIF, hasTransparentColor, hasPixels bool
	for len(chunks) >= 12 && !hasPrefix(chunks[4:], "IEND") {
		end := 8 + int64(binary.BigEndian.Uint32(chunks))
		if end+4 > int64(len(chunks)) {
			return malformed("PNG is truncated")
		}
		switch kind, body := string(chunks[4:8]), chunks[8:end]; {
		case kind == "tRNS":
			hasTransparentColor = true
		case kind == "IDAT", hasPixels: // Browsers ignore the metadata after the pixels.
			hasPixels = true
		case kind == "iCCP" && s.profile.parts == nil:
			_, compressed, _ := bytes.Cut(body, []byte{0, 0}) // Skip the name and the compression method.
			s.profile = embeddedProfile{parts: [][]byte{compressed}, compressed: true}
		case len(body) > 0 && len(body) == pngColorChunks[kind] && s.pngColors[kind] == nil:
			s.pngColors[string(chunks[4:8])] = body
		case kind == "eXIf" && !hasEXIF:
			s.orientation = parseOrientation(body)
			hasEXIF = true
		}
		chunks = chunks[end+4:]
	}
	depth := header[8]
	colorType := header[9]
	interlaced := header[12] != 0
	if colorType == pngGray || colorType == pngGrayAlpha {
		s.space = spaceGray
	}
	s.decoderBytes = 4 * s.pixels()
	if colorType == pngPaletted || (colorType == pngGray && !hasTransparentColor) {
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
