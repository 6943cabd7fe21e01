package transfer

import (
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/trellisdb/trellis/storage/fault"
)

// Source identifies the system that wrote a file.
type Source byte

// Supported sources.
const (
	Unknown  Source = iota // the source will be detected from the first object
	Trellis                // a Trellis export
	Usergrid               // a Usergrid export
)

// Position is a location in a file at which [Resume] can continue reading. Tasks persist it as
// JSON, so the JSON field names must not change.
type Position struct {
	Source Source `json:"Source"`
	Offset uint64 `json:"At"`     // byte offset in the file
	Number uint64 `json:"Number"` // number of JSON objects read so far
	// Key is the name of the field of a Usergrid export that encloses the position, if there is one.
	Key string `json:"Key,omitempty"`
}

// Reader reads an export file line by line. For an invalid line, it returns a JSONParse or
// IllegalArgument error that includes the line number. The caller can continue with the next line
// unless [Reader.Broken] returns true.
type Reader struct {
	// DefaultType is the type assigned to Usergrid entities that do not specify a type and are not
	// listed under the name of a collection. If it is empty, such entities are rejected.
	DefaultType string

	s          *scanner
	source     Source
	started    bool // whether the first object has been read
	header     *Header
	seen       End // number of lines read so far, by kind
	sawTrailer bool
	missing    *MissingFiles // from the trailer; not part of seen, which must stay small enough to save
	broken     bool
}

// NewReader returns a Reader that reads a file from the start.
func NewReader(r io.Reader) *Reader {
	s := newScanner(r)
	s.sum = sha256.New()
	return &Reader{s: s}
}

// Resume returns a Reader that continues at a position returned by [Reader.Position]. The input r
// must start at that position. Because the Reader has not seen the earlier lines, it does not
// verify the counts or the checksum in the trailer.
func Resume(r io.Reader, at Position) *Reader {
	s := newScanner(r)
	s.offset, s.number, s.inWrapper, s.key = at.Offset, at.Number, at.Source == Usergrid, at.Key
	return &Reader{s: s, source: at.Source, started: at.Number > 0}
}

// Position returns the position in the file just after the last line that was read.
func (r *Reader) Position() Position { return Position{r.source, r.s.offset, r.s.number, r.s.key} }

// Raw returns the unparsed JSON object of the last line that was read. The slice is valid until the
// next call to [Reader.Next].
func (r *Reader) Raw() []byte { return r.s.object }

// Broken reports whether r can return no more lines, because it has reached the end of the file or
// encountered an unrecoverable error.
func (r *Reader) Broken() bool { return r.broken }

// largeLines limits the number of large lines that the process decodes at the same time, because
// decoding takes many times their size. A slot is never held while input is read.
var largeLines = make(chan struct{}, 2)

// Next returns the next line, or io.EOF at the end of the file. The line is valid until the next
// call to Next.
func (r *Reader) Next() (*Line, error) {
	raw, err := r.s.next()
	if err != nil {
		r.broken = true
		return nil, err
	}
	if r.sawTrailer {
		r.broken = true
		return nil, malformed(r.s.number, "unexpected data after the trailer")
	}
	if len(raw) > maxListValues {
		largeLines <- struct{}{}
		defer func() { <-largeLines }()
	}
	if !r.started {
		r.started = true
		if r.source == Unknown {
			r.source = detectSource(raw)
		}
	}
	var line *Line
	if r.source == Usergrid {
		line, err = parseUsergrid(raw, r.s.key, r.DefaultType)
	} else {
		line, err = parseLine(raw)
	}
	if err != nil {
		// The lines after an unsupported header could be misinterpreted.
		if r.source == Trellis && detectSource(raw) == Trellis {
			r.broken = true
		}
		var f *fault.Error
		if errors.As(err, &f) {
			err = &fault.Error{Code: f.Code, Message: linePrefix(r.s.number) + f.Message, Cause: f.Cause}
		}
		return nil, err
	}
	line.Number = r.s.number
	return line, r.count(line)
}

func linePrefix(number uint64) string { return fmt.Sprintf("line %d: ", number) }

