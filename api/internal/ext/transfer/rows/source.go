package rows

import (
	"bufio"
	"errors"
	"io"
	"math"
)

const bom = "\xef\xbb\xbf"

// source reads a file byte by byte.
type source struct {
	file   io.ReaderAt
	input  *bufio.Reader
	offset int64 // file offset of the next byte
}

// newSource returns a source that is positioned after the byte order mark, if there is one.
func newSource(file io.ReaderAt) (*source, error) {
	s := &source{file: file, input: bufio.NewReaderSize(io.NewSectionReader(file, 0, math.MaxInt64), bufferSize)}
	head, err := s.peek(len(bom))
	if string(head) == bom {
		s.discard(len(bom))
	}
	return s, err
}

// peek returns up to n bytes without consuming them. They are valid until the next read.
func (s *source) peek(n int) ([]byte, error) {
	text, err := s.input.Peek(n)
	if errors.Is(err, io.EOF) {
		return text, nil
	}
	return text, err
}

// discard skips n bytes of the file, which must be buffered.
func (s *source) discard(n int) {
	_, _ = s.input.Discard(n) // Discard cannot fail because the bytes are buffered.
	s.offset += int64(n)
}

func (s *source) seek(offset int64) {
	if ahead := offset - s.offset; ahead >= 0 && ahead <= int64(s.input.Buffered()) {
		s.discard(int(ahead))
		return
	}
	s.input.Reset(io.NewSectionReader(s.file, offset, math.MaxInt64-offset))
	s.offset = offset
}

func (s *source) readByte() (byte, error) {
	c, err := s.input.ReadByte()
	if err == nil {
		s.offset++
	}
	return c, err
}

// skip consumes the next byte if it is c. Any read error is left for the next read to report.
func (s *source) skip(c byte) bool {
	next, _ := s.input.Peek(1)
	if len(next) == 0 || next[0] != c {
		return false
	}
	s.discard(1)
	return true
}
