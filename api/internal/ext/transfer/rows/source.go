package rows

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
)

const bom = "\xef\xbb\xbf"

// source reads the text of a file byte by byte. It converts UTF-16 to UTF-8, and returns the bytes
// of any other encoding unchanged.
type source struct {
	file   io.ReaderAt
	input  *bufio.Reader
	offset int64 // file offset of the next character

	order     binary.ByteOrder // byte order of a UTF-16 file; nil for other encodings
	isUnicode bool             // whether the file is UTF-16 or has a byte order mark
	pending   []byte           // unread UTF-8 bytes of the last UTF-16 character
	buffer    [utf8.UTFMax]byte
}

// newSource returns a source that is positioned after the byte order mark, if there is one. It
// returns an IllegalArgument error if the file is not text.
func newSource(file io.ReaderAt) (*source, error) {
	s := &source{file: file, input: bufio.NewReaderSize(io.NewSectionReader(file, 0, math.MaxInt64), bufferSize)}
	head, err := s.input.Peek(16)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	// Without a byte order mark, UTF-16 is recognized by its first two characters.
	hasZeros := func(at int) bool {
		return len(head) >= 4 && head[at] == 0 && head[at+2] == 0 && head[1-at] != 0 && head[3-at] != 0
	}
	skip := 0
	switch {
	case bytes.HasPrefix(head, []byte(bom)):
		skip = len(bom)
	case bytes.HasPrefix(head, []byte("\xff\xfe")) && !bytes.HasPrefix(head[2:], []byte{0, 0}):
		s.order, skip = binary.LittleEndian, 2
	case bytes.HasPrefix(head, []byte("\xfe\xff")):
		s.order, skip = binary.BigEndian, 2
	case hasZeros(1):
		s.order = binary.LittleEndian
	case hasZeros(0):
		s.order = binary.BigEndian
	case bytes.IndexByte(head, 0) >= 0, bytes.HasPrefix(head, []byte("\x1f\x8b")):
		return nil, fault.New(fault.IllegalArgument, "file is not text; upload uncompressed CSV or JSON, or save the workbook as CSV")
	}
	s.isUnicode = skip > 0 || s.order != nil
	s.discard(skip)
	return s, nil
}

// discard skips n bytes of the file, which must be buffered.
func (s *source) discard(n int) {
	_, _ = s.input.Discard(n) // Discard cannot fail because the bytes are buffered.
	s.offset += int64(n)
}

func (s *source) seek(offset int64) {
	s.input.Reset(io.NewSectionReader(s.file, offset, math.MaxInt64-offset))
	s.offset, s.pending = offset, nil
}

// readByte returns the next byte. Malformed UTF-16 yields a byte that is invalid in UTF-8.
func (s *source) readByte() (byte, error) {
	if s.order == nil {
		c, err := s.input.ReadByte()
		if err == nil {
			s.offset++
		}
		return c, err
	}
	if len(s.pending) == 0 {
		units, err := s.input.Peek(4)
		if len(units) == 0 || (err != nil && !errors.Is(err, io.EOF)) {
			return 0, err
		}
		c, size := s.decodeUTF16(units)
		s.discard(size)
		if c < 0 {
			return 0xff, nil
		}
		s.pending = utf8.AppendRune(s.buffer[:0], c)
	}
	c := s.pending[0]
	s.pending = s.pending[1:]
	return c, nil
}

// decodeUTF16 returns the first character of units and its size. The character is negative if it is
// malformed.
func (s *source) decodeUTF16(units []byte) (c rune, size int) {
	if len(units) < 2 {
		return -1, 1
	}
	c = rune(s.order.Uint16(units))
	if !utf16.IsSurrogate(c) {
		return c, 2
	}
	if len(units) == 4 {
		c = utf16.DecodeRune(c, rune(s.order.Uint16(units[2:])))
		if c != utf8.RuneError {
			return c, 4
		}
	}
	return -1, 2
}

// skip consumes the next character if it is the ASCII character c. Any read error is left for the
// next read to report.
func (s *source) skip(c byte) bool {
	size := 1
	if s.order != nil {
		size = 2
	}
	next, err := s.input.Peek(size)
	if err != nil {
		return false
	}
	if (size == 1 && next[0] != c) || (size == 2 && s.order.Uint16(next) != uint16(c)) {
		return false
	}
	s.discard(size)
	return true
}

// sample returns up to bufferSize bytes of text without consuming them.
func (s *source) sample() (text []byte, err error) {
	defer s.seek(s.offset)
	for len(text) < bufferSize {
		c, err := s.readByte()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		text = append(text, c)
	}
	return text, nil
}

// advance consumes n bytes of text.
func (s *source) advance(n int) error {
	for range n {
		if _, err := s.readByte(); err != nil {
			return err
		}
	}
	return nil
}
