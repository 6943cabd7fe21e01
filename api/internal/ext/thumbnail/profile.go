package thumbnail

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"io"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	profileHeaderBytes = 132 // size of the header of an ICC profile, including the number of tags
	profileEntryBytes  = 12  // size of an entry of the tag table
	maxProfileTags     = 1024

	// maxInflatedProfile is the maximum size of a profile in a PNG image. The other formats do not
	// compress profiles, so the size of the file limits them.
	maxInflatedProfile = 4 << 20
	// maxUnchangedProfile is the size above which a profile is reduced to displayTags.
	maxUnchangedProfile = 8 << 10
	// maxCopiedProfile is the maximum size of a thumbnail's profile. It fits in one JPEG segment.
	maxCopiedProfile = 65_000
	maxDeflateRatio  = 1032
)

// displayTags lists the tags that a profile needs to be valid and to display an image.
var displayTags = []string{"desc", "cprt", "wtpt", "chad", "cicp", "rXYZ", "gXYZ", "bXYZ", "rTRC", "gTRC", "bTRC", "kTRC", "A2B0", "A2B1", "B2A0"}

// Color spaces of pixels, as the header of a profile names them.
const (
	spaceRGB  = "RGB "
	spaceGray = "GRAY"
	spaceCMYK = "CMYK"
)

// embeddedProfile is an ICC profile as an image file stores it. The zero value means no profile.
type embeddedProfile struct {
	parts      [][]byte
	compressed bool
}

// maxBytes returns an upper bound on the size of the profile that load returns.
func (e embeddedProfile) maxBytes() (n int64) {
	for _, part := range e.parts {
		n += int64(len(part))
	}
	if e.compressed {
		return min(n*maxDeflateRatio, maxInflatedProfile)
	}
	return n
}

// load returns the profile. It returns nil if the profile is missing or corrupt, because browsers
// then also display the image without it.
func (e embeddedProfile) load(p *pacer) (profile, error) {
	r := io.Reader(pacedReader{p, concatenate(e.parts)})
	if e.compressed {
		var err error
		if r, err = zlib.NewReader(r); err != nil {
			return nil, p.err
		}
	}
	header := make([]byte, profileHeaderBytes)
	if _, err := io.ReadFull(r, header); err != nil || !hasPrefix(header[36:], "acsp") {
		return nil, p.err
	}
	size := uint32At(header, 0)
	tags := uint32At(header, 128)
	if (e.compressed && size > maxInflatedProfile) || tags > maxProfileTags {
		return nil, unsupportedProfile("is too large")
	}
	if size > e.maxBytes() || size < profileHeaderBytes+tags*profileEntryBytes {
		return nil, nil
	}
	data := make(profile, size)
	if _, err := io.ReadFull(r, data[copy(data, header):]); err != nil {
		return nil, p.err
	}
	for entry := range slices.Chunk(data.entries(), profileEntryBytes) {
		if uint32At(entry, 4)+uint32At(entry, 8) > size {
			return nil, nil
		}
	}
	return data, nil
}

func unsupportedProfile(problem string) error {
	return fault.New(fault.IllegalArgument, "cannot create a thumbnail with the right colors, because the image's color profile %s; convert the image to sRGB", problem)
}

func uint32At(b []byte, offset int) int64 { return int64(binary.BigEndian.Uint32(b[offset:])) }

func putUint32(b []byte, v int) {
	binary.BigEndian.PutUint32(b, uint32(v)) // #nosec G115 -- sizes within a thumbnail's profile
}

// profile is an ICC profile (ICC.1:2022) whose tags are all within its bounds.
type profile []byte

func (c profile) space() string { return string(c[16:20]) }

func (c profile) entries() []byte {
	return c[profileHeaderBytes:][:uint32At(c, 128)*profileEntryBytes]
}

// tag returns the data of a tag, or nil if the profile does not have it.
func (c profile) tag(name string) []byte {
	for entry := range slices.Chunk(c.entries(), profileEntryBytes) {
		if hasPrefix(entry, name) {
			return c[uint32At(entry, 4):][:uint32At(entry, 8)]
		}
	}
	return nil
}

// reduced returns a copy with only the displayTags, or nil if that exceeds maxCopiedProfile.
func (c profile) reduced() profile {
	names := slices.DeleteFunc(slices.Clone(displayTags), func(name string) bool { return c.tag(name) == nil })
	out := make(profile, profileHeaderBytes+len(names)*profileEntryBytes)
	copy(out, c[:84]) // The checksum follows, and zero means that there is none.
	putUint32(out[128:], len(names))
	var previous []byte
	offset := len(out)
	for i, name := range names {
		data := c.tag(name)
		if !bytes.Equal(data, previous) { // The three channels usually share one curve.
			offset, previous = len(out), data
			if offset+len(data) > maxCopiedProfile {
				return nil
			}
			out = append(append(out, data...), make([]byte, -len(data)&3)...)
		}
		entry := out.entries()[i*profileEntryBytes:]
		copy(entry, name)
		putUint32(entry[4:], offset)
		putUint32(entry[8:], len(data))
	}
	putUint32(out, len(out))
	return out
}

// thumbnailProfile returns the profile to embed in a thumbnail, if any.
func (s *Source) thumbnailProfile(p *pacer) (profile, error) {
	if s.space == spaceCMYK {
		return nil, nil // Package image/color converts the pixels to RGB, so the profile does not apply.
	}
	c, err := s.profile.load(p)
	if c == nil {
		return nil, err
	}
	if c.space() != s.space && (s.space != spaceGray || c.space() != spaceRGB) {
		return nil, nil // Browsers ignore a profile for another color space.
	}
	if len(c) <= maxUnchangedProfile {
		return c, nil
	}
	small := c.reduced()
	if small == nil && s.pngColors["cICP"] == nil { // This chunk takes precedence over a profile.
		return nil, unsupportedProfile("is too large to copy")
	}
	return small, nil
}
