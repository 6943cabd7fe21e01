package thumbnail

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"image"
	"image/color"
	"image/draw"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const gammaCurve = "curv\x00\x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00" // squares its input

// newProfile returns a profile with tags that are given as pairs of a name and data.
func newProfile(space string, tags ...string) []byte {
	c := make([]byte, profileHeaderBytes+len(tags)/2*profileEntryBytes)
	copy(c[16:], space+"Lab ")
	copy(c[36:], "acsp")
	putUint32(c[128:], len(tags)/2)
	for i := range len(tags) / 2 {
		entry := c[profileHeaderBytes+i*profileEntryBytes:]
		copy(entry, tags[2*i])
		putUint32(entry[4:], len(c))
		putUint32(entry[8:], len(tags[2*i+1]))
		c = append(c, tags[2*i+1]...)
	}
	putUint32(c, len(c))
	return c
}

// withProfile embeds a profile in an image. The segments of a JPEG image are in reverse order.
func withProfile(data, c []byte) []byte {
	switch {
	case hasPrefix(data, "RIFF"):
		return withWebPChunk(withWebPChunk(data, "VP8X", []byte{webpProfileFlag, 0, 0, 0, 63, 0, 0, 31, 0, 0}), "ICCP", c)
	case hasPrefix(data, pngSignature):
		body := bytes.NewBufferString("secret\x00\x00")
		w := zlib.NewWriter(body)
		w.Write(c)
		w.Close()
		return withPNGChunk(data, "iCCP", body.Bytes())
	}
	parts := slices.Collect(slices.Chunk(c, min(len(c)/2, 65000)))
	for i, part := range parts {
		data = withSegment(data, markerProfile, slices.Concat([]byte(profilePrefix), []byte{byte(i + 1), byte(len(parts))}, part))
	}
	return data
}

// inspectThumbnail returns the thumbnail of an image, and the thumbnail's profile.
func inspectThumbnail(t *testing.T, data []byte) (*Source, []byte) {
	t.Helper()
	out, err := create(data, "64x32")
	if err != nil {
		t.Fatal(err)
	}
	s, err := Inspect(out.Data)
	if err != nil {
		t.Fatal(err)
	}
	c, err := s.profile.load(&pacer{yield: proceed})
	if err != nil {
		t.Fatal(err)
	}
	return s, c
}

func TestProfileIsCopiedOrReduced(t *testing.T) {
	m, small, padding := quadrants(64, 32, "RGBW"), newProfile(spaceRGB, "rTRC", gammaCurve), strings.Repeat("secret", 12_000)
	for name, tc := range map[string]struct {
		profile, want []byte
	}{
		"small":             {small, small},
		"large private tag": {newProfile(spaceRGB, "targ", padding, "rTRC", gammaCurve), small},
		"trailing data":     {slices.Concat(small, []byte("secret")), small},
		"truncated":         {small[:len(small)-2], nil},
		"other color space": {newProfile(spaceCMYK), nil},
	} {
		t.Run(name, func(t *testing.T) {
			for i, data := range [][]byte{encode(t, "jpeg", m), fixture(t, "lossy.webp"), encode(t, "png", m)} {
				data = withProfile(data, tc.profile)
				check(t, data, "64x32", []string{"jpeg", "jpeg", "png"}[i], 64, 32, "RGBW")
				if _, got := inspectThumbnail(t, data); !bytes.Equal(got, tc.want) {
					t.Errorf("image %d has the profile %.200q", i, got)
				}
			}
		})
	}
}

func TestGrayProfileGetsGrayPixels(t *testing.T) {
	m, want := image.NewGray(image.Rect(0, 0, 64, 32)), newProfile(spaceGray, "kTRC", gammaCurve)
	draw.Draw(m, m.Rect, quadrants(64, 32, "W--W"), image.Point{}, draw.Src)
	transparent := withPNGChunk(encode(t, "png", m), "tRNS", []byte{0, 0})
	check(t, transparent, "32x16", "png", 32, 16, "W--W")
	for i, data := range [][]byte{encode(t, "jpeg", m), encode(t, "png", m), transparent} {
		if s, got := inspectThumbnail(t, withProfile(data, want)); s.space != spaceGray || !bytes.Equal(got, want) {
			t.Errorf("image %d has %s pixels and the profile %q", i, s.space, got)
		}
	}
}

