package rows

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// table is the part of a [Reader] that is used only for CSV files and workbooks.
type table struct {
	header Header // where the table starts, and how its lines are split

	line      uint64   // line on which the current row starts
	lastLine  uint64   // line on which it ends
	cells     []string // its cells, without the empty ones at the end
	width     int      // number of its cells, including the empty ones at the end
	misquoted bool     // whether it has an unclosed quotation mark, or text after a closing one
	wasQuoted bool     // whether its current cell starts with a quotation mark
	reread    int64    // number of bytes that were read again after a stray quotation mark

	// spanned describes the physical lines of the current row, if a quoted cell has a line break.
	spanned struct {
		second    Position // start of the second line
		lines     int      // number of complete lines that are not empty
		likeRows  int      // number of those that have as many separators as the header
		wide      int      // number of those, except the first, that have at least as many
		separated int      // number of those that have any separator
		// separators is the number of separators in the current line, quoted or not.
		separators int
	}

	headerCells []string
	columns     []Column
	nesting     *nesting
	doubts      []Doubt // of the current row
}

// split reads the cells of the next nonempty row. It keeps at most maxCells+1 cells. After skipping
// maxEmpty bytes of empty lines, it returns early with no cells.
//
// If a stray quotation mark has consumed the following rows, split returns only the first line, as
// a misquoted row, and continues with the second.
func (r *Reader) split() (err error) {
	for r.cells = r.cells[:0]; len(r.cells) == 0 && err == nil && r.offset-r.rowStart < maxEmpty; {
		err = r.splitLine()
	}
	if errors.Is(err, io.EOF) && len(r.cells) > 0 { // The last line does not need a line terminator.
		if !r.endsInLineBreak(err) {
			r.lines++
		}
		err = nil
	}
	r.lastLine = r.lines
	if r.misquoted && r.spansRows() && (err == nil || fault.Is(err, fault.IllegalArgument)) {
		r.reread += r.offset - r.spanned.second.Offset
		r.cells = append(r.cells[:0], `"`)
		r.lastLine = r.line
		start := r.rowStart
		r.moveTo(r.spanned.second)
		r.rowStart = start
		return nil
	}
	return err
}

func (r *Reader) splitLine() (err error) {
	r.line = r.lines + 1
	r.misquoted = false
	r.spanned = table{}.spanned
	filled := 0
	for more := true; more && err == nil; {
		more, err = r.cell()
		if r.header.IsAligned {
			r.text = bytes.Trim(r.text, " ")
		}
		if len(r.cells) <= maxCells {
			r.cells = append(r.cells, string(r.text))
		}
		if r.misquoted || len(bytes.Trim(r.text, " ")) > 0 || r.isQuotedSpace() {
			filled = len(r.cells)
		}
	}
	r.width = len(r.cells)
	if filled == 0 {
		r.cells = r.cells[:0]
	}
	for len(r.cells) > filled && r.cells[len(r.cells)-1] == "" {
		r.cells = r.cells[:len(r.cells)-1]
	}
	if r.spanned.second.Offset > 0 {
		r.endPhysicalLine(r.endsInLineBreak(err))
	}
	return err
}

// cell reads one cell into r.text and reports whether the row has more cells. As in spreadsheets,
// quotation marks are literal in a cell that does not start with a quotation mark.
func (r *Reader) cell() (more bool, err error) {
	r.text = r.text[:0]
	if r.header.IsPadded && len(r.cells) > 0 {
		r.skip(' ')
	}
	r.wasQuoted = r.cfg.Dialect.Quoting != noQuoting && r.skip('"')
	for quoted := r.wasQuoted; ; {
		c, err := r.read(r.line)
		switch {
		case err != nil:
			r.misquoted = r.misquoted || quoted
			return false, err
		case quoted && c == '"' && !r.skip('"'):
			quoted = false
			continue
		case quoted:
			r.countQuoted(c)
		case c == r.header.Separator:
			r.spanned.separators++
			return true, nil
		case c == '\r' || c == '\n':
			r.lines++
			if c == '\r' {
				r.skip('\n')
			}
			return false, nil
		case r.wasQuoted && c == ' ':
			continue
		case r.wasQuoted:
			r.misquoted = true
		}
		r.text = append(r.text, c)
	}
}

// endsInLineBreak reports whether the file has ended after a line break within quotation marks.
func (r *Reader) endsInLineBreak(err error) bool {
	return err != nil && r.misquoted && len(bytes.TrimRight(r.text, "\r\n")) < len(r.text)
}

// isQuotedSpace reports whether the current cell is explicitly a string of spaces.
func (r *Reader) isQuotedSpace() bool { return r.wasQuoted && len(r.text) > 0 }

// countQuoted records a byte within quotation marks, which is about to be appended to r.text.
func (r *Reader) countQuoted(c byte) {
	switch {
	case c == r.header.Separator:
		r.spanned.separators++
	case (c != '\n' && c != '\r') || r.cfg.Format == XLSX: // The lines of a workbook are its rows.
	case c == '\r' && r.isNext('\n'):
	default:
		r.lines++
		if r.spanned.second.Offset == 0 {
			r.spanned.second = r.Position()
		}
		previous := bytes.TrimSuffix(r.text, []byte{'\r'})
		r.endPhysicalLine(bytes.HasSuffix(previous, []byte{'\n'}))
	}
}

func (r *Reader) isNext(c byte) bool {
	next, _ := r.peek(1) // The next read reports an error.
	return len(next) == 1 && next[0] == c
}

func (r *Reader) endPhysicalLine(isEmpty bool) {
	if !isEmpty {
		r.spanned.lines++
	}
	if !isEmpty && r.spanned.separators == r.header.Width-1 {
		r.spanned.likeRows++
	}
	if !isEmpty && r.spanned.lines > 1 && r.spanned.separators >= r.header.Width-1 {
		r.spanned.wide++
	}
	if r.spanned.separators > 0 {
		r.spanned.separated++
	}
	r.spanned.separators = 0
}

// spansRows reports whether the current row has several lines, most of which would be rows if
// quotation marks were ordinary characters.
func (r *Reader) spansRows() bool {
	if r.misquoted { // The line that ends the cell probably has a quoted cell with separators.
		return r.spanned.wide > 0 && 2*r.spanned.wide >= r.spanned.lines-1
	}
	return r.spanned.likeRows > 1 && 4*r.spanned.likeRows >= 3*r.spanned.lines
}

// maySpanRows is like spansRows for rows of different widths, and so also holds for some prose.
func (r *Reader) maySpanRows() bool {
	return r.spanned.lines > 2 && (r.header.Width == 1 || 4*r.spanned.separated >= 3*r.spanned.lines)
}

// lineRange names the lines of the current row.
func (r *Reader) lineRange() string {
	if r.lastLine > r.line {
		return "lines " + strconv.FormatUint(r.line, 10) + " to " + strconv.FormatUint(r.lastLine, 10)
	}
	return "line " + strconv.FormatUint(r.line, 10)
}

// content returns the text of a cell, and reports whether the file marks it as a string.
func (r *Reader) content(cell string) (text string, isString bool) {
	return contentOf(cell, r.cfg.Format)
}

func contentOf(cell string, format Format) (text string, isString bool) {
	if format != XLSX {
		return unescape(cell)
	}
	text, isString = strings.CutPrefix(cell, "'")
	if isString && isStructured(strings.TrimSpace(strings.TrimLeft(text, "'"))) { // A workbook has no type for JSON.
		return strings.CutPrefix(text, "'")
	}
	return text, isString
}
