package rows

import (
	"cmp"
	"errors"
	"io"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// maxReread limits the bytes that are read again after stray quotation marks, in addition to the
// size of the file. A crafted file would otherwise take quadratic time.
const maxReread = 4 * maxRow

// Survey holds the results of a first pass over a table, which determine its header and the types
// of its columns. Its size is proportional to the number of columns. It is stored in tasks, so its
// JSON field names must not change.
type Survey struct {
	Header  Header   `json:"Header"`
	At      Position `json:"At"`
	Done    bool     `json:"Done"`
	Columns []tally  `json:"Columns"`
	Rows    uint64   `json:"Rows"`
	Reread  int64    `json:"Reread"`

	Decorations     uint64 `json:"Decorations"` // number of rows that contain no data
	FirstDecoration uint64 `json:"FirstDecoration"`
	Omitted         uint64 `json:"Omitted"` // number of rows after Dialect.LastLine

	// Suspect names the lines of the first cell that may have consumed rows. It is probably intended
	// if HasProse is true, because the file has another cell with line breaks that cannot be rows.
	Suspect  string `json:"Suspect,omitempty"`
	HasProse bool   `json:"HasProse"`

	// Footer is the first line of the most recent rows if they all look like a footer, or else 0.
	Footer        uint64 `json:"Footer"`
	LastLine      uint64 `json:"LastLine"`      // last line of the most recent row
	IsRagged      bool   `json:"IsRagged"`      // whether an earlier row has no separator
	HasBlankStart bool   `json:"HasBlankStart"` // whether an earlier row starts with an empty cell
	FooterText    string `json:"FooterText,omitempty"`
}

// Advance examines about the next maxBytes bytes of a table, and sets s.Done at its end. It returns
// an IllegalArgument error, which may be a [Question], if the header or the rows are unclear.
func (s *Survey) Advance(file io.ReaderAt, format Format, d Dialect, maxBytes int64) error {
	r, err := newReader(file, &Config{Format: format, Dialect: d, Survey: *s})
	if err != nil {
		return err
	}
	if s.Columns == nil {
		if err := r.findHeader(); err != nil {
			return err
		}
		s.Header = r.header
		s.Columns = make([]tally, r.header.Width)
		r.cfg.Survey = *s
	}
	if _, err := r.readHeader(); err != nil {
		return err
	}
	r.resume(s.At)
	for start := r.offset; !s.Done && r.offset-start+r.reread < maxBytes; s.At = r.Position() {
		if err := s.examineRow(r); err != nil {
			return err
		}
	}
	s.Reread += r.reread
	if s.Reread > maxReread+r.offset {
		return Ask("quoting", []string{noQuoting}, "too many quotation marks before line %d are not closed; correct them, or set OPTION to none", r.lines)
	}
	return nil
}

func (s *Survey) examineRow(r *Reader) error {
	at := r.Position()
	r.rowStart = r.offset
	err := r.split()
	d := &r.cfg.Dialect
	switch {
	case errors.Is(err, io.EOF):
		s.Done = true
		if s.Suspect != "" && !s.HasProse {
			return askAboutLines(s.Suspect)
		}
		return s.checkFooter(d)
	case err != nil && r.misquoted && fault.Is(err, fault.IllegalArgument):
		return fault.New(fault.IllegalArgument, "line %d: quotation mark is not closed within %d bytes", r.line, maxRow)
	case err != nil, len(r.cells) == 0:
		return err
	case d.LastLine != 0 && r.line > d.LastLine:
		s.Omitted++
		return nil
	case r.isDecoration():
		if s.Decorations == 0 {
			s.FirstDecoration = r.line
		}
		s.Decorations++
		return nil
	}
	if err := s.checkQuoting(r); err != nil {
		return err
	}
	s.noteFooter(r)
	s.Rows++
	if !r.misquoted && len(r.cells) <= len(s.Columns) {
		for i, cell := range r.cells {
			s.Columns[i].add(r.observe(cell), at)
		}
	}
	return nil
}

// checkQuoting returns a question if the quotation marks of the current row may be ordinary text.
func (s *Survey) checkQuoting(r *Reader) error {
	isMultiline := r.lastLine > r.line
	switch {
	case r.cfg.Dialect.Quoting != "":
	case r.misquoted && (isMultiline || r.header.Separator == '\t'):
		return Ask("quoting", quotings, "%s: a cell starts with a quotation mark that is not closed at its end; correct it, "+
			"or set OPTION to none if quotation marks are ordinary characters, or to strict to skip this as one row", r.lineRange())
	case !isMultiline:
	case r.header.Width > 1 && r.spansRows():
		return askAboutLines(r.lineRange())
	case !r.maySpanRows():
		s.HasProse = true
	case s.Suspect == "":
		s.Suspect = r.lineRange()
	}
	return nil
}

var quotings = []string{strictQuoting, noQuoting}

func askAboutLines(lines string) error {
	return Ask("quoting", quotings, "%s are one quoted cell, but look like rows; remove a stray quotation mark, "+
		"or set OPTION to strict if the cell is intended, or to none if quotation marks are ordinary characters", lines)
}

// noteFooter records whether the current row looks like a total or a remark below the table.
func (s *Survey) noteFooter(r *Reader) {
	followsGap := s.Rows > 0 && r.line > s.LastLine+1 && s.Decorations == 0
	isUnique := r.width == 1 && !s.IsRagged && r.cfg.Format != XLSX
	isRemark := len(r.cells) == 1 && len(s.Columns) > 1 && !r.misquoted
	isRemark = isRemark && (followsGap || isUnique || s.Footer != 0)
	isSum := s.Rows > 2 && r.cells[0] == "" && !s.HasBlankStart && r.hasOnlyNumbers()
	s.HasBlankStart = s.HasBlankStart || r.cells[0] == ""
	isFooter := isRemark || isSum || r.isTotal()
	switch {
	case s.Rows == 0 || !isFooter:
		s.IsRagged = s.IsRagged || s.Footer != 0 || r.width == 1
		s.Footer = 0
	case s.Footer == 0:
		s.Footer = r.line
		text, _ := r.content(cmp.Or(r.cells...))
		s.FooterText = strings.Clone(fault.Ellipsize(text, 40))
	}
	s.LastLine = r.lastLine
}

func (s *Survey) checkFooter(d *Dialect) error {
	if s.Footer == 0 || d.LastLine != 0 {
		return nil
	}
	choices := []string{strconv.FormatUint(s.Footer-1, 10), strconv.FormatUint(s.LastLine, 10)}
	return Ask("lastLine", choices, "line %d (%q) looks like a total or a footer; set OPTION to %s to omit it, or to %s to import it as a row",
		s.Footer, s.FooterText, choices[0], choices[1])
}
