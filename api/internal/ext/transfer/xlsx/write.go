package xlsx

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"encoding/xml"
	"fmt"
	"io"
	"strconv"
	"strings"
)

const (
	schemas       = "http://schemas.openxmlformats.org/"
	mainNamespace = `xmlns="` + schemas + `spreadsheetml/2006/main"`
	relationTypes = schemas + "officeDocument/2006/relationships"
	relations     = `<Relationships xmlns="` + schemas + `package/2006/relationships">`
	partTypes     = "application/vnd.openxmlformats-officedocument.spreadsheetml."
)

// maxGeneralDigits is the length above which the default format shows an exponent.
const maxGeneralDigits = 11

// fixedParts holds the names and contents of the parts that precede the sheet.
var fixedParts = [][2]string{
	{"[Content_Types].xml", `<Types xmlns="` + schemas + `package/2006/content-types">` +
		`<Default Extension="rels" ContentType="application/vnd.openxmlformats-package.relationships+xml"/>` +
		`<Override PartName="/xl/workbook.xml" ContentType="` + partTypes + `sheet.main+xml"/>` +
		`<Override PartName="/xl/worksheets/sheet1.xml" ContentType="` + partTypes + `worksheet+xml"/>` +
		`<Override PartName="/xl/styles.xml" ContentType="` + partTypes + `styles+xml"/></Types>`},
	{"_rels/.rels", relations + `<Relationship Id="rId1" Type="` + relationTypes + `/officeDocument" Target="xl/workbook.xml"/></Relationships>`},
	{"xl/_rels/workbook.xml.rels", relations +
		`<Relationship Id="rId1" Type="` + relationTypes + `/worksheet" Target="worksheets/sheet1.xml"/>` +
		`<Relationship Id="rId2" Type="` + relationTypes + `/styles" Target="styles.xml"/></Relationships>`},
	// Style 1 keeps what a user types as text, and style 2 shows all digits of a long integer.
	{"xl/styles.xml", `<styleSheet ` + mainNamespace + `><fonts count="1"><font><sz val="11"/><name val="Calibri"/></font></fonts>` +
		`<fills count="2"><fill><patternFill patternType="none"/></fill><fill><patternFill patternType="gray125"/></fill></fills>` +
		`<borders count="1"><border/></borders><cellStyleXfs count="1"><xf/></cellStyleXfs><cellXfs count="3"><xf numFmtId="0" xfId="0"/>` +
		`<xf numFmtId="49" xfId="0" applyNumberFormat="1"/><xf numFmtId="1" xfId="0" applyNumberFormat="1"/></cellXfs></styleSheet>`},
}

// Writer produces a workbook with one sheet, in parts. It ignores the errors of its encoders,
// because they write only to memory.
type Writer struct {
	output  bytes.Buffer // compressed data that has not been returned yet
	archive *zip.Writer
	sheet   io.Writer
	row     []byte // markup of the current row
	rows    int
}

// NewWriter returns a writer whose sheet has the given name, as far as the format allows. isText
// specifies for each column whether its empty cells are formatted as text.
func NewWriter(name string, isText []bool) *Writer {
	const maxName = 31
	w := &Writer{}
	w.archive = zip.NewWriter(&w.output)
	w.archive.RegisterCompressor(zip.Deflate, func(out io.Writer) (io.WriteCloser, error) { return flate.NewWriter(out, flate.BestSpeed) })
	for _, part := range fixedParts {
		w.startPart(part[0], part[1])
	}
	if name == "" || len(name) > maxName || strings.ContainsAny(name, `:\/?*[]'`) {
		name = "Sheet1"
	}
	var escaped strings.Builder
	_ = xml.EscapeText(&escaped, []byte(name))
	w.startPart("xl/workbook.xml", `<workbook `+mainNamespace+` xmlns:r="`+relationTypes+`">`+
		`<sheets><sheet name="`+escaped.String()+`" sheetId="1" r:id="rId1"/></sheets></workbook>`)
	w.startPart("xl/worksheets/sheet1.xml", `<worksheet `+mainNamespace+`><cols>`)
	for i, is := range isText {
		_, _ = fmt.Fprintf(w.sheet, `<col min="%d" max="%[1]d" width="18" customWidth="1" style="%d"/>`, i+1, map[bool]int{true: 1}[is])
	}
	_, _ = io.WriteString(w.sheet, `</cols><sheetData>`)
	return w
}

func (w *Writer) startPart(name, content string) {
	w.sheet, _ = w.archive.Create(name)
	_, _ = io.WriteString(w.sheet, xml.Header+content)
}

// AppendRow adds a row that has no dates, and appends any finished bytes of the workbook to dst.
func (w *Writer) AppendRow(dst []byte, cells []Cell) []byte {
	w.rows++
	number := strconv.Itoa(w.rows)
	w.write(`<row r="`, number, `">`)
	for i, cell := range cells {
		if cell.Text == "" {
			continue
		}
		w.write(`<c r="`, columnName(i), number)
		switch cell.Kind {
		case Number:
			if len(cell.Text) > maxGeneralDigits && !strings.ContainsAny(cell.Text, ".eE") {
				w.write(`" s="2`)
			}
			w.write(`"><v>`, cell.Text, `</v></c>`)
		case Boolean:
			w.write(`" t="b"><v>`, booleanValues[cell.Text], `</v></c>`)
		default:
			w.write(`" s="1" t="inlineStr"><is><t xml:space="preserve">`)
			if isPlain(cell.Text) {
				w.write(cell.Text)
			} else {
				w.writeEscaped(escape(cell.Text))
			}
			w.write(`</t></is></c>`)
		}
	}
	w.write(`</row>`)
	_, _ = w.sheet.Write(w.row)
	w.row = w.row[:0]
	return append(dst, w.output.Next(w.output.Len())...)
}

var booleanValues = map[string]string{"true": "1", "false": "0"}

// write appends markup to the current row.
func (w *Writer) write(parts ...string) {
	for _, part := range parts {
		w.row = append(w.row, part...)
	}
}

// writeEscaped appends character data to the current row.
func (w *Writer) writeEscaped(text string) {
	row := bytes.NewBuffer(w.row)
	_ = xml.EscapeText(row, []byte(text))
	w.row = row.Bytes()
}

// plainBytes holds the bytes that neither [escape] nor XML changes, whatever surrounds them.
var plainBytes = func() (table [256]bool) {
	for c := ' '; c <= '~'; c++ {
		table[c] = !strings.ContainsRune(`_<>&'"`, c)
	}
	return table
}()

// isPlain reports whether text consists of plainBytes.
func isPlain(text string) bool {
	for i := range len(text) {
		if !plainBytes[text[i]] {
			return false
		}
	}
	return true
}

// AppendEnd appends the rest of the workbook to dst.
func (w *Writer) AppendEnd(dst []byte) []byte {
	_, _ = io.WriteString(w.sheet, `</sheetData></worksheet>`)
	_ = w.archive.Close()
	return append(dst, w.output.Bytes()...)
}

// columnName returns the letters of a zero-based column.
func columnName(i int) string {
	const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	if i < len(letters) {
		return letters[i : i+1]
	}
	return columnName(i/len(letters)-1) + columnName(i%len(letters))
}
