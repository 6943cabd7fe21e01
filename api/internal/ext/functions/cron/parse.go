// Package cron parses the schedules of a Linux crontab, with the extensions L and # of Quartz, and
// computes their times in a time zone.
//
// Only the node that proposes a command computes a time, and the command carries the result.
// Replicas therefore agree even if their time zone databases differ.
package cron

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/query/ql"
)

const maxLength = 256 // maximum length of a schedule, in bytes

// Positions of the fields of a schedule.
const (
	minute = iota
	hour
	day
	month
	weekday
)

// lastWeek is the bit in Schedule.weeks for the last occurrence of a day of the week in its month.
const lastWeek = 0

type field struct {
	name     string
	min, max int
	names    []string // names of the values, starting at min
}

var fields = [...]field{
	minute:  {"minute", 0, 59, nil},
	hour:    {"hour", 0, 23, nil},
	day:     {"day of month", 1, 31, nil},
	month:   {"month", 1, 12, strings.Fields("january february march april may june july august september october november december")},
	weekday: {"day of week", 0, 7, strings.Fields("sunday monday tuesday wednesday thursday friday saturday")},
}

var nicknames = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

// Schedule is a parsed schedule.
type Schedule struct {
	// Ambiguous is set if release 0.2 accepts the schedule, but combines its day fields differently
	// than Linux does. It then keeps the meaning of 0.2, because that release may have stored it.
	Ambiguous bool

	extended  bool                // whether the schedule has syntax that release 0.2 rejects
	values    [len(fields)]uint64 // bit set for each field
	fixed     bool                // whether neither the minute nor the hour is a wildcard
	eitherDay bool                // whether a date must match only one of the two day fields
	lastDay   bool                // whether the day of the month includes L
	weeks     [7]uint8            // for each day of the week, a bit set of its numbers after # and lastWeek
	zone      *time.Location
	seed      uint32 // selects the values of random ranges
}

// Parse parses five fields or a nickname such as @daily, after an optional CRON_TZ= or TZ=.
func Parse(text string) (*Schedule, error) {
	if len(text) > maxLength {
		return nil, fmt.Errorf("must be at most %d bytes long", maxLength)
	}
	s := &Schedule{zone: time.UTC, extended: strings.ContainsAny(text, "=@"), seed: crc32.ChecksumIEEE([]byte(text))}
	variable, rest, hasZone := strings.Cut(text, "=")
	words := strings.Fields(text)
	if hasZone {
		variable, words = strings.TrimSpace(variable), strings.Fields(rest)
		if (variable != "CRON_TZ" && variable != "TZ") || len(words) == 0 {
			return nil, errors.New("only a time zone may be assigned, before the fields, as in CRON_TZ=Europe/Paris 0 9 * * *")
		}
		var known bool
		s.zone, known = (&ql.Output{Zone: strings.Trim(words[0], `"'`)}).Location()
		if !known {
			return nil, fmt.Errorf("unknown time zone %q; use a case-sensitive IANA name such as America/New_York", words[0])
		}
		words = words[1:]
	}
	if len(words) > 0 && words[0][0] == '@' {
		name := strings.ToLower(words[0])
		if name == "@reboot" {
			return nil, errors.New("@reboot is not supported, because a cluster keeps running while its nodes restart; run the function with trellis call after you deploy it")
		} else if nicknames[name] == "" {
			return nil, fmt.Errorf("unknown nickname %s; use @hourly, @daily, @weekly, @monthly, @yearly or five fields such as */5 * * * *", name)
		}
		words = append(strings.Fields(nicknames[name]), words[1:]...)
	}
	if len(words) != len(fields) {
		return nil, errors.New("must have five fields, without seconds, a year or a command: minute, hour, day of month, month and day of week")
	}
	hasPlainWildcard := false // whether a day field has an item such as * or */1
	for i, word := range words {
		for item := range strings.FieldsFuncSeq(strings.ToLower(word), func(r rune) bool { return r == ',' }) {
			if err := s.addItem(i, item); err != nil {
				return nil, fmt.Errorf("%s field: %w", fields[i].name, err)
			}
			hasPlainWildcard = hasPlainWildcard || ((i == day || i == weekday) && isPlainWildcard(item))
		}
	}
	s.values[weekday] |= s.values[weekday] >> 7
	// Like Vixie cron, examine only the first character, so that */2 is also a wildcard.
	isWildcard := func(i int) bool { return words[i][0] == '*' || words[i][0] == '?' }
	s.fixed, s.eitherDay = !isWildcard(minute) && !isWildcard(hour), !isWildcard(day) && !isWildcard(weekday)
	if !s.extended && s.eitherDay == hasPlainWildcard {
		s.Ambiguous = true
		s.eitherDay = !hasPlainWildcard
	}
	return s, nil
}

