package isotime

import (
	"strings"
	"testing"
	"time"
)

func FuzzParseRFC3339(f *testing.F) {
	for want, texts := range map[string][]string{
		"2027-02-01T08:00:00.000Z": {"2027-02-01T10:00:00+02:00", "2027-02-01t08:00:00z", "2027-01-31T08:01:00.0009-23:59", "2027-02-01T08:00:00-00:00"},
		"1969-12-31T23:59:59.120Z": {"1969-12-31T23:59:59.12Z", "1969-12-31T23:59:59.120999999999999999999Z"},
		"2016-12-31T23:59:59.999Z": {"2016-12-31T23:59:60Z", "2016-12-31T15:59:60.5-08:00"},
		"0000-02-29T00:00:00.000Z": {"0000-02-29T00:00:00Z"},
		"out of range":             {"0000-01-01T00:00:00+00:01", "9999-12-31T23:59:59-00:01"},
		"invalid": {
			"", "2027-02-01", "2027-02-01T08:00:00", "2027-02-01T08:00Z", "2027-02-01 08:00:00Z", "2027-02-29T08:00:00Z",
			"2027-00-01T08:00:00Z", "2027-02-00T08:00:00Z", "2027-01-04T99:99:99Z", "2027-02-01T24:00:00Z", "2027-02-01T08:00:60Z",
			"2027-02-01T08:00:00.Z", "2027-02-01T08:00:00,5Z", "2027-02-01T08:00:00+24:00", "2027-02-01T08:00:00+0200",
			"2027-02-01T08:00:0002:00", "2027-02-01T08:00:00Z ", "2027-02-01T8:00:00.0Z", "2027-02-01T08:00:00.5",
		},
	} {
		for _, text := range texts {
			f.Add(text)
			parsed, valid := ParseRFC3339(text)
			got, inRange := Canonical(parsed)
			if !valid {
				got = "invalid"
			} else if !inRange {
				got = "out of range"
			}
			if got != want {
				f.Errorf("%q: got %s, want %s", text, got, want)
			}
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := ParseRFC3339(text)
		if !ok || text[17:19] == "60" {
			return
		}
		want, err := time.Parse(time.RFC3339, strings.ToUpper(text))
		if err != nil || got.UnixMilli() != want.UnixMilli() {
			t.Errorf("%q: got %v; want %v, %v", text, got, want, err)
		}
	})
}
