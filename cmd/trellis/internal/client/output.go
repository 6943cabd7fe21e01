package client

import (
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
)

// EscapeLine replaces the characters that could control a terminal, break the line or reorder text
// with JSON escapes, and invalid UTF-8 with U+FFFD.
func EscapeLine(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// EscapeLines is like EscapeLine, but keeps line breaks and expands tabs. It indents all lines but
// the first, so that text cannot imitate the command's own output.
func EscapeLines(text string) string {
	lines := strings.Split(strings.ReplaceAll(strings.TrimRight(text, "\n"), "\t", "    "), "\n")
	for i, line := range lines {
		lines[i] = EscapeLine(line)
	}
	return strings.Join(lines, "\n    ")
}

// FormatMillis formats a time in milliseconds since the epoch in the local time zone.
func FormatMillis(ms int64) string { return time.UnixMilli(ms).Format("2006-01-02 15:04:05.000") }

// FormatCount formats a number with a regular noun, such as "1 partition" or "2 partitions".
func FormatCount[N int | int64 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// PrintTable prints a table with aligned columns. The rows callback supplies the contents by
// calling add once per row.
func PrintTable(w io.Writer, rows func(add func(cells ...any))) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	rows(func(cells ...any) {
		text := make([]string, len(cells))
		for i, c := range cells {
			text[i] = fmt.Sprint(c)
		}
		fmt.Fprintln(t, strings.Join(text, "\t"))
	})
	_ = t.Flush() // There is nowhere to report a failure to write the output.
	fmt.Fprintln(w)
}

// IsTerminal reports whether w is a character device other than the null device.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil {
		return false
	}
	if info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(info, null)
}
