package thumbnail

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"image"
	"image/color"
	"image/gif"
	"image/jpeg"
	"image/png"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/storage/entity"
)

// palette holds the colors of the test images. Tests name them by the letters in colorNames.
var palette = color.Palette{
	color.NRGBA{255, 0, 0, 255}, color.NRGBA{0, 255, 0, 255}, color.NRGBA{0, 0, 255, 255}, color.NRGBA{255, 255, 255, 255}, color.NRGBA{},
}

const colorNames = "RGBW-"

// quadrants returns an image whose quarters have the named colors, in reading order. The files in
// testdata show "RGBW" or "RGB-" at 64 by 32 pixels, and were encoded with libwebp and libjpeg.
func quadrants(width, height int, names string) *image.Paletted {
	m := image.NewPaletted(image.Rect(0, 0, width, height), palette)
	for i := range m.Pix {
		m.Pix[i] = uint8(strings.IndexByte(colorNames, names[i%width*2/width+i/width*2/height*2]))
	}
	return m
}

// describe returns the names of the colors at the centers of an image's quarters.
func describe(m image.Image) (names string) {
	size := m.Bounds().Size()
	for i := range 4 {
		c := m.At(size.X*(1+i%2*2)/4, size.Y*(1+i/2*2)/4)
		r, g, b, a := c.RGBA()
		nearest := palette.Index(c)
		pr, pg, pb, pa := palette[nearest].RGBA()
		if max(max(r, pr)-min(r, pr), max(g, pg)-min(g, pg), max(b, pb)-min(b, pb), max(a, pa)-min(a, pa)) > 10<<8 {
			names += "?"
		} else {
			names += colorNames[nearest : nearest+1]
		}
	}
	return names
}