// isPlainWildcard reports whether a valid item is a wildcard that skips no values.
func isPlainWildcard(item string) bool {
	_, stepText, _ := strings.Cut(item, "/")
	step, _ := strconv.Atoi(stepText)
	return (item[0] == '*' || item[0] == '?') && step <= 1
}

// addItem adds one item of a comma-separated list to field i.
func (s *Schedule) addItem(i int, item string) error {
	name, number, hasNumber := strings.Cut(item, "#")
	lastOf, isLast := strings.CutSuffix(item, "l")
	switch {
	case i == day && item == "l":
		s.lastDay = true
	case i == weekday && hasNumber:
		week, err := strconv.Atoi(number)
		if err != nil || week < 1 || week > 5 {
			return fmt.Errorf("number after # must be 1 to 5 (got %q)", number)
		}
		if err := s.addWeek(name, week); err != nil {
			return err
		}
	case i == weekday && isLast && lastOf != "":
		if err := s.addWeek(lastOf, lastWeek); err != nil {
			return err
		}
	default:
		return s.addRange(i, item)
	}
	s.extended = true
	return nil
}

// addWeek adds one occurrence of a day of the week in each month.
func (s *Schedule) addWeek(name string, week int) error {
	n, err := s.value(weekday, name)
	if err != nil {
		return err
	}
	s.weeks[n%7] |= 1 << week
	return nil
}

// addRange adds a value, a range or a wildcard to field i.
func (s *Schedule) addRange(i int, item string) error {
	bounds, stepText, hasStep := strings.Cut(item, "/")
	step, err := strconv.Atoi(stepText)
	if hasStep && (err != nil || step < 1) {
		return fmt.Errorf("step must be a positive integer (got %q)", stepText)
	}
	step = min(max(step, 1), 64)
	low, high := fields[i].min, fields[i].max
	if i == weekday {
		high = 6 // An open range includes Sunday only as 0.
	}
	first, last, isRange := strings.Cut(bounds, "-")
	isRandom := strings.Contains(first, "~")
	if isRandom {
		s.extended = true
		first, last, isRange = strings.Cut(bounds, "~")
		first, last = cmp.Or(first, strconv.Itoa(low)), cmp.Or(last, strconv.Itoa(high))
	}
	if first != "*" && first != "?" {
		low, err = s.value(i, first)
		if err != nil {
			return err
		}
		if isRange {
			high, err = s.value(i, last)
			if err != nil {
				return err
			}
		} else if !hasStep || low > high {
			high = low
		}
	}
	if i == weekday && low > 0 && high == 0 { // as in fri-sun
		high, s.extended = 7, true
	}
	if low > high {
		return fmt.Errorf("range %s must be ascending; write %d-%d,%d-%d", bounds, low, fields[i].max, fields[i].min, high)
	}
	if isRandom {
		if !hasStep {
			step = 64
		}
		low += int(s.seed>>(4*i)&0xffff) % min(step, high-low+1)
	}
	for v := low; v <= high; v += step {
		s.values[i] |= 1 << v
	}
	return nil
}

// value parses a number or a lowercase name in field i.
func (s *Schedule) value(i int, text string) (int, error) {
	f := &fields[i]
	if n := slices.IndexFunc(f.names, func(name string) bool { return len(text) >= 3 && strings.HasPrefix(name, text) }); n >= 0 {
		s.extended = s.extended || len(text) > 3
		return f.min + n, nil
	}
	n, err := strconv.Atoi(text)
	switch {
	case err == nil && n >= f.min && n <= f.max:
		s.extended = s.extended || (i == weekday && n == 7)
		return n, nil
	case err != nil && i >= day && strings.ContainsAny(text, "lw#"):
		return 0, fmt.Errorf("invalid value %q; write L for the last day of the month, friL for its last Friday or mon#2 for its second Monday; otherwise check the date in the function", text)
	case f.names != nil:
		return 0, fmt.Errorf("value must be %d to %d or a name such as %.3s (got %q)", f.min, f.max, f.names[0], text)
	}
	return 0, fmt.Errorf("value must be %d to %d (got %q)", f.min, f.max, text)
}