// count adds a line to the running counts. For the trailer, it verifies the counts and the
// checksum.
func (r *Reader) count(line *Line) error {
	switch line.Kind {
	case KindHeader:
		if line.Number != 1 {
			r.broken = true
			return malformed(line.Number, "unexpected second header; the input may be two concatenated files")
		}
		r.header = line.Header
	case KindCollection:
		r.seen.Collections++
	case KindEntity:
		r.seen.Entities++
	case KindEdge:
		r.seen.Edges++
	case KindData:
		r.seen.Chunks++
	case KindFeed:
		r.seen.Feeds++
	case KindCounter:
		r.seen.Counters++
	case KindEnd:
		r.sawTrailer, r.missing = true, line.End.Missing
		if r.s.sum == nil {
			return nil // A reader created by Resume cannot verify the trailer, because it skipped the earlier lines.
		}
		seen := r.seen
		seen.Missing = line.End.Missing
		seen.Kind, seen.SHA256 = line.End.Kind, hex.EncodeToString(r.s.sum.Sum(nil))
		if *line.End != seen {
			r.broken = true
			return malformed(line.Number, "file is corrupt: the trailer does not match the contents")
		}
	}
	return nil
}

// Verify reads a whole file and returns its header, line counts and missing files. The header is
// nil for a Usergrid export, which has no header or trailer. Verify returns a JSONParse error if a
// Trellis export is truncated or corrupt.
func Verify(in io.Reader) (*Header, End, error) {
	r := NewReader(in)
	_, err := r.Verify(func() bool { return false })
	end := r.seen
	end.Missing = r.missing
	return r.header, end, err
}

// Verify reads the remaining lines and returns an error if the file is truncated or corrupt. It
// calls pause before each line and stops early if pause returns true. The boolean result reports
// whether Verify reached the end of the file.
func (r *Reader) Verify(pause func() bool) (done bool, err error) {
	for !pause() {
		_, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return true, r.checkEnd()
		case err != nil && (r.broken || r.source == Trellis):
			return false, err
		}
	}
	return false, nil
}

// checkEnd is called at the end of the input. It returns an error if the file is empty or
// truncated.
func (r *Reader) checkEnd() error {
	if !r.started && !r.s.sawContainer {
		return fault.New(fault.JSONParse, "file is empty")
	}
	if r.s.depth != 0 {
		return fault.New(fault.JSONParse, "file is truncated: unterminated array or object")
	}
	if r.source == Trellis && !r.sawTrailer {
		return fault.New(fault.JSONParse, "file is truncated: the trailer is missing")
	}
	return nil
}

// savedReader is the serialized state of a Reader that is partway through a file.
type savedReader struct {
	Position   Position `json:"place"`
	Seen       End      `json:"seen"`
	SawTrailer bool     `json:"ended"`
	Sum        []byte   `json:"sum"` // marshaled state of the SHA-256 hash
	Inside     bool     `json:"inside,omitempty"`
	Depth      int      `json:"depth,omitempty"`
}

// Save returns the reader's state, including the running counts and checksum. [Restore] uses the
// state to continue after the last line that was read.
func (r *Reader) Save() ([]byte, error) {
	_, _ = r.s.sum.Write(r.s.object) // hash.Write never returns an error
	r.s.object = r.s.object[:0]
	sum, err := r.s.sum.(encoding.BinaryMarshaler).MarshalBinary()
	if err != nil {
		return nil, fmt.Errorf("save checksum state: %w", err)
	}
	return json.Marshal(savedReader{r.Position(), r.seen, r.sawTrailer, sum, r.s.inWrapper, r.s.depth})
}

// Restore recreates a Reader from the state that [Reader.Save] returned. The open function must
// return the file's contents starting at the given byte offset. Restore returns a Corrupt error if
// the state is invalid.
func Restore(state []byte, open func(offset uint64) io.Reader) (*Reader, error) {
	var s savedReader
	if err := json.Unmarshal(state, &s); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "invalid saved reader state")
	}
	r := Resume(open(s.Position.Offset), s.Position)
	r.seen, r.sawTrailer, r.s.sum, r.s.inWrapper, r.s.depth = s.Seen, s.SawTrailer, sha256.New(), s.Inside, s.Depth
	if err := r.s.sum.(encoding.BinaryUnmarshaler).UnmarshalBinary(s.Sum); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "invalid saved checksum state")
	}
	return r, nil
}

func detectSource(raw []byte) Source {
	var first struct {
		Kind   string `json:"kind"`
		Format string `json:"format"`
	}
	if json.Unmarshal(raw, &first) == nil && first.Kind == "header" && first.Format == Format {
		return Trellis
	}
	return Usergrid
}
