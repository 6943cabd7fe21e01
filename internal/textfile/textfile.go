// Package textfile converts the files that users save to UTF-8.
//
// A byte order mark decides the encoding. Without one, a file has the encoding that the user names,
// or else UTF-8. Nothing is guessed, because almost any bytes are valid in most legacy encodings.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// HeadSize is the number of bytes at the start of a file that [NewDecoder] needs.
const HeadSize = 16

// InvalidError reports text that is not valid in the encoding of its file.
type InvalidError struct {
	Line     uint64 // one-based
	Encoding string // name of the expected encoding
}

func (e *InvalidError) Error() string {
	return fmt.Sprintf("line %d is not valid %s", e.Line, e.Encoding)
}

// Decoder converts the parts of one file. It keeps no state between parts.
type Decoder struct {
	name     string
	encoding encoding.Encoding // nil for UTF-8
}

// NewDecoder returns the decoder for a file that starts with head. The encoding, which has the
// given name, must be stateless. If it is nil, it is UTF-8.
func NewDecoder(head []byte, e encoding.Encoding, name string) *Decoder {
	switch {
	case bytes.HasPrefix(head, []byte("\xff\xfe")):
		return &Decoder{"UTF-16", unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)}
	case bytes.HasPrefix(head, []byte("\xfe\xff")):
		return &Decoder{"UTF-16", unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)}
	case e == nil, e == unicode.UTF8, bytes.HasPrefix(head, byteOrderMark):
		return &Decoder{name: "UTF-8"}
	}
	return &Decoder{name, e}
}

var byteOrderMark = []byte("\ufeff")

// IsVerbatim reports whether the file is UTF-8, so that decoding only validates it.
func (d *Decoder) IsVerbatim() bool { return d.encoding == nil }

// Part is the position of some bytes in their file.
type Part struct {
	Offset int64
	Lines  uint64 // number of preceding lines
	IsLast bool
}

// Decode converts a part of the file, including any byte order mark, and returns the number of
// bytes that it has consumed. It leaves an incomplete character for the next part. The error is an
// [*InvalidError].
func (d *Decoder) Decode(data []byte, at Part) (text []byte, consumed int, err error) {
	var size int
	if d.IsVerbatim() {
		text = make([]byte, len(data))
		size, consumed, err = encoding.UTF8Validator.Transform(text, data, at.IsLast)
	} else {
		text = make([]byte, len(data)*utf8.UTFMax)
		size, consumed, err = d.encoding.NewDecoder().Transform(text, data, at.IsLast)
		if i := bytes.IndexRune(text[:size], utf8.RuneError); i >= 0 { // The library substitutes it.
			size, err = i, encoding.ErrInvalidUTF8
		}
	}
	// A zero byte is valid UTF-8, but at the start it indicates UTF-16 or a file that is not text.
	if at.Offset == 0 && bytes.IndexByte(text[:min(size, HeadSize)], 0) >= 0 {
		size, err = 0, encoding.ErrInvalidUTF8
	}
	if err != nil && !errors.Is(err, transform.ErrShortSrc) {
		return nil, 0, &InvalidError{Line: at.Lines + CountLines(text[:size]) + 1, Encoding: d.name}
	}
	return text[:size], consumed, nil
}

// CountLines returns the number of line terminators in a part of a file, assuming that they are
// all of one kind.
func CountLines(text []byte) uint64 {
	n := bytes.Count(text, []byte{'\n'})
	if n == 0 {
		n = bytes.Count(text, []byte{'\r'})
	}
	return uint64(n) // #nosec G115 -- not negative
}

// Decode returns the text of a whole file that is UTF-8, or UTF-16 with a byte order mark. The name
// is for the error message.
func Decode(name string, data []byte) ([]byte, error) {
	text, _, err := NewDecoder(data, nil, "").Decode(data, Part{IsLast: true})
	if invalid, ok := errors.AsType[*InvalidError](err); ok {
		return nil, fmt.Errorf("%s:%d: text is not valid %s; save the file with the encoding UTF-8", name, invalid.Line, invalid.Encoding)
	}
	return bytes.TrimPrefix(text, byteOrderMark), nil
}

// Read is like [Decode] for the file at path.
func Read(path string) ([]byte, error) {
	data, err := os.ReadFile(path) // #nosec G304 -- the user names the file
	if err != nil {
		return nil, err
	}
	return Decode(path, data)
}
