package rows

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// dateOrders lists the orders of day, month and year, like the evidence from sawNotDMY on.
var dateOrders = [...]string{"dmy", "mdy", "ymd"}

func notOrder(order int) evidence { return sawNotDMY << order }

// lastShortYear is the latest year that two digits can stand for.
const lastShortYear = 2049

// date is the interpretation of a cell as a date with an optional time.
type date struct {
	// days holds midnight in UTC of the day in each of dateOrders, or zero if that is invalid. If the
	// spelling determines the order, all elements are equal.
	days         [len(dateOrders)]time.Time
	clock        string // time as hh:mm:ss with an optional fraction, or ""
	offset       string // "Z", an offset such as "+01:00", or ""
	isISO        bool   // whether the cell needs no change
	hasShortYear bool
}

const (
	monthName = `(\pL{3,10})\.?`
	weekday   = `(?:(?i:mon|tue|wed|thu|fri|sat|sun|die|mit|don|fre|sam|son)\pL*\.?,? )?`
	ordinal   = `(?:st|nd|rd|th|er|\.)?`
	// clockPattern matches the hour, the minute, the second, its fraction, AM or PM, and the offset.
	clockPattern = `(?:(?:T|,? +)(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)?[ \x{202f}]?(?i:([ap])\.?m\.?)? ?(Z|UTC|GMT|[+-]\d\d(?::?\d\d)?)?)?$`
)

var (
	numericDate = regexp.MustCompile(`^(\d{1,4})([-/.年]) ?(\d\d?)([-/.月]) ?(\d{1,4})[.日]?` + clockPattern)
	dayFirst    = regexp.MustCompile(`^` + weekday + `(\d\d?)` + ordinal + `[ -](?:de )?` + monthName + `,?[ -](?:de )?(\d{4}|\d\d)` + clockPattern)
	timeRange   = regexp.MustCompile(` \d\d?:\d\d ?-\d\d:?\d*$`) // not a time with an offset
	monthFirst  = regexp.MustCompile(`^` + weekday + monthName + `[ -](\d\d?)` + ordinal + `,?[ -](\d{4}|\d\d)` + clockPattern)
)

// monthNames lists the names of each month in English, German, French and Spanish.
var monthNames = [...]string{
	"january januar jänner janvier enero", "february februar février febrero", "march märz mrz mars marzo", "april avril abril",
	"may mai mayo", "june juni juin junio", "july juli juillet julio", "august août agosto", "september septembre septiembre",
	"october oktober octobre octubre", "november novembre noviembre", "december dezember décembre diciembre",
}

// monthNumber returns the number of the only month whose name starts with the text, or "".
func monthNumber(text string) (number string) {
	prefix := " " + strings.ToLower(text)
	for i, names := range monthNames {
		if !strings.Contains(" "+names, prefix) {
			continue
		}
		if number != "" {
			return ""
		}
		number = strconv.Itoa(i + 1)
	}
	return number
}

// Limits on the length of a date, in bytes.
const (
	minDate = len("1/2/26")
	maxDate = 64
)

// parseDate interprets a trimmed cell as a date.
func parseDate(cell string) (d date, ok bool) {
	if len(cell) < minDate || len(cell) > maxDate {
		return d, false
	}
	if len(cell) == len(time.DateOnly) && cell[4] == '-' && cell[7] == '-' { // This saves time.
		d.setDay(cell[:4], cell[5:7], cell[8:])
		d.isISO = true
		return d, !d.days[0].IsZero()
	}
	if clock, isTimestamp := splitTimestamp(cell); isTimestamp { // This saves time.
		d.setDay(cell[:4], cell[5:7], cell[8:10])
		d.isISO = true
		return d, !d.days[0].IsZero() && d.setClock(clock[:])
	}
	if !mayBeDate(cell) {
		return d, false
	}
	return matchDate(cell)
}

// matchDate implements [parseDate] without its shortcuts.
func matchDate(cell string) (d date, ok bool) {
	var clock []string
	if m := numericDate.FindStringSubmatch(cell); m != nil {
		d.setNumeric(m[1], m[2], m[3], m[4], m[5])
		d.isISO = len(m[1]) == 4 && m[2] == "-" && len(m[6]) == 2 && len(cell) > 10 && cell[10] == 'T' && !strings.ContainsAny(cell, " ,MmC")
		clock = m[6:]
	} else if m := dayFirst.FindStringSubmatch(cell); m != nil {
		d.setDay(m[3], monthNumber(m[2]), m[1])
		clock = m[4:]
	} else if m := monthFirst.FindStringSubmatch(cell); m != nil {
		d.setDay(m[3], monthNumber(m[1]), m[2])
		clock = m[4:]
	}
	return d, d.days != date{}.days && d.setClock(clock) && !timeRange.MatchString(cell)
}

