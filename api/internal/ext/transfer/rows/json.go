package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// openJSON consumes everything before the first record of a JSON file.
func (r *Reader) openJSON() error {
	sample, err := r.peek(bufferSize)
	if err != nil {
		return err
	}
	outline := &r.cfg.Outline
	offset, warning, err := outline.locate()
	if err != nil {
		return err
	}
	if warning != "" {
		r.warnings[warning] = nil
	}
	switch {
	case offset > 0 && outline.SelectsMembers():
		r.next = r.member
		r.isDocument = true
		r.closer = '}'
		r.seek(offset)
	case offset > 0:
		r.next, r.isDocument = r.element, true
		r.seek(offset)
	case outline.IsSingle:
		r.next, r.isDocument = r.jsonLine, outline.IsMultiline
	case jsontext.First(sample) == '[':
		r.next = r.element
		r.discard(bytes.IndexByte(sample, '[') + 1)
	default:
		r.next = r.jsonLine
		r.isLines = true
		// Some lines of an indented document are valid objects, but they are not its records.
		first, _, complete := bytes.Cut(bytes.TrimLeft(sample, blank), []byte{'\n'})
		first = bytes.TrimRight(first, blank)
		if complete && (bytes.HasSuffix(first, []byte{'{'}) || bytes.HasSuffix(first, []byte{'['})) {
			return fault.New(fault.IllegalArgument, "file must be a JSON array of objects or have one object per line, or be one complete object; its first object spans several lines, but is incomplete or followed by more data")
		}
	}
	return nil
}

// jsonLine reads one row of a JSON Lines file, or the whole of a document.
func (r *Reader) jsonLine() (Row, error) {
	for r.text = r.text[:0]; ; {
		c, err := r.read(r.lines + 1)
		switch {
		case errors.Is(err, io.EOF) && len(r.text) > 0, err == nil && (c == '\n' || c == '\r') && !r.isDocument:
			if c == '\r' {
				r.skip('\n')
			}
			r.lines++
			if len(r.text) > 0 {
				return Row{Line: r.lines, JSON: r.text}, nil
			}
		case err != nil:
			return Row{}, err
		default:
			r.keep(c)
		}
	}
}

// keep appends a byte to the current JSON row, skipping leading white space.
func (r *Reader) keep(c byte) {
	if len(r.text) > 0 || strings.IndexByte(blank, c) < 0 {
		r.text = append(r.text, c)
	}
}

// element reads one element of a JSON array and the comma or bracket that follows it.
func (r *Reader) element() (Row, error) {
	depth := 0
	quoted := false
	escaped := false
	for r.text = r.text[:0]; ; {
		c, err := r.read(r.lines + 1)
		switch {
		case r.closed && r.isDocument:
			return Row{}, io.EOF
		case errors.Is(err, io.EOF) && !r.closed:
			return Row{}, fault.New(fault.IllegalArgument, "unexpected end of file in array element %d", r.lines+1)
		case err != nil:
			return Row{}, err
		case r.closed && strings.IndexByte(blank, c) < 0:
			return Row{}, fault.New(fault.IllegalArgument, "unexpected data after the end of the array (%d elements)", r.lines)
		case quoted && (c == '\n' || c == '\r'):
			return Row{}, errUnclosedString(r.lines + 1)
		case quoted:
			quoted = escaped || c != '"'
			escaped = !escaped && c == '\\'
		case c == '"':
			quoted = true
		case c == '{' || c == '[':
			depth++
		case depth > 0 && (c == '}' || c == ']'):
			depth--
		case depth == 0 && (c == ',' || c == r.closer):
			r.closed = c == r.closer
			if len(r.text) == 0 {
				continue
			}
			r.lines++
			if adjacentRecords.Match(r.text) && !json.Valid(r.text) && r.closer == ']' {
				return Row{}, errUnclosedString(r.lines)
			}
			return Row{Line: r.lines, JSON: r.text}, nil
		}
		r.keep(c)
	}
}

// adjacentRecords matches the boundary between two elements that a stray quotation mark has joined.
var adjacentRecords = regexp.MustCompile(`\}\s*,\s*\{`)

func errUnclosedString(element uint64) error {
	return fault.New(fault.IllegalArgument, `cannot find the end of record %d, which is not valid JSON; within a string, write a quotation mark as \" and a line break as \n`, element)
}

// Check reads about the next maxBytes bytes of a JSON file, only to find the errors that would end
// an import. It reports whether it has reached the end of the file.
func (r *Reader) Check(maxBytes int64) (isDone bool, err error) {
	if r.isLines && len(r.cfg.Mapping.Columns) == 0 { // Each line stands alone.
		return true, nil
	}
	for start := r.offset; err == nil && r.offset-start < maxBytes; {
		_, err = r.Next()
	}
	if errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, err
}

// member reads one member of a JSON object. The row is the member's value, with the member's name
// in the property "key".
func (r *Reader) member() (Row, error) {
	row, err := r.element()
	if err != nil {
		return row, err
	}
	object := slices.Concat([]byte("{"), row.JSON, []byte("}"))
	if json.Valid(object) {
		for m := range jsontext.Members(object) {
			if m.Value[0] != '{' {
				break
			}
			own, hasKey := jsontext.Find(m.Value, "key")
			if text, _ := own.Text(); hasKey && text == m.Name() {
				row.JSON = m.Value
				return row, nil
			}
			if hasKey && r.cfg.Updates {
				return Row{Line: row.Line, Fault: fault.New(fault.IllegalArgument, `member %.100q has its own property "key", which is needed for the member's name; rename that property`, m.Name())}, nil
			}
			rest := bytes.TrimLeft(m.Value[1:], blank)
			separator := []byte(",")
			if rest[0] == '}' {
				separator = nil
			}
			row.JSON = slices.Concat([]byte(`{"key":`), m.Key, separator, rest)
			return row, nil
		}
	}
	return Row{Line: row.Line, Fault: fault.New(fault.JSONMapping, "value of the member must be a valid JSON object")}, nil
}
