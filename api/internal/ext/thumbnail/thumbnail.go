// Package thumbnail creates thumbnails of untrusted JPEG, PNG, WebP and GIF images.
//
// Decoders allocate memory for the dimensions that an image declares, so a small file can require
// gigabytes. [Inspect] therefore parses the structure of a file without decoding its pixels, and
// [Source.Memory] bounds the memory that [Source.Render] will allocate. The caller reserves that
// amount in between.
package thumbnail

import (
	"bytes"
	"image"
	"io"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/storage/entity"
)

// Revision is part of the entity tag of a thumbnail. Increase it when the result of [Source.Render]
// changes, so that clients replace the thumbnails in their caches.
const Revision = "3"

// Limits on source images.
const (
	maxPixels = 1 << 26 // enough for a photo of 64 megapixels
	maxSide   = 1<<16 - 1
	// maxWebPPixels is lower than maxPixels, because the WebP decoder cannot be interrupted.
	maxWebPPixels = 25_000_000
	// maxScans is the maximum number of scans in a JPEG image. A scan of a few bytes can make the
	// decoder visit every block of the image. Common encoders write about ten.
	maxScans = 32
	// maxSegments is the maximum number of marker segments in a JPEG image.
	maxSegments = 4096
)

const (
	// fixedBytes bounds the memory that does not depend on the number of pixels: the state of the
	// decoder and the encoder, and buffers for single rows.
	fixedBytes  = 4 << 20
	jpegQuality = 85
	// yieldInterval is the minimum time between two calls of the yield function of [Source.Render].
	yieldInterval = 5 * time.Millisecond
	// maxReadBytes is the maximum amount of input that a decoder gets between two opportunities to
	// yield. It is small, because compressed data can expand by a factor of more than a thousand.
	maxReadBytes = 256
)

// Source is an image whose structure has been checked, but whose pixels have not been decoded.
type Source struct {
	width, height int         // size of the canvas, before the orientation is applied
	offset        image.Point // position of the decoded frame on the canvas
	orientation   orientation
	isPhoto       bool  // whether the image is lossy and opaque, so that its thumbnail is a JPEG
	decoderBytes  int64 // upper bound on the memory that the decoder allocates for the pixels

	space     string // color space of the stored pixels
	profile   embeddedProfile
	pngColors map[string][]byte // bodies of the chunks in pngColorChunks, keyed by type

	parts  [][]byte // input of the decoder
	decode func(io.Reader) (image.Image, error)
}

// Image is an encoded thumbnail.
type Image struct {
	Data      []byte
	MediaType string // image/jpeg or image/png
}

