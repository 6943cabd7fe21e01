package xlsx

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"encoding/xml"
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

// fixedParts holds the names and contents of the parts that precede the sheet.
var fixedParts = [][2]string{
	{"[Content_Types].xml", `<Types xmlns="` + schemas + `package/2006/content-types">` +
		`<Default Extension="rels" ContentType="application/vnd.openxmlformats-package.relationships+xml"/>` +
		`<Override PartName="/xl/workbook.xml" ContentType="` + partTypes + `sheet.main+xml"/>` +
		`<Override PartName="/xl/worksheets/sheet1.xml" ContentType="` + partTypes + `worksheet+xml"/></Types>`},
	{"_rels/.rels", relations + `<Relationship Id="rId1" Type="` + relationTypes + `/officeDocument" Target="xl/workbook.xml"/></Relationships>`},
	{"xl/_rels/workbook.xml.rels", relations +
		`<Relationship Id="rId1" Type="` + relationTypes + `/worksheet" Target="worksheets/sheet1.xml"/></Relationships>`},
}

// Writer produces a workbook with one sheet, in parts. It ignores the errors of its encoders,
// because they write only to memory.
type Writer struct {
	output  bytes.Buffer // compressed data that has not been returned yet
	archive *zip.Writer
	sheet   io.Writer
	row     bytes.Buffer
	rows    int
}

// NewWriter returns a writer whose sheet has the given name, as far as the format allows.
func NewWriter(name string) *Writer {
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
	_ = xml.EscapeText(&w.row, []byte(name))
	w.startPart("xl/workbook.xml", `<workbook `+mainNamespace+` xmlns:r="`+relationTypes+`">`+
		`<sheets><sheet name="`+w.row.String()+`" sheetId="1" r:id="rId1"/></sheets></workbook>`)
	w.startPart("xl/worksheets/sheet1.xml", `<worksheet `+mainNamespace+`><sheetData>`)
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
	w.row.Reset()
	w.row.WriteString(`<row r="` + number + `">`)
	for i, cell := range cells {
		if cell.Text == "" {
			continue
		}
		w.row.WriteString(`<c r="` + columnName(i) + number)
		switch cell.Kind {
		case Number:
			w.row.WriteString(`"><v>` + cell.Text + `</v></c>`)
		case Boolean:
			w.row.WriteString(`" t="b"><v>` + map[string]string{"true": "1", "false": "0"}[cell.Text] + `</v></c>`)
		default:
			w.row.WriteString(`" t="inlineStr"><is><t xml:space="preserve">`)
			_ = xml.EscapeText(&w.row, []byte(escape(cell.Text)))
			w.row.WriteString(`</t></is></c>`)
		}
	}
	w.row.WriteString(`</row>`)
	_, _ = w.sheet.Write(w.row.Bytes())
	return append(dst, w.output.Next(w.output.Len())...)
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
