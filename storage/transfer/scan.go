package transfer

import (
	"bufio"
	"encoding/json"
	"errors"
	"hash"
	"io"
	"regexp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// scanner splits a stream into JSON objects without parsing them. The objects may be elements of an
// array, or may be separated only by white space and commas.
//
// Some Usergrid exports consist of a single wrapper object, in which each field holds either one
// entity or an array of a collection's entities. The scanner descends into the wrapper and returns
// the objects inside it. It records the name of the enclosing field in scanner.key.
type scanner struct {
	input        *bufio.Reader
	sum          hash.Hash // hash of all bytes before the current object, or nil if no hash is needed
	object       []byte
	offset       uint64 // byte offset of the end of the current object
	number       uint64 // number of the current object, starting at 1
	inWrapper    bool   // whether the scanner has descended into a wrapper object
	sawContainer bool   // whether the scanner has entered an array or a wrapper object
	depth        int    // number of open arrays and objects that enclose the current object
	key          string // name of the wrapper object's field that holds the current object or its array
}

func newScanner(r io.Reader) *scanner { return &scanner{input: bufio.NewReaderSize(r, 64<<10)} }

func malformed(number uint64, format string, args ...any) *fault.Error {
	f := fault.New(fault.JSONParse, format, args...)
	f.Message = linePrefix(number) + f.Message
	return f
}

// next returns the next object, or io.EOF at the end of the input. The slice is valid until the
// next call.
func (s *scanner) next() ([]byte, error) {
	s.hashBytes(s.object)
	s.object = s.object[:0]
	if cap(s.object) > 1<<20 {
		s.object = nil
	}
	for {
		c, err := s.input.ReadByte()
		if err != nil {
			if errors.Is(err, io.EOF) {
				return nil, io.EOF
			}
			return nil, err
		}
		s.offset++
		if c == '{' {
			if s.number == 0 && !s.inWrapper && s.enterWrapper() {
				continue
			}
			s.number++
			s.object = append(s.object, c)
			return s.object, s.readObject()
		}
		s.hashBytes([]byte{c})
		switch {
		case c == ' ', c == '\t', c == '\r', c == '\n', c == ',':
		case c == '[':
			s.sawContainer = true
			s.depth++
		case c == ']', c == '}' && s.inWrapper:
			s.depth--
		case c == '"' && s.inWrapper:
			if err := s.readKey(); err != nil {
				return nil, err
			}
		default:
			return nil, malformed(s.number+1, "unexpected character %q; expected a JSON object", c)
		}
	}
}

// hashBytes adds bytes that the scanner has consumed to the running hash, if there is one.
func (s *scanner) hashBytes(b []byte) {
	if s.sum != nil {
		_, _ = s.sum.Write(b) // hash.Write never returns an error
	}
}

// wrapperPrefix detects an export whose entities are all wrapped in one JSON object. It matches the
// name of that object's first field, which is either "collections" or an entity's UUID.
var wrapperPrefix = regexp.MustCompile(`^\s*"(?:(collections)"\s*:\s*\{|[0-9a-fA-F]{8}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{4}-[0-9a-fA-F]{12}"\s*:\s*\{)`)

// enterWrapper reports whether the opening brace that was just read starts an object that wraps the
// whole export. If so, it makes the scanner return the objects inside the wrapper instead of the
// wrapper itself.
func (s *scanner) enterWrapper() bool {
	head, _ := s.input.Peek(200) // Ignore the error, because fewer than 200 bytes may remain in the file.
	found := wrapperPrefix.FindSubmatchIndex(head)
	if found == nil {
		return false
	}
	s.inWrapper = true
	s.sawContainer = true
	s.depth++
	s.hashBytes([]byte{'{'})
	if found[2] >= 0 { // The wrapper's first field is "collections", so descend into that nested object too.
		s.depth++
		s.hashBytes(head[:found[1]])
		s.offset += uint64(found[1])
		_, _ = s.input.Discard(found[1]) // Discard cannot fail, because the bytes are buffered.
	}
	return true
}

// maxKey is the maximum length of a field name in a wrapper object, in bytes.
const maxKey = 4 << 10

// readKey reads the remainder of a field name after its opening quote, and the colon that follows
// it.
func (s *scanner) readKey() error {
	text := []byte{'"'}
	for escaped := false; len(text) < maxKey; {
		c, err := s.input.ReadByte()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		s.offset++
		s.hashBytes([]byte{c})
		text = append(text, c)
		if c == '"' && !escaped {
			if json.Unmarshal(text, &s.key) != nil {
				break
			}
			return s.readColon()
		}
		escaped = c == '\\' && !escaped
	}
	return malformed(s.number+1, "malformed collection name")
}

func (s *scanner) readColon() error {
	for {
		c, err := s.input.ReadByte()
		if errors.Is(err, io.EOF) {
			return malformed(s.number+1, "file is truncated after %.60q", s.key)
		}
		if err != nil {
			return err
		}
		s.offset++
		s.hashBytes([]byte{c})
		switch c {
		case ':':
			return nil
		case ' ', '\t', '\r', '\n':
		default:
			return malformed(s.number+1, "missing colon after %.60q", s.key)
		}
	}
}

// readObject reads the remainder of the current object into s.object.
func (s *scanner) readObject() error {
	var object jsontext.BracketScanner
	object.Feed(s.object)
	for complete := false; !complete; {
		if len(s.object) >= MaxObject {
			return malformed(s.number, "object exceeds the maximum size of %d bytes", MaxObject)
		}
		if _, err := s.input.Peek(1); err != nil {
			if errors.Is(err, io.EOF) {
				return malformed(s.number, "file is truncated: unterminated object")
			}
			return err
		}
		chunk, _ := s.input.Peek(min(s.input.Buffered(), MaxObject-len(s.object)))
		var n int
		n, complete = object.Feed(chunk)
		s.object = append(s.object, chunk[:n]...)
		_, _ = s.input.Discard(n) // Discard cannot fail, because the bytes are buffered.
		s.offset += uint64(n)
	}
	return nil
}
