package cron

import (
	"strings"
	"testing"
	"time"
)

func TestTimes(t *testing.T) {
	const layout = "2006-01-02T15:04"
	// Each list has a starting point and the times that follow it, in UTC.
	for text, times := range map[string]string{
		"CRON_TZ=America/New_York 0 9 * * *":    "2025-03-08T00:00 2025-03-08T14:00 2025-03-09T13:00",
		"TZ=America/New_York 30 2 * * *":        "2025-03-08T07:30 2025-03-09T07:00 2025-03-10T06:30",
		"TZ=America/New_York 0,30 2,3 * * *":    "2025-03-09T06:59 2025-03-09T07:00 2025-03-09T07:30",
		"TZ=America/New_York */30 2 * * *":      "2025-03-08T07:30 2025-03-10T06:00",
		"TZ=America/New_York 30 1 * * *":        "2025-11-01T05:30 2025-11-02T05:30 2025-11-03T06:30",
		"TZ=America/New_York 45 1 * * *":        "2025-11-02T06:10 2025-11-03T06:45",
		"TZ=America/New_York */30 1 * * *":      "2025-11-02T05:00 2025-11-02T05:30 2025-11-02T06:00 2025-11-02T06:30 2025-11-03T06:00",
		"TZ=America/New_York @hourly":           "2025-11-02T05:00 2025-11-02T06:00 2025-11-02T07:00",
		"TZ=Australia/Lord_Howe 15 2 * * *":     "2025-10-03T15:45 2025-10-04T15:30 2025-10-05T15:15",
		"TZ=Australia/Lord_Howe 45 1 * * *":     "2025-04-04T14:45 2025-04-05T14:45 2025-04-06T15:15",
		"TZ=America/Santiago @daily":            "2025-09-06T04:00 2025-09-07T04:00 2025-09-08T03:00",
		"TZ=America/Havana @midnight":           "2025-11-01T04:00 2025-11-02T04:00 2025-11-03T05:00",
		"TZ=America/Nuuk 30 23 * * sat":         "2025-03-28T00:00 2025-03-30T01:00 2025-04-06T00:30",
		"TZ=Pacific/Apia 0 9 * * *":             "2011-12-29T19:00 2011-12-30T10:00 2011-12-30T19:00",
		"CRON_TZ = \"Asia/Kathmandu\"\n@yearly": "2028-06-01T00:00 2028-12-31T18:15",
		"47 6\t* * 7":                           "2025-01-01T00:00 2025-01-05T06:47",
		"0 0 * FEB-mar Saturday-sun":            "2025-01-01T00:00 2025-02-01T00:00 2025-02-02T00:00 2025-02-08T00:00",
		"09,5-55/30 * * * *":                    "2025-01-01T00:00 2025-01-01T00:05 2025-01-01T00:09 2025-01-01T00:35",
		"TZ=UTC 0 0 */2 * 1":                    "2025-01-01T00:00 2025-01-13T00:00 2025-01-27T00:00",
		"0 0 1-31/2 * 1":                        "2025-01-03T00:00 2025-01-05T00:00 2025-01-06T00:00",
		"TZ=UTC 0 0 29 2 */7":                   "2088-03-01T00:00 2128-02-29T00:00",
		"*/90 0 ? * 1/2":                        "2025-01-03T00:00 2025-01-06T00:00",
		"30 23 L * *":                           "2028-01-31T23:30 2028-02-29T23:30 2028-03-31T23:30 2028-04-30T23:30",
		"TZ=Asia/Tokyo 0 0 15,l * *":            "2027-02-01T00:00 2027-02-14T15:00 2027-02-27T15:00",
		"0 0 * * friL,7#1":                      "2027-01-01T00:00 2027-01-03T00:00 2027-01-29T00:00 2027-02-07T00:00 2027-02-26T00:00",

		// These keep the meaning that they have in release 0.2.
		"0 0 */2 * mon": "2025-01-03T00:00 2025-01-05T00:00 2025-01-06T00:00",
		"0 0 */1 * mon": "2025-01-03T00:00 2025-01-06T00:00",
		"0 0 5,* * mon": "2025-01-03T00:00 2025-01-06T00:00",
		"0 0 30 2 */2":  "2025-01-03T00:00 2025-02-01T00:00",
	} {
		s, err := Parse(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		list := strings.Fields(times)
		at, _ := time.Parse(layout, list[0])
		for _, want := range list[1:] {
			if at, _ = s.Next(at); at.Format(layout) != want {
				t.Errorf("%s: got %v, want %s", text, at, want)
			}
		}
	}
}

func TestRandomRangeSelectsOneValue(t *testing.T) {
	next := func(after time.Time) time.Time {
		s, _ := Parse("~ 2~5 * * *")
		at, _ := s.Next(after)
		return at
	}
	if first := next(time.Unix(0, 0)); first.Hour() < 2 || first.Hour() > 5 || next(first).Sub(first) != 24*time.Hour {
		t.Errorf("got %v and %v", first, next(first))
	}
}

func TestErrorsNameTheRemedy(t *testing.T) {
	for text, want := range map[string]string{
		"": "five fields", "0 0 9 * * *": "without seconds", "@daily x": "command", "@reboot": "trellis call", "@every 5m": "*/5",
		"TZ=Local @daily": "IANA", "TZ=": "CRON_TZ=", "@daily TZ=UTC": "before the fields", "0 22-2 * * *": "22-23,0-2",
		"0 0 LW * *": "check the date", "0 0 * * 1#6": "1 to 5", "0 0 * * 8": "0 to 7", "*/0 * * * *": "positive", "0 1- * * *": "hour field",
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func FuzzSchedule(f *testing.F) {
	f.Add("TZ=Europe/Berlin */5 2 25-31 mar */7", uint32(1e9))
	f.Add("~/9223372036854775807 , * * 7/2", uint32(0))
	f.Fuzz(func(t *testing.T, text string, after uint32) {
		if s, err := Parse(text); err == nil {
			if next, ok := s.Next(time.Unix(int64(after), 0)); ok && next.Unix() <= int64(after) {
				t.Errorf("next time is %v", next)
			}
		}
	})
}