func TestPNGColorChunksAreCopied(t *testing.T) {
	data := encode(t, "png", image.NewNRGBA64(image.Rect(0, 0, 4, 2)))
	for kind, size := range pngColorChunks {
		want := bytes.Repeat([]byte{1}, size)
		if s, _ := inspectThumbnail(t, withPNGChunk(data, kind, want)); !bytes.Equal(s.pngColors[kind], want) {
			t.Errorf("%s: got %q", kind, s.pngColors)
		}
		check(t, withPNGChunk(data, kind, append(want, "secret"...)), "4x2", "png", 4, 2, "----")
	}
}

func TestCMYKIsConvertedWithoutItsProfile(t *testing.T) {
	// This image has one block, in which each of the four inks has a coverage of 50%.
	huffman := "\x01" + strings.Repeat("\x00", 16)
	data := []byte("\xff\xd8\x00\xff\xd9")
	data = withSegment(data, markerScan, []byte{4, 1, 0, 2, 0, 3, 0, 4, 0, 0, 63, 0})
	data = withSegment(data, 0xc4, []byte("\x00"+huffman+"\x10"+huffman))
	data = withSegment(data, markerBaseline, []byte{8, 0, 8, 0, 8, 4, 1, 0x11, 0, 2, 0x11, 0, 3, 0x11, 0, 4, 0x11, 0})
	for _, encoding := range []string{"\x00", "\x02"} { // CMYK and YCCK
		adobe := withSegment(data, markerAdobe, []byte("Adobe\x00\x64\x00\x00\x00\x00"+encoding))
		s, c := inspectThumbnail(t, withProfile(adobe, newProfile(spaceCMYK)))
		m, err := s.decode(s.input())
		if err != nil {
			t.Fatal(err)
		}
		got := color.GrayModel.Convert(m.At(0, 0)).(color.Gray)
		if c != nil || s.space != spaceRGB || got.Y < 61 || got.Y > 67 {
			t.Errorf("got %v in %s and a profile of %d bytes, want dark gray without a profile", got, s.space, len(c))
		}
	}
}

func TestLargeProfilesAreChargedOrRejected(t *testing.T) {
	m, padding := quadrants(2, 2, "RGBW"), strings.Repeat("\x00", maxInflatedProfile)
	for name, data := range map[string][]byte{
		"is too large":  withProfile(encode(t, "png", m), newProfile(spaceRGB, "targ", padding)),
		"to copy":       withProfile(encode(t, "png", m), newProfile(spaceRGB, "rTRC", padding[200:])),
		"large to copy": withProfile(encode(t, "jpeg", m), newProfile(spaceRGB, "A2B0", padding)),
	} {
		s, err := Inspect(data)
		if err == nil {
			err = renderWithinEstimate(t, s, entity.ThumbnailSize{Width: 2, Height: 2})
		}
		if !fault.Is(err, fault.IllegalArgument) || !strings.Contains(err.Error(), name) {
			t.Errorf("got %v, want an error with %q", err, name)
		}
	}
}

func TestOrientationThatBrowsersIgnoreIsIgnored(t *testing.T) {
	data, tag := encode(t, "png", quadrants(64, 32, "RGBW")), exif(binary.BigEndian, 3)
	end := len(data) - 12
	check(t, slices.Concat(data[:end], appendPNGChunk(nil, "eXIf", tag), data[end:]), "64x32", "png", 64, 32, "RGBW")
	check(t, withWebPChunk(fixture(t, "lossy.webp"), "EXIF", tag), "64x32", "jpeg", 64, 32, "RGBW")
}

func FuzzProfile(f *testing.F) {
	f.Add(newProfile(spaceRGB, "rTRC", gammaCurve, "gTRC", gammaCurve, "targ", "private"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		p := &pacer{yield: proceed}
		if c, _ := (embeddedProfile{parts: [][]byte{data}}).load(p); c != nil {
			c.reduced()
		}
	})
}
