package thumbnail

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"image"
	"image/jpeg"
	"image/png"
	"maps"
	"slices"
)

// colorInfo tells a browser how to interpret the pixels of a thumbnail. The zero value means sRGB.
type colorInfo struct {
	profile   profile
	isGray    bool              // A gray profile is valid only in a file with gray pixels.
	pngChunks map[string][]byte // keyed by chunk type
}

func encodeJPEG(m *image.RGBA, colors colorInfo, p *pacer) (Image, error) {
	w, pixels := &pacedWriter{pacer: p}, image.Image(m)
	if colors.isGray {
		pixels = toGray(m)
	}
	if err := jpeg.Encode(w, pixels, &jpeg.Options{Quality: jpegQuality}); err != nil {
		return Image{}, err
	}
	var header []byte
	if colors.profile != nil {
		const prefix = profilePrefix + "\x01\x01"             // segment 1 of 1
		size := uint16(2 + len(prefix) + len(colors.profile)) // #nosec G115 -- limited by maxCopiedProfile
		header = append(binary.BigEndian.AppendUint16([]byte{0xff, markerProfile}, size), prefix...)
	}
	data := w.buf.Bytes()
	return Image{Data: slices.Concat(data[:2], header, []byte(colors.profile), data[2:]), MediaType: "image/jpeg"}, nil
}

func encodePNG(m *image.RGBA, colors colorInfo, p *pacer) (Image, error) {
	w, pixels := &pacedWriter{pacer: p}, image.Image(m)
	isGrayAlpha := colors.isGray && !m.Opaque()
	if isGrayAlpha {
		pixels = toGrayAlpha(m)
	} else if colors.isGray {
		pixels = toGray(m)
	}
	if err := png.Encode(w, pixels); err != nil {
		return Image{}, err
	}
	header, rest := w.buf.Bytes()[16:29], w.buf.Bytes()[33:]
	if isGrayAlpha {
		header[8], header[9] = 8, pngGrayAlpha
	}
	start := appendPNGChunk([]byte(pngSignature), "IHDR", header)
	if colors.profile != nil {
		body := bytes.NewBufferString("ICC profile\x00\x00")
		compressor := zlib.NewWriter(body)
		_, err := compressor.Write(colors.profile)
		if err = errors.Join(err, compressor.Close()); err != nil {
			return Image{}, err
		}
		start = appendPNGChunk(start, "iCCP", body.Bytes())
	}
	for _, kind := range slices.Sorted(maps.Keys(colors.pngChunks)) {
		start = appendPNGChunk(start, kind, colors.pngChunks[kind])
	}
	return Image{Data: slices.Concat(start, rest), MediaType: "image/png"}, nil
}

func appendPNGChunk(dst []byte, kind string, body []byte) []byte {
	chunk := slices.Concat(make([]byte, 4), []byte(kind), body)
	putUint32(chunk, len(body))
	return binary.BigEndian.AppendUint32(append(dst, chunk...), crc32.ChecksumIEEE(chunk[4:]))
}

// toGray returns the first channel of m. It overwrites m.
func toGray(m *image.RGBA) *image.Gray {
	for i := range len(m.Pix) / 4 {
		m.Pix[i] = m.Pix[4*i]
	}
	return &image.Gray{Pix: m.Pix, Stride: m.Stride / 4, Rect: m.Rect}
}

// toGrayAlpha returns the first and the last channel of m as the two bytes of a gray image.
// It overwrites m. Package png cannot write gray with alpha, but such a file differs from one with
// 16 bits of gray only in its header.
func toGrayAlpha(m *image.RGBA) *image.Gray16 {
	for i := range len(m.Pix) / 4 {
		gray := int(m.Pix[4*i])
		alpha := m.Pix[4*i+3]
		m.Pix[2*i], m.Pix[2*i+1] = byte(gray*255/max(1, int(alpha))), alpha // #nosec G115 -- gray is premultiplied
	}
	return &image.Gray16{Pix: m.Pix, Stride: m.Stride / 2, Rect: m.Rect}
}
