// Package imageinfo reads the dimensions and the orientation of untrusted JPEG, PNG, WebP and GIF
// images from their headers, without decoding any pixels.
package imageinfo

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"math"
)

// HeadBytes is the number of bytes at the start of a file that [Measure] may read.
const HeadBytes = 1 << 20

// SignatureBytes is the number of bytes at the start of a file that [FormatOf] needs.
const SignatureBytes = 12

// Format is an image file format.
type Format int

// The supported formats. Unknown represents all other files.
const (
	Unknown Format = iota
	JPEG
	PNG
	GIF
	WebP
)

const pngSignature = "\x89PNG\r\n\x1a\n"

// FormatOf returns the format of a file that starts with head.
func FormatOf(head []byte) Format {
	switch {
	case hasPrefix(head, "\xff\xd8"):
		return JPEG
	case hasPrefix(head, pngSignature):
		return PNG
	case hasPrefix(head, "GIF87a"), hasPrefix(head, "GIF89a"):
		return GIF
	case hasPrefix(head, "RIFF") && len(head) >= SignatureBytes && hasPrefix(head[8:], "WEBP"):
		return WebP
	}
	return Unknown
}

func hasPrefix(data []byte, prefix string) bool { return bytes.HasPrefix(data, []byte(prefix)) }

// Size is the width and height of an image, in pixels. The zero value means that they are unknown.
type Size struct{ Width, Height int64 }

// IsValid reports whether an image can have this size.
func (s Size) IsValid() bool {
	return min(s.Width, s.Height) >= 1 && max(s.Width, s.Height) <= math.MaxInt32
}

// oriented returns the size after an EXIF orientation has been applied.
func (s Size) oriented(orientation uint16) Size {
	if orientation >= 5 && orientation <= 8 {
		return Size{Width: s.Height, Height: s.Width}
	}
	return s
}

// Measure returns the size in which an image is displayed, that is, after its EXIF orientation has
// been applied. Like Chromium, it ignores the orientation of a WebP image.
//
// It returns the zero Size if the file has another format, if its headers are malformed or end
// after [HeadBytes], or if reading fails. It reads sequentially, and allocates less than 100 KiB.
func Measure(file io.ReaderAt) Size {
	r := bufio.NewReaderSize(io.NewSectionReader(file, 0, HeadBytes), 16<<10)
	head, _ := r.Peek(webpHeaderBytes) // Each format checks the length.
	var size Size
	switch FormatOf(head) {
	case JPEG:
		size = measureJPEG(r)
	case PNG:
		size = measurePNG(r)
	case GIF:
		size = measureGIF(head)
	case WebP:
		size = measureWebP(head)
	}
	if !size.IsValid() {
		return Size{}
	}
	return size
}

// maxBodyBytes is the size of the largest JPEG segment. It also limits the EXIF data of a PNG.
const maxBodyBytes = 64 << 10

// readBody consumes the next n bytes, and returns at most the first maxBodyBytes of them.
func readBody(r *bufio.Reader, n int) ([]byte, error) {
	body := make([]byte, min(n, maxBodyBytes))
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, err
	}
	_, err := r.Discard(n - len(body))
	return body, err
}

// JPEG markers (ITU T.81, table B.1).
const (
	markerFirstFrame = 0xc0
	markerHuffman    = 0xc4
	markerReserved   = 0xc8
	markerArithmetic = 0xcc
	markerLastFrame  = 0xcf
	markerRestart0   = 0xd0
	markerRestart7   = 0xd7
	markerEnd        = 0xd9
	markerScan       = 0xda
	markerEXIF       = 0xe1
)

