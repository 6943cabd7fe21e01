package transfer

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/trellisdb/trellis/internal/fault"
)

// source identifies the system that wrote a file.
type source byte

const (
	unknownSource source = iota // the source will be detected from the first object
	trellisSource
	usergridSource
)

// Position is a location in a file.
type Position struct {
	Offset uint64 // byte offset in the file
	Number uint64 // number of JSON objects read so far
}

// Reader reads an export file line by line. For an invalid line, it returns a JSONParse or
// IllegalArgument error that includes the line number. The caller can continue with the next line
// unless [Reader.Broken] returns true.
type Reader struct {
	// DefaultType is the type assigned to Usergrid entities that do not specify a type and are not
	// listed under the name of a collection. If it is empty, such entities are rejected.
	DefaultType string

	scanner    *scanner
	source     source
	started    bool // whether the first object has been read
	header     *Header
	seen       End // number of lines read so far, by kind
	sawTrailer bool
	missing    *MissingFiles // from the trailer
	broken     bool
}

// NewReader returns a Reader that reads a file from the start.
func NewReader(r io.Reader) *Reader {
	s := newScanner(r)
	s.sum = sha256.New()
	return &Reader{scanner: s}
}

// NewExcerptReader returns a Reader for any selection of lines in the format of a Trellis export.
// It requires no header, and does not verify the counts or the checksum in a trailer.
func NewExcerptReader(r io.Reader) *Reader {
	return &Reader{scanner: newScanner(r), source: trellisSource}
}

// Position returns the position in the file just after the last line that was read.
func (r *Reader) Position() Position { return Position{r.scanner.offset, r.scanner.number} }

// Raw returns the unparsed JSON object of the last line that was read. The slice is valid until the
// next call to [Reader.Next].
func (r *Reader) Raw() []byte { return r.scanner.object }

// Broken reports whether r can return no more lines, because it has reached the end of the file or
// encountered an unrecoverable error.
func (r *Reader) Broken() bool { return r.broken }

// Next returns the next line, or io.EOF at the end of the file. The line is valid until the next
// call to Next.
func (r *Reader) Next() (*Line, error) {
	raw, err := r.scanner.next()
	if err != nil {
		r.broken = true
		return nil, err
	}
	if r.sawTrailer {
		r.broken = true
		return nil, malformed(r.scanner.number, "unexpected data after the trailer")
	}
	if !r.started {
		r.started = true
		if r.source == unknownSource {
			r.source = detectSource(raw)
		}
	}
	var line *Line
	if r.source == usergridSource {
		line, err = parseUsergrid(raw, r.scanner.key, r.DefaultType)
	} else {
		line, err = parseLine(raw)
	}
	if err != nil {
		// The lines after an unsupported header could be misinterpreted.
		if r.source == trellisSource && detectSource(raw) == trellisSource {
			r.broken = true
		}
		var f *fault.Error
		if errors.As(err, &f) {
			err = &fault.Error{Code: f.Code, Message: linePrefix(r.scanner.number) + f.Message, Cause: f.Cause}
		}
		return nil, err
	}
	line.Number = r.scanner.number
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
		if r.scanner.sum == nil {
			return nil // An excerpt lacks some of the lines that the trailer covers.
		}
		seen := r.seen
		seen.Missing = line.End.Missing
		seen.Kind, seen.SHA256 = line.End.Kind, hex.EncodeToString(r.scanner.sum.Sum(nil))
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
	err := r.Verify()
	end := r.seen
	end.Missing = r.missing
	return r.header, end, err
}

// Verify reads the remaining lines and returns an error if the file is truncated or corrupt.
func (r *Reader) Verify() error {
	for {
		_, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return r.checkEnd()
		case err != nil && (r.broken || r.source == trellisSource):
			return err
		}
	}
}

// checkEnd is called at the end of the input. It returns an error if the file is empty or
// truncated.
func (r *Reader) checkEnd() error {
	if !r.started && !r.scanner.sawContainer {
		return fault.New(fault.JSONParse, "file is empty")
	}
	if r.scanner.depth != 0 {
		return fault.New(fault.JSONParse, "file is truncated: unterminated array or object")
	}
	if r.source == trellisSource && !r.sawTrailer {
		return fault.New(fault.JSONParse, "file is truncated: the trailer is missing")
	}
	return nil
}

func detectSource(raw []byte) source {
	var first struct {
		Kind   string `json:"kind"`
		Format string `json:"format"`
	}
	if json.Unmarshal(raw, &first) == nil && first.Kind == "header" && first.Format == Format {
		return trellisSource
	}
	return usergridSource
}