// splitTimestamp returns the submatches of clockPattern if a cell is a time in UTC as programs
// write it, such as 2026-01-02T03:04:05.678Z.
func splitTimestamp(cell string) (clock [6]string, ok bool) {
	const shape, maxFraction = "0000-00-00T00:00:00", 9
	if len(cell) <= len(shape) || cell[len(cell)-1] != 'Z' {
		return clock, false
	}
	for i := range len(shape) {
		if cell[i] != shape[i] && (shape[i] != '0' || !isDigits(cell[i:i+1])) {
			return clock, false
		}
	}
	rest := cell[len(shape) : len(cell)-1]
	fraction, hasPoint := strings.CutPrefix(rest, ".")
	isFraction := hasPoint && fraction != "" && len(fraction) <= maxFraction && isDigits(fraction)
	return [...]string{cell[11:13], cell[14:16], cell[17:19], fraction, "", "Z"}, rest == "" || isFraction
}

// mayBeDate quickly rejects most text, including UUIDs. The first number of every date is a short
// word, and every date ends like a year, a time or an offset.
func mayBeDate(cell string) bool {
	start := 0
	for start < len(cell) && !isDigits(cell[start:start+1]) {
		start++
	}
	end := start
	for end < len(cell) && isDigits(cell[end:end+1]) {
		end++
	}
	isWord := start == 0 || cell[start-1] == ' ' || cell[start-1] == '-'
	// A separator, the first byte of 年 or an ordinal suffix must follow.
	isEnded := end < len(cell) && (strings.IndexByte("-/., \xe5snrt", cell[end]) >= 0 || strings.HasPrefix(cell[end:], "er"))
	if !isWord || !isEnded || end-start > len("2026") {
		return false
	}
	last := cell[len(cell)-1]
	if !isDigits(cell[len(cell)-1:]) && strings.IndexByte(".ZCTMm\xa5", last) < 0 {
		return false
	}
	runs := 0
	for i := range len(cell) {
		if isDigits(cell[i:i+1]) && (i == 0 || !isDigits(cell[i-1:i])) {
			runs++
		}
	}
	return runs >= 2
}

// setDay sets the day of a date whose order is known.
func (d *date) setDay(year, month, day string) {
	d.hasShortYear = len(year) == 2
	t := dayOf(year, month, day)
	d.days = [...]time.Time{t, t, t}
}

// setNumeric sets the days for three numbers and the two characters between them.
func (d *date) setNumeric(a, first, b, second, c string) {
	switch {
	case first != second && first+second != "年月":
	case len(a) == 4:
		d.setDay(a, b, c)
	case first == "年": // The year belongs to an era.
	case first == "." && len(c) == 2 && len(a+b) < 4: // It is probably a version number.
	default:
		d.hasShortYear = len(c) < 4
		d.days = [...]time.Time{dayOf(c, b, a), dayOf(c, a, b), {}}
		if first != "." {
			d.days[2] = dayOf(a, b, c)
		}
	}
}

// dayOf returns midnight in UTC of a day, or zero if it does not exist.
func dayOf(year, month, day string) time.Time {
	isValid := (len(year) == 2 || len(year) == 4) && len(day) <= 2 && isDigits(year) && isDigits(month) && isDigits(day)
	if !isValid {
		return time.Time{}
	}
	y, m, d := atoi(year), atoi(month), atoi(day)
	if len(year) == 2 {
		y = lastShortYear - (lastShortYear-y)%100
	}
	t := time.Date(y, time.Month(m), d, 0, 0, 0, 0, time.UTC)
	if t.Day() != d || int(t.Month()) != m || y < 2 {
		return time.Time{}
	}
	return t
}

// atoi converts a few digits. It returns 0 for "".
func atoi(digits string) (n int) {
	for _, c := range digits {
		n = 10*n + int(c-'0')
	}
	return n
}

// tens and ones return the digits of a number below 100.
func tens(n int) byte { return digits[n/10] }
func ones(n int) byte { return digits[n%10] }

