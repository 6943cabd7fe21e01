package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/xlsx"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/textfile"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// decoding is the state of the first phase of an import, which ensures that its file is UTF-8. A
// workbook or a file in another encoding is converted to a second blob, so that later steps can
// resume at any row. It is stored in tasks, so its JSON field names must not change.
type decoding struct {
	Done     bool   `json:"Done"`
	IsCopied bool   `json:"IsCopied"` // whether the second blob exists
	Offset   int64  `json:"Offset"`   // number of decoded bytes of a text file
	Lines    uint64 `json:"Lines"`    // number of lines in those bytes
}

// commonEncodings lists the encodings in which spreadsheets save text files.
var commonEncodings = strings.Fields("windows-1252 windows-1250 windows-1251 windows-1253 windows-1254 windows-1255 windows-1256 " +
	"windows-1257 windows-874 shift_jis euc-kr gb18030 big5 macintosh cp850 utf-16le")

// decode runs one step of the first phase.
func (s *importStep) decode(ctx context.Context) (background.Step, error) {
	if s.Format == rows.XLSX {
		return s.convertWorkbook(ctx)
	}
	step := background.Step{Done: s.task.Done}
	head, _, err := s.file.readPart(0, textfile.HeadSize)
	if err != nil {
		return step, err
	}
	if err := checkIsText(head); err != nil {
		return step, err
	}
	charset, err := s.Dialect.Charset()
	if err != nil {
		return step, err
	}
	decoder := textfile.NewDecoder(head, charset, s.Dialect.Encoding)
	if s.At != (rows.Position{}) && (s.Format != rows.JSON || !decoder.IsVerbatim()) {
		return step, fault.New(fault.PreconditionFailed, "the cluster was upgraded during the import, which has stopped after line %d; import the remaining lines", s.At.Line)
	}
	if !decoder.IsVerbatim() && !s.Text.IsCopied {
		return s.startText()
	}
	size := surveyBytes
	if s.Text.IsCopied {
		size = batchBytes / 2 // The text can be larger.
	}
	part, isLast, err := s.file.readPart(s.Text.Offset, size)
	if err != nil {
		return step, err
	}
	text, consumed, err := decoder.Decode(part, textfile.Part{Offset: s.Text.Offset, Lines: s.Text.Lines, IsLast: isLast})
	if err != nil {
		return step, rows.Ask("encoding", commonEncodings, "%s; save the file as UTF-8, or set OPTION to its encoding, "+
			"such as windows-1252 (Western), windows-1250 (Central European), shift_jis (Japanese) or cp850 (MS-DOS)", err)
	}
	s.Text.Offset += int64(consumed)
	s.Text.Lines += textfile.CountLines(text)
	s.Text.Done = isLast
	if !s.Text.IsCopied {
		return step, nil
	}
	return s.appendText(text, maxFileBytes)
}

// checkIsText returns an error for the binary files that users are likely to upload.
func checkIsText(head []byte) error {
	for signature, remedy := range map[string]string{
		"PK\x03\x04":       "save a workbook as .xlsx and set the format to xlsx, or unpack an archive",
		"\xd0\xcf\x11\xe0": "save the workbook as .xlsx without a password, and set the format to xlsx",
		"\x1f\x8b":         "decompress it",
	} {
		if bytes.HasPrefix(head, []byte(signature)) {
			return fault.New(fault.IllegalArgument, "file is not text; %s", remedy)
		}
	}
	return nil
}

// startText returns the step that creates or empties the blob for the converted text.
func (s *importStep) startText() (background.Step, error) {
	s.Text = decoding{IsCopied: true}
	s.Outline = rows.Outline{Records: s.Outline.Records}
	blob := textBlob(s.task.ID)
	op := command.Together{First: command.DropBlob{Blob: blob}, Then: []command.Op{emptyFile(blob)}}
	return background.Step{Effect: op}, s.h.requireProtocol(uint32(protocol.TableImports), "a file that is not UTF-8")
}

// openText sets s.text.
func (s *importStep) openText() (err error) {
	s.text = s.file
	if s.Text.IsCopied {
		s.text, err = openFile(s.file.view, s.file.app, textBlob(s.task.ID))
	}
	return err
}

// appendText returns the step that extends the converted text, which must not exceed limit bytes.
func (s *importStep) appendText(text []byte, limit uint64) (step background.Step, err error) {
	if err := s.openText(); err != nil {
		return step, err
	}
	size := s.text.Size + uint64(len(text))
	if size > limit {
		return step, fault.New(fault.IllegalArgument, "file unpacks to more than %d bytes; split it", limit)
	}
	if len(text) > 0 {
		step.Effect = command.AppendBlob{Blob: s.text.id, Offset: s.text.Size, Data: text}
	}
	return step, checkImportSize(s.file.view, s.file.app, size)
}

