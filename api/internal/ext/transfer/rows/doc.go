// Package rows reads and writes the entities of one collection in common interchange formats: CSV
// (RFC 4180), workbooks, JSON Lines and JSON arrays.
//
// A [Reader] reads UTF-8, can resume from a saved position, and holds only one row in memory. It
// does not use encoding/csv, which normalizes line endings inside fields and does not limit the
// memory used for a row. It reads a workbook as the CSV text that [AppendSheetRow] produces.
//
// A table is read twice. A [Survey] first finds its header and tallies the cells of each column,
// from which a Reader derives one type per column, or a [Question] if the cells are ambiguous. A
// [Writer] keeps the same tallies, and adds a type suffix to the header of every column that would
// otherwise be read back differently.
package rows

import "github.com/trellisdb/trellis/api/internal/ext/transfer/xlsx"

// Format identifies a file format.
type Format string

// Supported formats. The JSON format writes JSON Lines, and also reads an array, or an object that
// wraps one; see [Outline].
const (
	JSON Format = "json"
	CSV  Format = "csv"
	XLSX Format = "xlsx"
)

// Formats lists the supported formats.
var Formats = []Format{CSV, XLSX, JSON}

// Extension returns the file name extension for the format, including the dot.
func (f Format) Extension() string {
	if f == JSON {
		return ".jsonl"
	}
	return "." + string(f)
}

// MediaType returns the Content-Type for the format.
func (f Format) MediaType() string {
	switch f {
	case CSV:
		return "text/csv; charset=utf-8"
	case XLSX:
		return xlsx.MediaType
	default:
		return "application/jsonl"
	}
}
