// Package isotime parses the ISO 8601 times that databases, browsers and other programs produce.
package isotime

import (
	"strings"
	"time"
)

// maxLength is the maximum length of a time, in bytes.
const maxLength = 64

// offsetLayouts holds the layouts of an offset by its length. PostgreSQL writes the seconds of
// historical offsets.
var offsetLayouts = map[int]string{1: "Z07", 3: "Z07", 5: "Z0700", 6: "Z07:00", 9: "Z07:00:00"}

// Parse parses a date, or a date and a time that are separated by "T" or a space. The seconds and
// their fraction are optional. The time may be followed by a space, and by "Z", "UTC" or an offset
// such as +01, +0100 or +01:00. Without one, it is a local time in zone. Parse ignores case.
func Parse(text string, zone *time.Location) (t time.Time, ok bool) {
	if len(text) > maxLength {
		return t, false
	}
	text = strings.Replace(strings.ToUpper(text), "UTC", "Z", 1)
	layout, offset := time.DateOnly, ""
	if at := strings.IndexAny(text, "T "); at >= 0 {
		clock := text[at+1:]
		if end := strings.IndexAny(clock, "Z+-"); end >= 0 {
			clock, offset = strings.TrimSuffix(clock[:end], " "), clock[end:]
		}
		layout = time.DateTime
		if strings.Count(clock, ":") == 1 {
			clock += ":00"
		}
		text = text[:at] + " " + clock + offset
	}
	t, err := time.Parse(layout+offsetLayouts[len(offset)], text)
	if offset == "" {
		t = InZone(t, zone)
	}
	return t, err == nil
}

// InZone returns the instant at which the clocks in zone show wall, which must be in UTC. If they
// skip that time, it returns an instant after the gap.
func InZone(wall time.Time, zone *time.Location) time.Time {
	t := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), wall.Nanosecond(), zone)
	if _, offset := t.Zone(); t.Unix()+int64(offset) < wall.Unix() {
		_, t = t.ZoneBounds()
	}
	return t
}