// setClock sets the time from the submatches of clockPattern, and reports whether it is valid.
func (d *date) setClock(m []string) bool {
	if m[0] == "" {
		return true
	}
	hour, minute, second, half := atoi(m[0]), atoi(m[1]), atoi(m[2]), strings.ToLower(m[4])
	if half != "" {
		if hour == 0 || hour > 12 {
			return false
		}
		hour = hour%12 + 12*strings.Index("ap", half)
	}
	d.clock = string([]byte{tens(hour), ones(hour), ':', tens(minute), ones(minute), ':', tens(second), ones(second)})
	if fraction := strings.TrimRight(m[3], "0"); fraction != "" {
		d.clock += "." + fraction
	}
	switch offset := strings.ReplaceAll(m[5], ":", ""); offset {
	case "":
	case "Z", "UTC", "GMT":
		d.offset = "Z"
	default:
		d.offset = offset[:3] + ":" + (offset[3:] + "00")[:2]
		if d.offset[1:] > "14:00" || d.offset[4] > '5' {
			return false
		}
	}
	return hour < 24 && minute < 60 && second < 60
}

func (d *date) evidence() evidence {
	e := sawDate
	for order, day := range d.days {
		if day.IsZero() {
			e |= notOrder(order)
		}
	}
	if _, isUnique := d.day(0); !isUnique {
		e |= sawUnordered
	}
	switch {
	case d.clock == "":
		e |= sawLocalDate
	case d.offset == "":
		e |= sawLocalTime
	}
	if !d.isISO {
		e |= sawRewritten
	}
	if d.hasShortYear {
		e |= sawShortYear
	}
	return e
}

// day returns the day in the orders that the evidence does not exclude. It returns false unless
// that is exactly one day.
func (d *date) day(excluded evidence) (day time.Time, ok bool) {
	for order, candidate := range d.days {
		switch {
		case excluded&notOrder(order) != 0, candidate.IsZero():
		case day.IsZero():
			day = candidate
		case !day.Equal(candidate):
			return day, false
		}
	}
	return day, !day.IsZero()
}

// excludedOrders returns the evidence that excludes every order except the named one.
func excludedOrders(name string) evidence {
	return sawAnyOrder &^ notOrder(slices.Index(dateOrders[:], name))
}

// possibleOrders returns the names of the orders that the evidence does not exclude.
func possibleOrders(e evidence) (names []string) {
	for order, name := range dateOrders {
		if e&notOrder(order) == 0 {
			names = append(names, name)
		}
	}
	return names
}

// formatDate returns a trimmed cell of a column of dates in ISO 8601. It converts a time without an
// offset to UTC if the column has a time zone.
func (c *Column) formatDate(cell string) (string, error) {
	d, ok := parseDate(cell)
	if !ok {
		return "", errors.New("is not a valid date")
	}
	day, ok := d.day(c.excludedOrders)
	if !ok {
		return "", fmt.Errorf("is not a valid date in the order %s", strings.Join(possibleOrders(c.excludedOrders), " or "))
	}
	if c.isDateOnly && (d.clock == "" || d.clock+d.offset == "00:00:00") {
		return day.Format(time.DateOnly), nil
	}
	if d.clock == "" && c.Type == Instant {
		d.clock = "00:00:00"
	}
	text := day.Format(time.DateOnly)
	switch {
	case d.clock == "":
		return text, nil
	case d.offset == "" && c.zone != nil:
		return inUTC(text+"T"+d.clock, c.zone)
	case d.isISO && (c.Type == Date || isRFC3339(cell)):
		return cell, nil
	}
	return text + "T" + d.clock + d.offset, nil
}

func isRFC3339(text string) bool {
	_, err := time.Parse(time.RFC3339, text)
	return err == nil
}

// inUTC converts a valid local time in ISO 8601.
func inUTC(local string, zone *time.Location) (string, error) {
	wall, err := time.Parse("2006-01-02T15:04:05", local)
	if err != nil {
		return "", err
	}
	var instants []time.Time
	for _, margin := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := wall.Add(margin).In(zone).Zone()
		instant := wall.Add(-time.Duration(offset) * time.Second)
		if _, actual := instant.In(zone).Zone(); actual == offset && !slices.ContainsFunc(instants, instant.Equal) {
			instants = append(instants, instant)
		}
	}
	if len(instants) != 1 {
		return "", fmt.Errorf("is skipped or repeated when the clocks change in %s; write it as text with an offset, such as +01:00", zone)
	}
	return instants[0].Format("2006-01-02T15:04:05.000Z"), nil
}