// Inspect parses the structure of an image file. It returns a NotSupported error for an unknown
// format, and an IllegalArgument error if the image is malformed or exceeds a limit. The result
// refers to data, which must not change.
func Inspect(data []byte) (*Source, error) {
	s := &Source{parts: [][]byte{data}, space: spaceRGB}
	var err error
	switch imageinfo.FormatOf(data) {
	case imageinfo.JPEG:
		err = s.inspectJPEG(data)
	case imageinfo.PNG:
		err = s.inspectPNG(data)
	case imageinfo.GIF:
		err = s.inspectGIF(data)
	case imageinfo.WebP:
		err = s.inspectWebP(data)
	default:
		err = errUnknownFormat()
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

func hasPrefix(data []byte, prefix string) bool {
	return len(data) >= len(prefix) && string(data[:len(prefix)]) == prefix
}

func errUnknownFormat() error {
	return fault.New(fault.NotSupported, "file must be a JPEG, PNG, WebP or GIF image to have a thumbnail")
}

func malformed(reason any) error {
	return fault.New(fault.IllegalArgument, "cannot create a thumbnail of a malformed or unsupported image: %v; save it again as a standard JPEG or PNG file", reason)
}

// setCanvas checks the dimensions of the image and records them.
func (s *Source) setCanvas(width, height, limit int64) error {
	switch {
	case width < 1 || height < 1:
		return malformed("width or height is zero")
	case width > maxSide || height > maxSide || width*height > limit:
		return fault.New(fault.IllegalArgument, "image must have at most %d pixels, and at most %d per side, to have a thumbnail (got %dx%d)", limit, maxSide, width, height)
	}
	s.width, s.height = int(width), int(height)
	return nil
}

func (s *Source) pixels() int64 { return int64(s.width) * int64(s.height) }

// Memory returns an upper bound on the number of bytes that [Source.Render] needs for a size.
func (s *Source) Memory(size entity.ThumbnailSize) int64 {
	_, out := s.layout(size)
	// The thumbnail exists as pixels, in a growing buffer, and as the final copy of that buffer.
	perPixel := int64(20)
	if s.isPhoto {
		perPixel = 10
	}
	return fixedBytes + s.decoderBytes + s.profile.maxBytes() + perPixel*int64(out.X*out.Y)
}

// layout returns the area of the canvas that a thumbnail shows and the size to which that area is
// reduced, both before the orientation is applied. It never enlarges the image.
func (s *Source) layout(size entity.ThumbnailSize) (area image.Rectangle, out image.Point) {
	canvas := image.Pt(s.width, s.height)
	box := image.Pt(size.Width, size.Height)
	if s.orientation.transpose {
		box.X, box.Y = box.Y, box.X
	}
	shown := canvas
	if size.Fit {
		out = largestWithin(box, canvas)
	} else {
		shown = largestWithin(canvas, box)
		out = box
	}
	corner := canvas.Sub(shown).Div(2)
	return image.Rectangle{Min: corner, Max: corner.Add(shown)}, image.Pt(min(out.X, shown.X), min(out.Y, shown.Y))
}

// largestWithin returns the largest size within bounds that has the aspect ratio of shape.
func largestWithin(bounds, shape image.Point) image.Point {
	if bounds.X*shape.Y <= bounds.Y*shape.X {
		return image.Pt(bounds.X, max(1, (bounds.X*shape.Y+shape.X/2)/shape.X))
	}
	return image.Pt(max(1, (bounds.Y*shape.X+shape.Y/2)/shape.Y), bounds.Y)
}

// Render decodes the image, or the first frame of an animation, and returns an upright thumbnail
// whose only metadata is its color space. It calls yield regularly, and stops with the error that
// yield returns. All other failures, including a panic of the decoder, are IllegalArgument errors.
func (s *Source) Render(size entity.ThumbnailSize, yield func() error) (Image, error) {
	p := &pacer{yield: yield}
	decoded, err := s.decodeFrame(p)
	if err != nil {
		return Image{}, err
	}
	area, out := s.layout(size)
	small, err := scale(decoded, area.Sub(s.offset), out, s.orientation, p)
	if err != nil {
		return Image{}, err
	}
	embedded, err := s.thumbnailProfile(p)
	if err != nil {
		return Image{}, err
	}
	colors := colorInfo{profile: embedded, isGray: s.space == spaceGray, pngChunks: s.pngColors}
	if s.isPhoto {
		return encodeJPEG(small, colors, p)
	}
	return encodePNG(small, colors, p)
}

// input returns a new reader for the input of the decoder.
func (s *Source) input() io.Reader { return concatenate(s.parts) }

func concatenate(parts [][]byte) io.Reader {
	readers := make([]io.Reader, len(parts))
	for i, part := range parts {
		readers[i] = bytes.NewReader(part)
	}
	return io.MultiReader(readers...)
}

func (s *Source) decodeFrame(p *pacer) (m image.Image, err error) {
	defer func() {
		if v := recover(); v != nil {
			m, err = nil, malformed(v)
		}
	}()
	m, err = s.decode(pacedReader{p, s.input()})
	switch {
	case p.err != nil: // A decoder may replace the error of its reader.
		return nil, p.err
	case err != nil:
		return nil, malformed(err)
	}
	return m, nil
}

// pacer calls a yield function at most once per yieldInterval, and retains its first error.
type pacer struct {
	yield func() error
	last  time.Time
	err   error
}

func (p *pacer) pace() error {
	if p.err == nil && time.Since(p.last) >= yieldInterval {
		p.err = p.yield()
		p.last = time.Now()
	}
	return p.err
}

// pacedReader interrupts a decoder, which has no other means of cancellation.
type pacedReader struct {
	*pacer
	src io.Reader
}

// Read implements io.Reader.
func (r pacedReader) Read(b []byte) (int, error) {
	if err := r.pace(); err != nil {
		return 0, err
	}
	return r.src.Read(b[:min(len(b), maxReadBytes)])
}

// pacedWriter collects the output of an encoder, and interrupts the encoder like [pacedReader].
type pacedWriter struct {
	*pacer
	buf bytes.Buffer
}

// Write implements io.Writer.
func (w *pacedWriter) Write(b []byte) (int, error) {
	if err := w.pace(); err != nil {
		return 0, err
	}
	return w.buf.Write(b)
}
