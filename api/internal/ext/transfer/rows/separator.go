package rows

import (
	"bytes"
	"regexp"
	"strings"
)

// separatorLine matches the line with which a file can announce its separator to Excel.
var separatorLine = regexp.MustCompile(`^(?i)"?sep=([^\r\n])"?[,;\t]*(?:\r\n?|\n)`)

// separatorCounts holds the number of occurrences of each of the separators in a line.
type separatorCounts [len(separators)]int

// detectSeparator returns the separator that splits the most lines of a sample into the same number
// of cells. It returns a [Question] if two separators fit equally well. The number of columns
// cannot decide, because unquoted cells often contain commas.
func detectSeparator(sample []byte) (byte, error) {
	if end := bytes.LastIndexAny(sample, "\r\n"); len(sample) == bufferSize && end > 0 {
		sample = sample[:end] // The last line may be incomplete.
	}
	lines := countSeparators(sample)
	if len(lines) == 0 || (lines[0] == separatorCounts{} && hasDecimalCommas(sample)) {
		return ';', nil
	}
	best, rival, bestScore := -1, -1, 0
	for i := range separators {
		switch score := separatorScore(lines, i); {
		case score > bestScore:
			best, rival, bestScore = i, -1, score
		case score == bestScore && score > 0:
			rival = i
		}
	}
	switch {
	case rival >= 0:
		choices := []string{separators[best : best+1], separators[rival : rival+1]}
		return 0, Ask("separator", choices, "cannot determine the separator of the file, because %q and %q fit equally well; specify OPTION", separators[best], separators[rival])
	case best >= 0:
		return separators[best], nil
	}
	return ',', nil
}

// separatorScore returns a number that is higher the better a separator explains the lines, or 0
// if it is in neither the first line nor most of the others.
func separatorScore(lines []separatorCounts, separator int) int {
	linesByCount := map[int]int{}
	consistent, containing := 0, 0
	for _, line := range lines {
		if n := line[separator]; n > 0 {
			linesByCount[n]++
			consistent = max(consistent, linesByCount[n])
			containing++
		}
	}
	if lines[0][separator] == 0 && (containing < 2 || 2*containing < len(lines)-maxTitleRows/4) {
		return 0
	}
	return consistent + containing
}

// hasDecimalCommas reports whether the only unquoted commas of a sample are in lines that consist
// of a number. Spreadsheets that write a decimal comma do not quote it.
func hasDecimalCommas(sample []byte) bool {
	found := false
	for line := range bytes.FieldsFuncSeq(sample, func(c rune) bool { return c == '\r' || c == '\n' }) {
		if line[0] == '"' || bytes.IndexByte(line, ',') < 0 {
			continue
		}
		if parseAmount(string(line), ',').json == "" {
			return false
		}
		found = true
	}
	return found
}

// countSeparators returns, for each nonempty line of a sample, how often each possible separator
// occurs outside quotation marks.
func countSeparators(sample []byte) (lines []separatorCounts) {
	quoted := false
	mayQuote := true
	inLine := false
	for _, c := range sample {
		if !quoted && (c == '\r' || c == '\n') {
			mayQuote, inLine = true, false
			continue
		}
		if !inLine {
			lines = append(lines, separatorCounts{})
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
