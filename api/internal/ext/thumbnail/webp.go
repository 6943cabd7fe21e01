package thumbnail

import (
	"encoding/binary"
	"image"
	"io"

	"golang.org/x/image/webp"
)

const (
	// A lossless WebP image has up to maxHuffmanGroups groups of Huffman trees. Each group needs up
	// to huffmanGroupBytes of memory, but only about ten bytes in the file.
	maxHuffmanGroups  = 2600
	huffmanGroupBytes = 56 << 10

	riffHeaderBytes      = 8
	webpFrameHeaderBytes = 16 // size of the fields that precede the chunks of an animation frame
	webpAlphaFlag        = 1 << 4
	webpProfileFlag      = 1 << 5
)

// webpChunks holds the bodies of the chunks that describe a still image or the first frame of an
// animation. A missing chunk is nil.
type webpChunks struct{ canvas, frame, alpha, lossy, lossless, profile []byte }

// read adds the first chunk of each type in data to c.
func (c *webpChunks) read(data []byte) error {
	for len(data) >= riffHeaderBytes {
		end := riffHeaderBytes + int64(binary.LittleEndian.Uint32(data[4:]))
		if end > int64(len(data)) {
			return malformed("WebP is truncated")
		}
		var body *[]byte
		switch string(data[:4]) {
		case "VP8X":
			body = &c.canvas
		case "ANMF":
			body = &c.frame
		case "ALPH":
			body = &c.alpha
		case "VP8 ":
			body = &c.lossy
		case "VP8L":
			body = &c.lossless
		case "ICCP":
			body = &c.profile
		}
		if body != nil && *body == nil {
			*body = data[riffHeaderBytes:end]
		}
		data = data[min(end+end%2, int64(len(data))):]
	}
	return nil
}

// frameSize returns the dimensions that the compressed data declares, or zeros.
func (c *webpChunks) frameSize() (width, height int64) {
	const mask = 1<<14 - 1
	switch {
	case len(c.lossy) >= 10:
		return int64(binary.LittleEndian.Uint16(c.lossy[6:]) & mask), int64(binary.LittleEndian.Uint16(c.lossy[8:]) & mask)
	case c.lossy == nil && len(c.lossless) >= 5:
		bits := int64(binary.LittleEndian.Uint32(c.lossless[1:]))
		return bits&mask + 1, bits>>14&mask + 1
	}
	return 0, 0
}

func uint24(b []byte) int64 { return int64(b[0]) | int64(b[1])<<8 | int64(b[2])<<16 }

// inspectWebP reads the chunks of a WebP image. The decoder gets a new container with only the
// frame that was checked, which also lets it decode the first frame of an animation.
func (s *Source) inspectWebP(data []byte) error {
	var c webpChunks
	end := min(riffHeaderBytes+int64(binary.LittleEndian.Uint32(data[4:])), int64(len(data)))
	if err := c.read(data[12:max(12, end)]); err != nil {
		return err
	}
	if len(c.frame) >= webpFrameHeaderBytes {
		s.offset = image.Pt(2*int(uint24(c.frame)), 2*int(uint24(c.frame[3:])))
		if err := c.read(c.frame[webpFrameHeaderBytes:]); err != nil {
			return err
		}
	}
	width, height := c.frameSize()
	canvasWidth, canvasHeight := width, height
	if len(c.canvas) >= 10 {
		canvasWidth, canvasHeight = uint24(c.canvas[4:])+1, uint24(c.canvas[7:])+1
		if c.canvas[0]&webpProfileFlag != 0 {
			s.profile.parts = [][]byte{c.profile}
		}
	}
	if err := s.setCanvas(canvasWidth, canvasHeight, maxWebPPixels); err != nil {
		return err
	}
	fitsCanvas := int64(s.offset.X)+width <= canvasWidth && int64(s.offset.Y)+height <= canvasHeight
	if width == 0 || height == 0 || !fitsCanvas {
		return malformed("WebP frame is missing or exceeds the canvas")
	}
	s.decode = decodeWebP // The EXIF orientation is not applied, because Chromium ignores it.
	s.isPhoto = c.lossy != nil && c.alpha == nil && width == canvasWidth && height == canvasHeight
	s.setWebPFrame(&c, width, height)
	return nil
}

// setWebPFrame builds the decoder's input for a frame, and computes the decoder's memory.
func (s *Source) setWebPFrame(c *webpChunks, width, height int64) {
	s.parts = [][]byte{nil} // The first part is the file header, which contains the total size.
	total := len("WEBP")
	add := func(kind string, body []byte) {
		s.parts = append(s.parts, chunkHeader(kind, len(body)), body, make([]byte, len(body)%2))
		total += riffHeaderBytes + len(body) + len(body)%2
	}
	padded := (width + 15) * (height + 15)
	losslessBytes := func(body []byte) int64 {
		return 7*padded + huffmanGroupBytes*min(maxHuffmanGroups, padded/16, int64(len(body))/8+1)
	}
	if c.lossy == nil {
		add("VP8L", c.lossless)
		s.decoderBytes = losslessBytes(c.lossless)
	} else {
		if c.alpha != nil {
			w, h := width-1, height-1
			add("VP8X", []byte{webpAlphaFlag, 0, 0, 0, byte(w), byte(w >> 8), 0, byte(h), byte(h >> 8), 0}) // #nosec G115 -- little-endian encoding
			add("ALPH", c.alpha)
			s.decoderBytes = padded + losslessBytes(c.alpha)
		}
		add("VP8 ", c.lossy)
		s.decoderBytes += 2*padded + int64(len(c.lossy)) // The decoder copies its input.
	}
	s.parts[0] = append(chunkHeader("RIFF", total), "WEBP"...)
}

func chunkHeader(kind string, size int) []byte {
	return binary.LittleEndian.AppendUint32([]byte(kind), uint32(size)) // #nosec G115 -- the chunks come from a file with a 32-bit size
}

// decodeWebP decodes a WebP image. Lossy images use the limited range of BT.601, whereas package
// image assumes the full range of JPEG, so their colors would otherwise be washed out.
func decodeWebP(r io.Reader) (image.Image, error) {
	m, err := webp.Decode(r)
	planes, _ := m.(*image.YCbCr)
	if withAlpha, ok := m.(*image.NYCbCrA); ok {
		planes = &withAlpha.YCbCr
	}
	if planes != nil {
		expandRange(planes.Y, 16, 235)
		expandRange(planes.Cb, 16, 240)
		expandRange(planes.Cr, 16, 240)
	}
	return m, err
}

// expandRange maps the samples from low to high onto the range from 0 to 255.
func expandRange(plane []byte, low, high int) {
	var table [256]byte
	for v := range table {
		table[v] = byte(min(255, (max(0, v-low)*255+(high-low)/2)/(high-low))) // #nosec G115 -- clamped
	}
	for i, v := range plane {
		plane[i] = table[v]
	}
}
