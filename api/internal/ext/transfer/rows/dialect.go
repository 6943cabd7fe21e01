package rows

import (
	"bytes"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"

	"github.com/trellisdb/trellis/internal/fault"
)

// separators lists the characters that can separate cells.
const separators = ",;\t|"

// Dialect specifies how a CSV file is written. Empty fields are detected from the file. It is
// stored in tasks, so its JSON field names must not change.
type Dialect struct {
	Encoding  string `json:"Encoding,omitempty"` // label from the WHATWG Encoding Standard; ignored for a file with a byte order mark
	Separator string `json:"Separator,omitempty"`
	Decimal   string `json:"Decimal,omitempty"` // decimal mark
}

// Validate returns an IllegalArgument error if a field has an unsupported value.
func (d Dialect) Validate() error {
	if len(d.Separator) > 1 || !strings.Contains(separators, d.Separator) {
		return fault.New(fault.IllegalArgument, "separator must be a comma, a semicolon, a tab or a vertical bar (got %.20q)", d.Separator)
	}
	if d.Decimal != "" && d.Decimal != "." && d.Decimal != "," {
		return fault.New(fault.IllegalArgument, `decimal must be "." or "," (got %.20q)`, d.Decimal)
	}
	_, err := d.decoder()
	return err
}

// decoder returns the decoder for the dialect's encoding. It returns nil if the encoding is
// unspecified or is a form of Unicode, which [source] recognizes.
func (d Dialect) decoder() (*encoding.Decoder, error) {
	if d.Encoding == "" {
		return nil, nil
	}
	e, err := htmlindex.Get(d.Encoding)
	var name string
	if err == nil {
		name, err = htmlindex.Name(e)
	}
	switch {
	// Rows are split before they are decoded, which does not work for stateful encodings.
	case err != nil, name == "iso-2022-jp", name == "replacement", name == "x-user-defined":
		return nil, fault.New(fault.IllegalArgument, "unsupported encoding %.40q; use a name such as utf-8, windows-1250 or shift_jis", d.Encoding)
	case strings.HasPrefix(name, "utf-"):
		return nil, nil
	}
	return e.NewDecoder(), nil
}

func isASCII(text string) bool {
	for i := range len(text) {
		if text[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// looksWestern reports whether a cell is plausible as Windows-1252. In that encoding, text from
// other code pages has unassigned bytes, long runs of accented letters, or symbols within words.
func looksWestern(cell string) bool {
	const (
		unlikely     = "\x81\x83\x88\x8d\x8f\x90\x98\x9d"
		neverInWords = "\x86\x87\x89\xa1\xa2\xa3\xa4\xa5\xa6\xa7\xa8\xac\xaf\xb1\xb3\xb6\xb8\xb9\xbc\xbd\xbe\xbf"
		capitals     = "\x8a\x8c\x8e\x9f"
	)
	isLower := func(i int) bool { return i >= 0 && i < len(cell) && cell[i] >= 'a' && cell[i] <= 'z' }
	run := 0
	for i := range len(cell) {
		c := cell[i]
		run++
		if c <= 0xa0 {
			run = 0
		}
		if c < utf8.RuneSelf {
			continue
		}
		if run > 3 || strings.IndexByte(unlikely, c) >= 0 {
			return false
		}
		if !isLower(i - 1) {
			continue
		}
		if strings.IndexByte(capitals, c) >= 0 || (isLower(i+1) && strings.IndexByte(neverInWords, c) >= 0) {
			return false
		}
	}
	return true
}

// separatorLine matches the line with which a file can announce its separator to Excel.
var separatorLine = regexp.MustCompile(`^(?i)"?sep=([^\r\n])"?[,;\t]*(?:\r\n?|\n)`)

// detectSeparator returns the separator that splits the most lines of a sample into as many cells
// as the header. It returns an IllegalArgument error if two separators fit equally many
// lines. The number of columns cannot decide, because unquoted cells often contain commas.
func detectSeparator(sample []byte) (byte, error) {
	lines := countSeparators(sample)
	if len(lines) == 0 {
		return ',', nil
	}
	complete := lines
	if len(sample) == bufferSize && len(lines) > 1 { // The last line may be incomplete.
		complete = lines[:len(lines)-1]
	}
	best := -1
	bestScore := 0
	rival := -1
	for i, n := range lines[0] {
		if n == 0 {
			continue
		}
		score := 0
		for _, line := range complete {
			if line[i] == n {
				score++
			}
		}
		switch {
		case score > bestScore:
			best = i
			bestScore = score
			rival = -1
		case score == bestScore:
			rival = i
		}
	}
	switch {
	case rival >= 0:
		return 0, fault.New(fault.IllegalArgument, `cannot determine the separator of the file, because %q and %q fit equally well; specify "separator"`, separators[best], separators[rival])
	case best >= 0:
		return separators[best], nil
	}
	return singleColumnSeparator(sample, lines[1:]), nil
}

// singleColumnSeparator returns the separator for a file whose header has only one cell.
func singleColumnSeparator(sample []byte, lines [][len(separators)]int) byte {
	// If every other line has a separator, the first line is a title. The rows are then rejected
	// for having too many cells, instead of being imported as single strings.
	for _, i := range []int{1, 2} {
		everywhere := len(lines) > 0
		for _, line := range lines {
			everywhere = everywhere && line[i] > 0
		}
		if everywhere {
			return separators[i]
		}
	}
	// Spreadsheets that write a decimal comma do not quote it.
	if len(sample) == bufferSize { // Ignore the last line, which may be incomplete.
		sample = sample[:bytes.LastIndexAny(sample, "\r\n")+1]
	}
	separator := byte(',')
	for line := range bytes.FieldsFuncSeq(sample, func(c rune) bool { return c == '\r' || c == '\n' }) {
		if line[0] != '"' && bytes.IndexByte(line, ',') >= 0 {
			if parseNumber(string(line), ',').json == "" {
				return ','
			}
			separator = ';'
		}
	}
	return separator
}

// countSeparators returns, for each nonempty line of a sample, how often each possible separator
// occurs outside quotation marks.
func countSeparators(sample []byte) (lines [][len(separators)]int) {
	quoted := false
	mayQuote := true
	inLine := false
	for _, c := range sample {
		if !quoted && (c == '\r' || c == '\n') {
			mayQuote, inLine = true, false
			continue
		}
		if !inLine {
			lines = append(lines, [len(separators)]int{})
			inLine = true
		}
		switch i := strings.IndexByte(separators, c); {
		case c == '"' && mayQuote:
			quoted = !quoted
		case quoted:
		case i >= 0:
			lines[len(lines)-1][i]++
			mayQuote = true
		default:
			mayQuote = false
		}
	}
	return lines
}