func encode(t testing.TB, format string, m image.Image) []byte {
	t.Helper()
	var b bytes.Buffer
	var err error
	switch format {
	case "jpeg":
		err = jpeg.Encode(&b, m, &jpeg.Options{Quality: 95})
	case "png":
		err = png.Encode(&b, m)
	default:
		err = gif.Encode(&b, m, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func fixture(t testing.TB, name string) []byte {
	t.Helper()
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// patched returns a copy of data with bytes replaced at an offset from the first mark.
func patched(data []byte, mark string, offset int, with string) []byte {
	data = bytes.Clone(data)
	copy(data[bytes.Index(data, []byte(mark))+offset:], with)
	return data
}

func exif(order binary.AppendByteOrder, value uint16) []byte {
	b := []byte("MM")
	if order == binary.LittleEndian {
		b = []byte("II")
	}
	b = order.AppendUint16(order.AppendUint32(order.AppendUint16(b, 42), 8), 1)
	b = order.AppendUint32(order.AppendUint16(order.AppendUint16(b, 0x0112), 3), 1)
	return append(order.AppendUint16(b, value), "\x00\x00\x00\x00\x00\x00secret location!"...)
}

func withSegment(data []byte, marker byte, body []byte) []byte {
	return slices.Concat(data[:2], binary.BigEndian.AppendUint16([]byte{0xff, marker}, uint16(len(body)+2)), body, data[2:])
}

func withPNGChunk(data []byte, kind string, body []byte) []byte {
	chunk := slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(len(body))), []byte(kind), body)
	return slices.Concat(data[:33], binary.BigEndian.AppendUint32(chunk, crc32.ChecksumIEEE(chunk[4:])), data[33:])
}

func withWebPChunk(data []byte, kind string, body []byte) []byte {
	return slices.Concat(chunkHeader("RIFF", len(data)+len(body)), data[8:], chunkHeader(kind, len(body)), body)
}

func proceed() error { return nil }

func create(data []byte, size string) (Image, error) {
	s, err := Inspect(data)
	if err != nil {
		return Image{}, err
	}
	parsed, _ := entity.ParseThumbnailSize(size)
	return s.Render(parsed, proceed)
}

func check(t *testing.T, data []byte, size, format string, width, height int, colors string) {
	t.Helper()
	out, err := create(data, size)
	if err != nil {
		t.Fatal(err)
	}
	m, actual, err := image.Decode(bytes.NewReader(out.Data))
	if err != nil {
		t.Fatal(err)
	}
	if actual != format || out.MediaType != "image/"+format || m.Bounds().Size() != image.Pt(width, height) || describe(m) != colors {
		t.Errorf("%s: got %s of %v with %s, want %s of (%d,%d) with %s", size, actual, m.Bounds().Size(), describe(m), format, width, height, colors)
	}
	s, _ := Inspect(data)
	upright := imageinfo.Size{Width: int64(s.width), Height: int64(s.height)}
	if s.orientation.transpose {
		upright.Width, upright.Height = upright.Height, upright.Width
	}
	if measured := imageinfo.Measure(bytes.NewReader(data)); measured != upright {
		t.Errorf("file metadata would have the size %v, but the image has %v", measured, upright)
	}
	if bytes.Contains(out.Data, []byte("secret")) {
		t.Error("thumbnail contains metadata")
	}
}

func TestFormatsKeepColorsAndTransparency(t *testing.T) {
	for name, tc := range map[string]struct {
		data           []byte
		format, colors string
	}{
		"JPEG":             {encode(t, "jpeg", quadrants(64, 32, "RGBW")), "jpeg", "RGBW"},
		"progressive JPEG": {fixture(t, "progressive.jpg"), "jpeg", "RGBW"},
		"PNG":              {encode(t, "png", quadrants(64, 32, "RGB-")), "png", "RGB-"},
		"GIF":              {encode(t, "gif", quadrants(64, 32, "RGB-")), "png", "RGB-"},
		"small GIF frame":  {patched(encode(t, "gif", quadrants(32, 16, "BBBB")), "GIF", 6, "\x40\x00\x20\x00"), "png", "B---"},
		"lossy WebP":       {fixture(t, "lossy.webp"), "jpeg", "RGBW"},
		"WebP with alpha":  {fixture(t, "alpha.webp"), "png", "RGB-"},
		"lossless WebP":    {fixture(t, "lossless.webp"), "png", "RGB-"},
		"animated WebP":    {fixture(t, "animated.webp"), "png", "RGB-"},
	} {
		t.Run(name, func(t *testing.T) { check(t, tc.data, "48x48f", tc.format, 48, 24, tc.colors) })
	}
}

func TestJPEGNeedsNoEndMarkerAndMayHaveATrailer(t *testing.T) {
	second := withSegment(encode(t, "jpeg", quadrants(8, 8, "BBBB")), markerEXIF, append([]byte(exifPrefix), exif(binary.BigEndian, 6)...))
	trailers := []string{
		"", "\xff", "\x00\x00\x00", "\xff\xff\xff", string(second),
		"\x00\x00\x00\x18ftypmp42\x00\x18\xff\xff\x00\x00\x00\x20avcC" + strings.Repeat("\xff\xda\x00\x02", 2*maxScans),
		"\x00\x00\x01\x0aImage_UTC_Data\xff\xc4\x00\x04SEFH\xff\xc0\x00\x02SEFT",
	}
	for seed := range byte(100) {
		video := make([]byte, 100_000)
		rand.NewChaCha8([32]byte{seed}).Read(video)
		trailers = append(trailers, string(video))
	}
	for _, data := range [][]byte{encode(t, "jpeg", quadrants(64, 32, "RGBW")), fixture(t, "progressive.jpg")} {
		for _, trailer := range trailers {
			check(t, slices.Concat(data, []byte(trailer)), "48x48f", "jpeg", 48, 24, "RGBW")
			check(t, slices.Concat(data[:len(data)-2], []byte(trailer)), "48x48f", "jpeg", 48, 24, "RGBW")
		}
		if _, err := create(data[:len(data)-3], "48x48f"); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("incomplete scan: got %v", err)
		}
	}
}

func TestSizesCropOrFitWithoutEnlarging(t *testing.T) {
	data := encode(t, "png", quadrants(90, 60, "RGBW"))
	for size, want := range map[string]image.Point{
		"20x20": {20, 20}, "10x40": {10, 40}, "20x20f": {20, 13}, "2048x30f": {45, 30},
		"200x200": {60, 60}, "200x200f": {90, 60}, "180x20": {90, 10},
	} {
		check(t, data, size, "png", want.X, want.Y, "RGBW")
	}
	check(t, encode(t, "png", quadrants(3000, 1, "RRRR")), "10x10f", "png", 10, 1, "RRRR")

	// Cropping removes the sides instead of squeezing them.
	wide := quadrants(90, 30, "RRRR")
	for i := range wide.Pix {
		wide.Pix[i] = uint8(i % 90 / 30)
	}
	check(t, encode(t, "png", wide), "10x10", "png", 10, 10, "GGGG")
}

func TestScalingWeighsPixelsByCoverage(t *testing.T) {
	src := &image.Gray{Pix: []byte{0, 90, 180, 30, 120, 210, 60, 150, 240}, Stride: 3, Rect: image.Rect(0, 0, 3, 3)}
	m, err := scale(src, src.Rect, image.Pt(2, 2), orientation{}, &pacer{yield: proceed})
	if err != nil {
		t.Fatal(err)
	}
	if got := []byte{m.Pix[0], m.Pix[4], m.Pix[8], m.Pix[12]}; !bytes.Equal(got, []byte{40, 160, 80, 200}) {
		t.Errorf("got %v", got)
	}
}

func TestOrientationIsAppliedAndMetadataRemoved(t *testing.T) {
	stored := quadrants(64, 32, "RGBW")
	for i, colors := range []string{"RGBW", "GRWB", "WBGR", "BWRG", "RBGW", "BRWG", "WGBR", "GWRB"} {
		value, width, height := uint16(i+1), 64, 32
		if value >= 5 {
			width, height = 24, 48
		}
		check(t, withSegment(encode(t, "jpeg", stored), markerEXIF, append([]byte(exifPrefix), exif(binary.BigEndian, value)...)), "64x48f", "jpeg", width, height, colors)
		check(t, withPNGChunk(encode(t, "png", stored), "eXIf", exif(binary.LittleEndian, value)), "12x20", "png", 12, 20, colors)
	}
}

func TestBombsAreRejectedBeforeDecoding(t *testing.T) {
	progressive := fixture(t, "progressive.jpg")
	lastScan, end := bytes.LastIndex(progressive, []byte{0xff, markerScan}), len(progressive)-2
	for want, data := range map[string][]byte{
		"(got 65535x65535)":   patched(encode(t, "gif", quadrants(2, 2, "RGBW")), "GIF", 6, "\xff\xff\xff\xff"),
		"(got 4294967295x2)":  patched(encode(t, "png", quadrants(2, 2, "RGBW")), "IHDR", 4, "\xff\xff\xff\xff"),
		"(got 32768x32768)":   patched(progressive, "\xff\xc2", 5, "\x80\x00\x80\x00"),
		"(got 16384x16384)":   patched(fixture(t, "lossless.webp"), "VP8L", 9, "\xff\xff\xff\x0f"),
		"exceeds the canvas":  patched(fixture(t, "animated.webp"), "VP8L", 9, "\xff\xff\xff\x0f"),
		"at most 32 scans":    slices.Concat(progressive[:end], bytes.Repeat(progressive[lastScan:end], 40), progressive[end:]),
		"too many segments":   slices.Concat(progressive[:2], bytes.Repeat([]byte{0xff, markerComment, 0, 2}, maxSegments), progressive[2:]),
		"PNG is truncated":    patched(encode(t, "png", quadrants(2, 2, "RGBW")), "IDAT", -4, "\x7f\xff\xff\xff"),
		"width or height is ": patched(progressive, "\xff\xc2", 5, "\x00\x00"),
	} {
		if _, err := Inspect(data); !fault.Is(err, fault.IllegalArgument) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

// TestRemovingMetadataCreatesNoMarkers hides markers from [Inspect] by putting a comment between
// their two bytes. They must not reappear in the decoder's input.
func TestRemovingMetadataCreatesNoMarkers(t *testing.T) {
	data := fixture(t, "progressive.jpg")
	hide := func(segment []byte) []byte {
		return slices.Concat([]byte{0xff, 0xff, markerComment, 0, 2}, segment[1:])
	}
	// This frame of 4096 by 4096 pixels and its scan precede the real frame.
	frame, scan := []byte("\xff\xc2\x00\x0b\x08\x10\x00\x10\x00\x01\x01\x11\x00"), []byte("\xff\xda\x00\x08\x01\x01\x00\x00\x00\x00")
	end := len(data) - 2
	for name, data := range map[string][]byte{
		"frame": slices.Concat(data[:2], hide(frame), hide(scan), data[2:]),
		"scans": slices.Concat(data[:end], bytes.Repeat(hide(scan), 2*maxScans), data[end:]),
	} {
		t.Run(name, func(t *testing.T) {
			s, err := Inspect(data)
			if err != nil {
				t.Fatal(err)
			}
			if scans := bytes.Count(bytes.Join(s.parts, nil), scan[:2]); scans > maxScans {
				t.Errorf("input of the decoder has %d scans", scans)
			}
			if err := renderWithinEstimate(t, s, entity.ThumbnailSize{Width: 10, Height: 10}); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestEachScanNeedsItsOwnRead(t *testing.T) {
	s, err := Inspect(fixture(t, "progressive.jpg"))
	if err != nil {
		t.Fatal(err)
	}
	for input, buf := s.input(), make([]byte, maxReadBytes); err == nil; {
		var n int
		if n, err = input.Read(buf); bytes.LastIndex(buf[:n], []byte{0xff, markerScan}) > 0 {
			t.Errorf("a scan starts in the middle of %x", buf[:n])
		}
	}
}

// renderWithinEstimate fails the test if rendering allocates more than [Source.Memory].
func renderWithinEstimate(t *testing.T, s *Source, size entity.ThumbnailSize) error {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := s.Render(size, proceed)
	runtime.ReadMemStats(&after)
	if used := int64(after.TotalAlloc - before.TotalAlloc); used > s.Memory(size) {
		t.Errorf("allocated %d bytes, but the estimate is %d", used, s.Memory(size))
	}
	return err
}

func TestMemoryEstimateCoversTheDecoders(t *testing.T) {
	// Decoders allocate for the declared size, even if the pixel data then turns out to be missing.
	declare := func(depth, colorType, interlace byte) []byte {
		header := withPNGChunk(make([]byte, 33), "IHDR", []byte{0, 0, 8, 0, 0, 0, 8, 0, depth, colorType, 0, 0, interlace})[33:]
		return slices.Concat([]byte(pngSignature), header, encode(t, "png", image.NewGray(image.Rect(0, 0, 1, 1)))[33:])
	}
	small := encode(t, "gif", quadrants(2, 2, "RGBW"))
	for name, data := range map[string][]byte{
		"16-bit PNG":           declare(16, 6, 0),
		"interlaced PNG":       declare(8, 2, 1),
		"gray PNG with tRNS":   withPNGChunk(declare(16, 0, 0), "tRNS", []byte{0, 0}),
		"huge ancillary chunk": withPNGChunk(encode(t, "png", quadrants(2, 2, "RGBW")), "zTXt", make([]byte, 2*fixedBytes)),
		"baseline JPEG":        patched(encode(t, "jpeg", quadrants(2, 2, "RGBW")), "\xff\xc0", 5, "\x10\x00\x10\x00"),
		"progressive JPEG":     patched(fixture(t, "progressive.jpg"), "\xff\xc2", 5, "\x08\x00\x08\x00"),
		"lossy WebP":           patched(fixture(t, "lossy.webp"), "VP8 ", 14, "\x00\x08\x00\x08"),
		"lossless WebP":        patched(fixture(t, "lossless.webp"), "VP8L", 9, "\xff\xc7\xff\x01"),
		"GIF frame too large":  patched(small, "\x2c\x00\x00\x00\x00\x02\x00", 5, "\xff\xff\xff\xff"),
	} {
		t.Run(name, func(t *testing.T) {
			s, err := Inspect(data)
			if err != nil {
				t.Fatal(err)
			}
			if err := renderWithinEstimate(t, s, entity.ThumbnailSize{Width: 10, Height: 10}); err != nil && !fault.Is(err, fault.IllegalArgument) {
				t.Error(err)
			}
		})
	}
}

func TestRenderSurvivesPanicsAndCanBeInterrupted(t *testing.T) {
	s, err := Inspect(fixture(t, "progressive.jpg"))
	if err != nil {
		t.Fatal(err)
	}
	size, stop := entity.ThumbnailSize{Width: 10, Height: 10}, errors.New("stop")
	if _, err := s.Render(size, func() error { return stop }); !errors.Is(err, stop) {
		t.Errorf("interrupted: got %v", err)
	}
	s.decode = func(io.Reader) (image.Image, error) { panic("index out of range") }
	if _, err := s.Render(size, proceed); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("panic: got %v", err)
	}
}

func FuzzRender(f *testing.F) {
	m, tag := quadrants(8, 4, "RGB-"), exif(binary.BigEndian, 6)
	for _, seed := range [][]byte{
		withSegment(encode(f, "jpeg", m), markerEXIF, append([]byte(exifPrefix), tag...)), withPNGChunk(encode(f, "png", m), "eXIf", tag), encode(f, "gif", m),
		fixture(f, "progressive.jpg"), withWebPChunk(fixture(f, "lossy.webp"), "EXIF", tag), fixture(f, "alpha.webp"), fixture(f, "animated.webp"),
		withProfile(encode(f, "jpeg", m), newProfile(spaceRGB)), withProfile(encode(f, "png", m), newProfile(spaceRGB)),
	} {
		f.Add(seed, "5x3f")
		f.Add(seed, "3x7")
	}
	f.Fuzz(func(t *testing.T, data []byte, text string) {
		size, ok := entity.ParseThumbnailSize(text)
		s, err := Inspect(data)
		if ok && err == nil && s.pixels() <= 1<<18 {
			err = renderWithinEstimate(t, s, size)
		}
		if err != nil && fault.ClientError(err) == nil {
			t.Errorf("not a client error: %v", err)
		}
	})
}