// conversion is a workbook that is being converted. A sheet can be read only from its start, so the
// conversion starts again if its node loses this state.
type conversion struct {
	rows    *xlsx.Rows
	pending []byte // text that follows the stored text
	stored  uint64 // size of the stored text
	isDone  bool
}

// convertWorkbook runs one step of the conversion of a workbook.
func (s *importStep) convertWorkbook(ctx context.Context) (step background.Step, err error) {
	if err := s.openText(); err != nil {
		return step, err
	}
	from := s.h.snapshots.take(s.task.ID)
	if from == nil && (!s.Text.IsCopied || s.text.Size > 0) {
		return s.startText()
	}
	if from == nil {
		if from, err = s.startConversion(ctx); err != nil {
			return step, err
		}
	}
	c := from.conversion
	if s.text.Size < c.stored || s.text.Size > c.stored+uint64(len(c.pending)) { // Another node has taken part.
		from.close()
		return s.startText()
	}
	c.pending = append(c.pending[:0:0], c.pending[s.text.Size-c.stored:]...)
	c.stored = s.text.Size
	if c.isDone && len(c.pending) == 0 {
		from.close()
		s.Text.Done = true
		return step, nil
	}
	err = c.advance()
	if err == nil {
		step, err = s.appendText(c.pending[:min(len(c.pending), batchBytes)], xlsx.MaxUnpacked)
	}
	if err != nil {
		from.close()
		return step, err
	}
	s.h.snapshots.keep(s.task.ID, from)
	return step, nil
}

// advance converts rows until enough text is pending.
func (c *conversion) advance() error {
	const maxXMLBytes = 4 * surveyBytes
	for start := c.rows.Offset(); !c.isDone && len(c.pending) < batchBytes && c.rows.Offset()-start < maxXMLBytes; {
		cells, skipped, err := c.rows.Next()
		if errors.Is(err, io.EOF) {
			c.isDone = true
			return nil
		}
		if err != nil {
			return err
		}
		c.pending = rows.AppendSheetRow(c.pending, skipped, cells)
	}
	return nil
}

// startConversion opens the chosen sheet. The caller must close the snapshot or keep it.
func (s *importStep) startConversion(ctx context.Context) (_ *snapshot, err error) {
	from, err := s.h.snapshotOf(ctx, s.file, entity.ID{})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			from.close()
		}
	}()
	file, err := openFile(from.view, s.file.app, s.file.id)
	if err != nil {
		return nil, err
	}
	workbook, err := file.openWorkbook()
	if err != nil {
		return nil, err
	}
	sheet, err := chooseSheet(workbook, s.Dialect.Sheet)
	if err != nil {
		return nil, err
	}
	from.budget = s.h.cfg.Resources.NewBudget(fairshare.BudgetOf(ctx).Client())
	memory := from.budget.Reservation(0)
	sheetRows, err := workbook.Rows(sheet, func(size int) error {
		if size > from.budget.Limit() {
			return fault.New(fault.IllegalArgument, "the strings of the workbook need more than %d bytes of memory; split it, or save the sheet as CSV", from.budget.Limit())
		}
		return memory.Grow(ctx, size)
	})
	from.conversion = &conversion{rows: sheetRows}
	return from, err
}

func (f *storedFile) openWorkbook() (*xlsx.Workbook, error) {
	return xlsx.Open(f, int64(f.Size)) // #nosec G115 -- at most maxFileBytes
}

// chooseSheet returns the sheet with the given name or, without a name, the only one that is
// visible and not empty.
func chooseSheet(workbook *xlsx.Workbook, name string) (sheet xlsx.Sheet, err error) {
	var names, quoted []string
	for _, candidate := range workbook.Sheets {
		if casefold.Equal(candidate.Name, name) {
			return candidate, nil
		}
		isUsed, err := workbook.HasValues(candidate)
		if err != nil {
			return sheet, err
		}
		if isUsed && !candidate.IsHidden {
			sheet = candidate
			names = append(names, sheet.Name)
			quoted = append(quoted, strconv.Quote(sheet.Name))
		}
	}
	problem := "workbook has several sheets"
	switch {
	case len(names) == 0:
		return sheet, fault.New(fault.IllegalArgument, "workbook has no visible sheet with values")
	case name != "":
		problem = "workbook has no sheet " + strconv.Quote(fault.Ellipsize(name, 60))
	case len(names) == 1:
		return sheet, nil
	}
	return sheet, rows.Ask("sheet", names, "%s; set OPTION to one of %s", problem, fault.Ellipsize(strings.Join(quoted, ", "), 500))
}
