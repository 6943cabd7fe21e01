package imageinfo

import (
	"bytes"
	"encoding/binary"
	"io"
	"strings"
	"testing"
)

const (
	jpegStart = "\xff\xd8"
	jpegFrame = "\xff\xc0\x00\x0b\x08\x00\x20\x00\x40\x01\x01\x11\x00" // 64 by 32 pixels
	jpegScan  = "\xff\xda\x00\x08\x01\x01\x00\x00\x3f\x00"
	pngHeader = pngSignature + "\x00\x00\x00\x0dIHDR\x00\x00\x00\x40\x00\x00\x00\x20\x08\x00\x00\x00\x00CRC!"
	webpStart = "RIFF\x00\x00\x00\x00WEBP"
)

func exif(orientation byte) string {
	return "MM\x00*\x00\x00\x00\x08\x00\x01\x01\x12\x00\x03\x00\x00\x00\x01\x00" + string(orientation) + "\x00\x00"
}

func segment(marker byte, body string) string {
	return string(binary.BigEndian.AppendUint16([]byte{0xff, marker}, uint16(len(body)+2))) + body
}

func chunk(kind, body string) string {
	return string(binary.BigEndian.AppendUint32(nil, uint32(len(body)))) + kind + body + "CRC!"
}

type example struct {
	file string
	want Size
}

func examples() map[string]example {
	wide, tall := Size{64, 32}, Size{32, 64}
	rotated := segment(markerEXIF, exifPrefix+exif(6))
	padding := segment(0xe2, strings.Repeat("x", 65_000))
	return map[string]example{
		"JPEG":                  {jpegStart + jpegFrame + jpegScan, wide},
		"rotated JPEG":          {jpegStart + rotated + jpegFrame + jpegScan, tall},
		"mirrored JPEG":         {jpegStart + segment(markerEXIF, exifPrefix+exif(4)) + rotated + jpegFrame + jpegScan, wide},
		"EXIF after the frame":  {jpegStart + jpegFrame + "\xff\xff" + rotated + jpegScan, tall},
		"embedded preview":      {jpegStart + segment(0xe2, jpegStart+strings.Replace(jpegFrame, "\x40", "\x08", 1)+jpegScan) + jpegFrame + jpegScan, wide},
		"long JPEG header":      {jpegStart + strings.Repeat(padding, 16) + jpegFrame + jpegScan, wide},
		"too long JPEG header":  {jpegStart + strings.Repeat(padding, 17) + jpegFrame + jpegScan, Size{}},
		"JPEG with two frames":  {jpegStart + jpegFrame + jpegFrame + jpegScan, Size{}},
		"JPEG without a frame":  {jpegStart + rotated + jpegScan, Size{}},
		"JPEG without a height": {jpegStart + strings.Replace(jpegFrame, "\x20", "\x00", 1) + jpegScan, Size{}},
		"PNG":                   {pngHeader + chunk("IDAT", "") + chunk("eXIf", exif(6)), wide},
		"rotated PNG":           {pngHeader + chunk("tEXt", "a") + chunk("eXIf", exif(8)) + chunk("IDAT", ""), tall},
		"PNG with a huge chunk": {pngHeader + "\xff\xff\xff\xfftEXt" + chunk("IDAT", ""), Size{}},
		"too wide PNG":          {strings.Replace(pngHeader, "\x00\x00\x00\x40", "\x80\x00\x00\x00", 1) + chunk("IDAT", ""), Size{}},
		"GIF":                   {"GIF89a\x40\x00\x20\x00", wide},
		"lossy WebP":            {webpStart + "VP8 \x0a\x00\x00\x00\x00\x00\x00\x9d\x01\x2a\x40\x00\x20\x00", wide},
		"lossless WebP":         {webpStart + "VP8L\x05\x00\x00\x00\x2f\x3f\xc0\x07\x00", wide},
		"extended WebP":         {webpStart + "VP8X\x0a\x00\x00\x00\x00\x00\x00\x00\x3f\x00\x00\x1f\x00\x00", wide},
		"text":                  {"width=64 height=32", Size{}},
		"empty file":            {"", Size{}},
	}
}

// limitedFile fails the test if it is read beyond HeadBytes.
type limitedFile struct {
	io.ReaderAt
	t *testing.T
}

func (f limitedFile) ReadAt(p []byte, offset int64) (int, error) {
	if end := offset + int64(len(p)); end > HeadBytes {
		f.t.Errorf("read up to offset %d", end)
	}
	return f.ReaderAt.ReadAt(p, offset)
}

func TestMeasure(t *testing.T) {
	for name, tc := range examples() {
		if got := Measure(limitedFile{strings.NewReader(tc.file), t}); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
		for n := range min(len(tc.file), 100) {
			got := Measure(strings.NewReader(tc.file[:n]))
			if got != tc.want && got != (Size{}) {
				t.Errorf("first %d bytes of %s: got %v", n, name, got)
			}
		}
	}
}

func FuzzMeasure(f *testing.F) {
	for _, tc := range examples() {
		f.Add([]byte(tc.file[:min(len(tc.file), 200)]))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		size := Measure(limitedFile{bytes.NewReader(data), t})
		if size != (Size{}) && (!size.IsValid() || FormatOf(data) == Unknown) {
			t.Errorf("got %v", size)
		}
	})
}
