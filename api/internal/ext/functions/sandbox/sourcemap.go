package sandbox

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

const (
	maxSources      = 20_000
	maxMappedFrames = 64
	checkInterval   = 4096 // segments between two checks of the run's limits
)

var (
	bundleFrame  = regexp.MustCompile(`^(\s+at (?:.*\()?)bundle\.js:(\d{1,9})(?::(\d{1,9}))?(.*)$`)
	trustedFrame = regexp.MustCompile(`^\s+at (?:.*\()?(?:trellis:|<input>|native\))`)
)

// sourceMap is a hostile source map, which is parsed on first use. The mappings stay encoded and
// are scanned once for each stack trace, so a map needs no index.
type sourceMap struct {
	once     sync.Once
	text     string
	sources  []string
	mappings string
}

// frame is a position in the bundle and its original position. All numbers start at zero.
type frame struct {
	index                                int // line of the stack trace
	prefix, suffix                       string
	column                               int
	found                                bool
	source, originalLine, originalColumn int
}

func (m *sourceMap) parse() {
	var parsed struct {
		Sources  json.RawMessage `json:"sources"`
		Mappings string          `json:"mappings"`
	}
	if json.Unmarshal([]byte(m.text), &parsed) == nil && bytes.Count(parsed.Sources, []byte(",")) < maxSources && json.Unmarshal(parsed.Sources, &m.sources) == nil {
		m.mappings = parsed.Mappings
	}
	m.text = ""
}

// rewrite maps the frames of the bundle in text and removes the frames of trusted code. It
// calls check regularly, and stops mapping if that returns an error.
func (m *sourceMap) rewrite(text string, check func() error) string {
	if !strings.Contains(text, " at ") {
		return text
	}
	var lines []string
	frames, count := map[int][]*frame{}, 0
	for line := range strings.SplitSeq(text, "\n") {
		if trustedFrame.MatchString(line) {
			continue
		}
		if match := bundleFrame.FindStringSubmatch(line); match != nil && count < maxMappedFrames {
			row, _ := strconv.Atoi(match[2])
			column, _ := strconv.Atoi(match[3]) // A missing column is the start of the line.
			frames[row-1] = append(frames[row-1], &frame{index: len(lines), prefix: match[1], suffix: match[4], column: max(0, column-1)})
			count++
		}
		lines = append(lines, line)
	}
	if count > 0 {
		m.once.Do(m.parse)
		m.locate(frames, check)
	}
	for _, row := range frames {
		for _, f := range row {
			if f.found && f.source >= 0 && f.source < len(m.sources) {
				lines[f.index] = fmt.Sprintf("%s%s:%d:%d%s", f.prefix, truncate(m.sources[f.source], maxNameBytes), f.originalLine+1, f.originalColumn+1, f.suffix)
			}
		}
	}
	return strings.Join(lines, "\n")
}

// locate finds the original positions of frames, which are keyed by line. It stops at the first
// malformed segment.
func (m *sourceMap) locate(frames map[int][]*frame, check func() error) {
	var source, line, column, segments int
	row := 0
	for group := range strings.SplitSeq(m.mappings, ";") {
		wanted := frames[row]
		generated := 0
		first := true
		row++
		for segment := range strings.SplitSeq(group, ",") {
			fields, n := decodeSegment(segment)
			segments++
			if n < 0 || (segments%checkInterval == 0 && check() != nil) {
				return
			}
			if n == 0 {
				continue
			}
			generated += fields[0]
			source += fields[1]
			line += fields[2]
			column += fields[3]
			for _, f := range wanted {
				if first || generated <= f.column {
					f.found = n >= 4
					f.source = source
					f.originalLine = line
					f.originalColumn = column
				}
			}
			first = false
		}
	}
}

// decodeSegment decodes base64 VLQ numbers and returns their count, or -1 if they are malformed.
func decodeSegment(segment string) (fields [5]int, n int) {
	value, shift := 0, 0
	for i := range len(segment) {
		digit := strings.IndexByte("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/", segment[i])
		if digit < 0 || shift > 30 || n == len(fields) {
			return fields, -1
		}
		value |= (digit & 31) << shift
		shift += 5
		if digit < 32 {
			fields[n] = (value >> 1) * (1 - 2*(value&1))
			n++
			value = 0
			shift = 0
		}
	}
	if shift != 0 {
		return fields, -1
	}
	return fields, n
}
