package isotime

import (
	"strings"
	"time"
)

// The state machine uses the functions of this file, so their results are part of the replication
// protocol. They do not use time.Parse, which accepts more than RFC 3339 does, and has changed
// between releases of Go.

// CanonicalLength is the length of a time in the form that [Canonical] returns.
const CanonicalLength = len("2027-02-01T08:00:00.000Z")

// ParseRFC3339 parses a "date-time" of RFC 3339, in any case, and returns it in UTC. It truncates
// the fraction to milliseconds. A leap second, which must end a day in UTC, becomes the preceding
// millisecond.
func ParseRFC3339(text string) (t time.Time, ok bool) {
	const dateEnd, secondsEnd = len(time.DateOnly), len(time.DateTime)
	if len(text) <= secondsEnd || !hasForm(text[dateEnd:secondsEnd], "t00:00:00") {
		return time.Time{}, false
	}
	day, ok := parseDate(text[:dateEnd])
	if !ok {
		return time.Time{}, false
	}
	clock, ok := parseHoursAndMinutes(text[11:16])
	if !ok {
		return time.Time{}, false
	}
	fraction, rest := cutFraction(text[secondsEnd:])
	offset, ok := parseOffset(rest)
	if !ok {
		return time.Time{}, false
	}
	minute := day.Add(clock - offset)
	seconds := number(text[17:secondsEnd])
	if seconds < 60 {
		return minute.Add(time.Duration(seconds)*time.Second + fraction), true
	}
	isLeapSecond := seconds == 60 && minute.Hour() == 23 && minute.Minute() == 59
	return minute.Add(time.Minute - time.Millisecond), isLeapSecond
}

// IsDate reports whether text is a "full-date" of RFC 3339, such as 2027-02-01.
func IsDate(text string) bool {
	_, ok := parseDate(text)
	return ok
}

// Canonical returns a time in UTC with milliseconds, as JavaScript writes it. Such strings sort by
// time. It returns false if the year is not between 0000 and 9999.
func Canonical(t time.Time) (string, bool) {
	text := t.UTC().Format("2006-01-02T15:04:05.000Z07:00")
	return text, len(text) == CanonicalLength
}

func parseDate(text string) (time.Time, bool) {
	if !hasForm(text, "0000-00-00") {
		return time.Time{}, false
	}
	month := time.Month(number(text[5:7]))
	t := time.Date(number(text[:4]), month, number(text[8:]), 0, 0, 0, 0, time.UTC)
	return t, t.Month() == month // An invalid day or month overflows into another month.
}

func parseHoursAndMinutes(text string) (time.Duration, bool) {
	if !hasForm(text, "00:00") {
		return 0, false
	}
	hours := time.Duration(number(text[:2]))
	minutes := time.Duration(number(text[3:]))
	return hours*time.Hour + minutes*time.Minute, hours < 24 && minutes < 60
}

// cutFraction returns the whole milliseconds of the fraction that text starts with, if any, and the
// rest of text.
func cutFraction(text string) (fraction time.Duration, rest string) {
	digits, hasPoint := strings.CutPrefix(text, ".")
	rest = strings.TrimLeft(digits, "0123456789")
	digits = digits[:len(digits)-len(rest)]
	if !hasPoint || digits == "" {
		return 0, text
	}
	unit := 100 * time.Millisecond
	for i := range min(len(digits), 3) {
		fraction += time.Duration(digits[i]-'0') * unit
		unit /= 10
	}
	return fraction, rest
}

func parseOffset(text string) (time.Duration, bool) {
	if hasForm(text, "z") {
		return 0, true
	}
	if ahead, ok := strings.CutPrefix(text, "+"); ok {
		return parseHoursAndMinutes(ahead)
	}
	behind, hasSign := strings.CutPrefix(text, "-")
	offset, ok := parseHoursAndMinutes(behind)
	return -offset, hasSign && ok
}

// hasForm reports whether text equals form, in which "0" represents any digit, and a lowercase
// letter represents both of its cases.
func hasForm(text, form string) bool {
	if len(text) != len(form) {
		return false
	}
	for i := range len(form) {
		c := text[i]
		switch {
		case '0' <= c && c <= '9':
			c = '0'
		case 'A' <= c && c <= 'Z':
			c += 'a' - 'A'
		}
		if c != form[i] {
			return false
		}
	}
	return true
}

// number returns the value of a few decimal digits.
func number(digits string) (n int) {
	for i := range len(digits) {
		n = 10*n + int(digits[i]-'0')
	}
	return n
}
