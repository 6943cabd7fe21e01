package xlsx

import (
	"encoding/xml"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// style is the meaning that a number format gives to a number.
type style struct {
	hasDate, hasTime bool
	code             string // format, if it pads an integer with zeros, as 00000-0000 does
}

// builtInStyle returns the style of a format that a workbook need not define (ECMA-376, 18.8.30).
func builtInStyle(id int) style {
	within := func(first, last int) bool { return id >= first && id <= last }
	switch {
	case id == 22:
		return style{hasDate: true, hasTime: true}
	case within(18, 21), within(32, 33), within(45, 47):
		return style{hasTime: true}
	case within(14, 17), within(27, 36), within(50, 58): // The last two are East Asian.
		return style{hasDate: true}
	}
	return style{}
}

var (
	// literals matches the parts of a number format that are not placeholders, except for [h].
	literals = regexp.MustCompile(`"[^"]*"|[\\_*].|\[[^]hms][^]]*\]|\[magenta\]|general|standard|boolean|am/pm`)
	padding  = regexp.MustCompile(`^0[0 -]{0,20}0$`)
)

func parseStyle(format string) style {
	code, _, _ := strings.Cut(strings.NewReplacer(`\`, "", `"`, "").Replace(format), ";")
	if padding.MatchString(code) {
		return style{code: strings.Clone(code)}
	}
	format, _, _ = strings.Cut(literals.ReplaceAllString(strings.ToLower(format), ""), ";")
	hasTime := strings.ContainsAny(format, "hs")
	hasMonth := !hasTime && strings.Contains(format, "m") && !strings.ContainsAny(format, "0#?")
	return style{hasDate: strings.ContainsAny(format, "dy") || hasMonth, hasTime: hasTime}
}

// formatCode fills the zeros of a format with digits from the right. It returns "" if the number is
// not an integer that fits.
func formatCode(format, number string) string {
	if len(number) > strings.Count(format, "0") || strings.Trim(number, "0123456789") != "" {
		return ""
	}
	code := []byte(format)
	for i, next := len(code)-1, len(number)-1; next >= 0; i-- {
		if code[i] == '0' {
			code[i] = number[next]
			next--
		}
	}
	return string(code)
}

func (w *Workbook) readStyles() error {
	name := w.related["styles"]
	if name == "" {
		return nil
	}
	defined := map[int]style{}
	return w.each(name, func(p *part, list xml.StartElement) error {
		if list.Name.Local != "numFmts" && list.Name.Local != "cellXfs" {
			return nil
		}
		return p.each(func(start xml.StartElement) error {
			id, _ := strconv.Atoi(attribute(start, "numFmtId")) // The default is 0.
			switch start.Name.Local {
			case "numFmt":
				defined[id] = parseStyle(attribute(start, "formatCode"))
			case "xf":
				s, ok := defined[id]
				if !ok {
					s = builtInStyle(id)
				}
				w.styles = append(w.styles, s)
			}
			if max(len(defined), len(w.styles)) > maxStyles {
				return errCorrupt(errors.New("it has too many styles"))
			}
			return nil
		})
	})
}

// numberCell interprets the valid JSON text of a number, whose value is n.
func (w *Workbook) numberCell(text string, n float64, s style) Cell {
	const lastDay = 2958465 // in the year 9999
	switch code := formatCode(s.code, text); {
	case code != "":
		return Cell{String, code}
	case (!s.hasDate && !s.hasTime) || math.Abs(n) > lastDay-1462:
		return Cell{Number, text}
	case !s.hasDate && n >= 0:
		seconds := int(math.Round(n * 24 * 60 * 60))
		return Cell{String, fmt.Sprintf("%02d:%02d:%02d", seconds/3600, seconds/60%60, seconds%60)}
	case !s.hasDate || n < -693000: // The day precedes the year 2.
		return Cell{Number, text}
	}
	epoch := time.Date(1899, time.December, 30, 0, 0, 0, 0, time.UTC)
	if w.is1904 {
		epoch = epoch.AddDate(4, 0, 2)
	} else if n >= 1 && n < 60 { // The format counts February 29, 1900, which did not exist.
		epoch = epoch.AddDate(0, 0, 1)
	}
	days := math.Floor(n)
	clock := time.Duration(math.Round((n-days)*24*60*60*1000)) * time.Millisecond
	t := epoch.AddDate(0, 0, int(days)).Add(clock)
	if clock == 0 && !s.hasTime {
		return Cell{Date, t.Format(time.DateOnly)}
	}
	return Cell{Date, t.Format("2006-01-02T15:04:05.999")}
}