// measureJPEG reads the segments before the first scan, because the EXIF data can follow the frame
// header.
func measureJPEG(r *bufio.Reader) Size {
	var size Size
	var orientation uint16
	var hasFrame, hasEXIF bool
	if _, err := r.Discard(2); err != nil {
		return Size{}
	}
	for {
		marker, err := nextMarker(r)
		if err != nil || marker == markerEnd {
			return Size{}
		}
		if marker == markerScan {
			return size.oriented(orientation)
		}
		// The length includes itself. A frame header continues with the precision, height and width.
		segment, err := r.Peek(2 + len(exifPrefix))
		if err != nil {
			return Size{}
		}
		length := int(binary.BigEndian.Uint16(segment))
		isFrame := isFrameMarker(marker)
		isEXIF := marker == markerEXIF && length >= len(segment) && hasPrefix(segment[2:], exifPrefix)
		if length < 2 || (isFrame && (hasFrame || length < len(segment))) {
			return Size{}
		}
		if isFrame {
			size.Height = int64(binary.BigEndian.Uint16(segment[3:]))
			size.Width = int64(binary.BigEndian.Uint16(segment[5:]))
			hasFrame = true
		}
		if isEXIF && !hasEXIF {
			body, err := readBody(r, length)
			if err != nil {
				return Size{}
			}
			orientation = Orientation(body[2:])
			hasEXIF = true
		} else if _, err := r.Discard(length); err != nil {
			return Size{}
		}
	}
}

func isFrameMarker(marker byte) bool {
	isOther := marker == markerHuffman || marker == markerReserved || marker == markerArithmetic
	return marker >= markerFirstFrame && marker <= markerLastFrame && !isOther
}

// nextMarker returns the marker of the next segment. Like decoders, it skips fill bytes, restart
// markers and other stray data.
func nextMarker(r *bufio.Reader) (byte, error) {
	var previous byte
	for {
		b, err := r.ReadByte()
		if err != nil {
			return 0, err
		}
		isRestart := b >= markerRestart0 && b <= markerRestart7
		if previous == 0xff && b != 0xff && b != 0 && !isRestart {
			return b, nil
		}
		previous = b
	}
}

// measurePNG reads the chunks before the pixels, because browsers ignore later EXIF data.
func measurePNG(r *bufio.Reader) Size {
	const headerBytes, checksumBytes = 33, 4
	header, err := readBody(r, headerBytes)
	if err != nil || !hasPrefix(header[len(pngSignature):], "\x00\x00\x00\x0dIHDR") {
		return Size{}
	}
	size := Size{Width: int64(binary.BigEndian.Uint32(header[16:])), Height: int64(binary.BigEndian.Uint32(header[20:]))}
	var chunk [8]byte // length and type
	for {
		if _, err := io.ReadFull(r, chunk[:]); err != nil {
			return Size{}
		}
		length := int(min(binary.BigEndian.Uint32(chunk[:]), HeadBytes))
		switch string(chunk[4:]) {
		case "IDAT":
			return size
		case "IEND":
			return Size{}
		case "eXIf":
			exif, err := readBody(r, length)
			if err != nil {
				return Size{}
			}
			return size.oriented(Orientation(exif))
		}
		if _, err := r.Discard(length + checksumBytes); err != nil {
			return Size{}
		}
	}
}

func measureGIF(head []byte) Size {
	if len(head) < 10 {
		return Size{}
	}
	return Size{Width: int64(binary.LittleEndian.Uint16(head[6:])), Height: int64(binary.LittleEndian.Uint16(head[8:]))}
}

// webpHeaderBytes is the number of bytes within which every kind of WebP file declares its size.
const webpHeaderBytes = 30

// measureWebP reads the first chunk, which is the canvas or the only frame.
func measureWebP(head []byte) Size {
	const mask = 1<<14 - 1
	if len(head) < 25 {
		return Size{}
	}
	kind, body := string(head[12:16]), head[20:]
	switch {
	case kind == "VP8L" && body[0] == 0x2f:
		bits := int64(binary.LittleEndian.Uint32(body[1:]))
		return Size{Width: bits&mask + 1, Height: bits>>14&mask + 1}
	case len(head) < webpHeaderBytes:
		return Size{}
	case kind == "VP8X":
		return Size{Width: uint24(body[4:]) + 1, Height: uint24(body[7:]) + 1}
	case kind == "VP8 " && hasPrefix(body[3:], "\x9d\x01\x2a"):
		return Size{Width: int64(binary.LittleEndian.Uint16(body[6:]) & mask), Height: int64(binary.LittleEndian.Uint16(body[8:]) & mask)}
	}
	return Size{}
}

func uint24(b []byte) int64 { return int64(b[0]) | int64(b[1])<<8 | int64(b[2])<<16 }
