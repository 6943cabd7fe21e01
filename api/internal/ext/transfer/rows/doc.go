// Package rows reads and writes the entities of one collection in common interchange formats: CSV
// (RFC 4180), JSON Lines and JSON arrays.
//
// A [Reader] can resume from a saved position and holds only one row in memory. It does not use
// encoding/csv, which normalizes line endings inside fields and does not limit the memory used for
// a row.
//
// A CSV file is read twice. A [Survey] first collects evidence about its encoding and its columns,
// from which a Reader derives one type per column. A [Writer] marks every value that would
// otherwise be read back differently: a string with a leading apostrophe, and a column with a type
// suffix in the header.
package rows

// Format identifies a file format.
type Format string

// Supported formats. The JSON format writes JSON Lines, and also reads an array, or an object that
// wraps one; see [Outline].
const (
	JSON Format = "json"
	CSV  Format = "csv"
)

// Extension returns the file name extension for the format, including the dot.
func (f Format) Extension() string {
	if f == CSV {
		return ".csv"
	}
	return ".jsonl"
}

// MediaType returns the Content-Type for the format.
func (f Format) MediaType() string {
	if f == CSV {
		return "text/csv; charset=utf-8"
	}
	return "application/jsonl"
}
