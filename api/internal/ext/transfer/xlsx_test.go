package transfer_test

import (
	"archive/zip"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/xlsx"
	"github.com/trellisdb/trellis/internal/fault"
)

// sheetText converts the first sheet of a workbook.
func sheetText(file string) (string, error) {
	w, err := xlsx.Open(strings.NewReader(file), int64(len(file)))
	if err != nil {
		return "", err
	}
	if len(w.Sheets) == 0 {
		return "", nil
	}
	sheet, err := w.Rows(w.Sheets[0], func(int) error { return nil })
	if err != nil {
		return "", err
	}
	var text []byte
	for {
		cells, skipped, err := sheet.Next()
		if errors.Is(err, io.EOF) {
			return string(text), nil
		}
		if err != nil {
			return "", err
		}
		text = rows.AppendSheetRow(text, skipped, cells)
	}
}

// workbook returns a workbook with the given XML in its sheet.
func workbook(properties, sheet string) string {
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	for name, content := range map[string]string{
		"_rels/.rels": `<r><Relationship Type="x/officeDocument" Target="/xl/book.xml"/></r>`,
		"xl/_rels/book.xml.rels": `<r><Relationship Id="1" Type="x/worksheet" Target="a/b.xml"/>
			<Relationship Type="x/styles" Target="styles.xml"/><Relationship Type="x/sharedStrings" Target="strings.xml"/></r>`,
		"xl/book.xml": `<w><workbookPr ` + properties + `/><sheet name="a" r:id="1"/></w>`,
		"xl/styles.xml": `<s><numFmts><numFmt numFmtId="164" formatCode="00000"/><numFmt numFmtId="165" formatCode="[Red]0.0 &quot;days&quot;"/>
			<numFmt numFmtId="166" formatCode="[$-411]ggge/m/d h:mm"/><numFmt numFmtId="167" formatCode="[h]:mm"/></numFmts>
			<cellStyleXfs><xf numFmtId="14"/></cellStyleXfs><cellXfs><xf/><xf numFmtId="14"/><xf numFmtId="164"/><xf numFmtId="165"/>
			<xf numFmtId="166"/><xf numFmtId="167"/></cellXfs></s>`,
		"xl/strings.xml": `<sst count="9999999999"><si><t>東京</t><rPh><t>トウキョウ</t></rPh></si><si><r><t>a_x000D_</t></r><r><t>"b</t></r></si></sst>`,
		"xl/a/b.xml":     `<worksheet><sheetData>` + sheet,
	} {
		part, _ := archive.CreateHeader(&zip.FileHeader{Name: name})
		_, _ = io.WriteString(part, content)
	}
	_ = archive.Close()
	return file.String()
}

const endOfSheet = `</sheetData></worksheet>`

var sheets = []struct{ properties, sheet, want string }{
	{"", `<row r="2"><c r="B2" t="s"><v>0</v></c><c t="s"><v>1</v></c><c t="inlineStr"><is><t>12</t></is></c><c t="b"><v>1</v></c></row>` + endOfSheet,
		"\n,\"'東京\",\"'a\r\"\"b\",\"'12\",true\n"},
	{"", `<row><c><f>A2/3</f><v>0.10000000000000001</v></c><c s="2"><v>1067</v></c><c s="3"><v>2</v></c><c t="e"><v>#N/A</v></c><c s="1"/></row>` + endOfSheet,
		"0.1,\"'01067\",2,\"'#N/A\"\n"},
	{"", `<row><c s="1"><v>46037</v></c><c s="4"><v>46037.395833333336</v></c><c s="4"><v>46037</v></c><c s="5"><v>1.5</v></c></row>` + endOfSheet,
		"2026-01-15,2026-01-15T09:30:00,2026-01-15T00:00:00,\"'36:00:00\"\n"},
	{`date1904="1"`, `<row><c s="1"><v>44575</v></c></row>` + endOfSheet, "2026-01-15\n"},
	{"", `<row><c><v>1</v></c></row>`, "…(unexpected EOF)…"},
	{"", `<row><c t="s"><v>-1</v></c></row>` + endOfSheet, "…cell A1 refers to a missing string…"},
	{"", `<row><c><f>B2*2</f><v></v></c></row>` + endOfSheet, "formula in cell A1 has no saved result…"},
	{"", `<row><c r="XFD1"><v>1</v></c></row>` + endOfSheet, "cell XFD1 must be empty…"},
	{"", `<row r="9999999999"/>` + endOfSheet, "…has an invalid number…"},
	{"", `<row><c r="ZZZZZZZZZZZZZZZ1"><v>1</v></c></row>` + endOfSheet, "…at an invalid position…"},
}

func TestSheetsKeepTheirTypes(t *testing.T) {
	for _, tc := range sheets {
		got, err := sheetText(workbook(tc.properties, tc.sheet))
		if err != nil {
			got = fault.ClientError(err).Message
		}
		if !matches(got, tc.want) {
			t.Errorf("%s:\n got %q\nwant %q", tc.sheet, got, tc.want)
		}
	}
}

func TestLargeWorkbookIsRejectedBeforeItIsUnpacked(t *testing.T) {
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	if _, err := archive.CreateRaw(&zip.FileHeader{Name: "a", UncompressedSize64: xlsx.MaxUnpacked + 1}); err != nil {
		t.Fatal(err)
	}
	_ = archive.Close()
	for file, want := range map[string]string{
		file.String(): "unpacks to more than",
		workbook("", "<row><c><v>"+strings.Repeat("1", 2<<20)): "a value exceeds",
	} {
		if _, err := sheetText(file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzWorkbook(f *testing.F) {
	for _, tc := range sheets {
		f.Add(tc.sheet)
	}
	f.Add(workbook("", sheets[0].sheet))
	f.Fuzz(func(t *testing.T, input string) {
		for _, file := range []string{input, workbook("", input)} {
			text, err := sheetText(file)
			if err != nil && !fault.Is(err, fault.IllegalArgument) {
				t.Fatalf("unexpected error: %v", err)
			}
			read(t, text, rows.XLSX, rows.Dialect{}, false)
		}
	})
}
