package rows

import (
	"bytes"
	"strings"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/xlsx"
)

// AppendSheetRow appends a row of a workbook as the text that a [Reader] of the format XLSX reads:
// CSV with commas, in which every string starts with an apostrophe. skipped is the number of
// omitted rows before it.
func AppendSheetRow(dst []byte, skipped int, cells []xlsx.Cell) []byte {
	dst = append(dst, bytes.Repeat([]byte{'\n'}, skipped)...)
	for i, cell := range cells {
		if i > 0 {
			dst = append(dst, ',')
		}
		if cell.Kind != xlsx.String {
			dst = append(dst, cell.Text...)
		} else if cell.Text != "" {
			dst = append(dst, `"'`...)
			dst = append(dst, strings.ReplaceAll(cell.Text, `"`, `""`)...)
			dst = append(dst, '"')
		}
	}
	return append(dst, '\n')
}
