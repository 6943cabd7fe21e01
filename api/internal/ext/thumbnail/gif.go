package thumbnail

import (
	"encoding/binary"
	"image/gif"
)

// inspectGIF reads the screen size of a GIF image. That size bounds the memory, because the decoder
// reads only the first frame, and rejects a frame that exceeds the screen before allocating it.
func (s *Source) inspectGIF(data []byte) error {
	if len(data) < 10 {
		return malformed("GIF is truncated")
	}
	err := s.setCanvas(int64(binary.LittleEndian.Uint16(data[6:])), int64(binary.LittleEndian.Uint16(data[8:])), maxPixels)
	s.decode, s.decoderBytes = gif.Decode, 2*s.pixels() // The decoder copies an interlaced frame.
	return err
}
