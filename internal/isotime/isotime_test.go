package isotime

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func FuzzParse(f *testing.F) {
	zone, err := time.LoadLocation("America/Havana") // Its clocks skip midnight on 2026-03-08.
	if err != nil {
		f.Fatal(err)
	}
	for want, texts := range map[string][]string{
		"2026-03-05T15:00:00Z": {
			"2026-03-05 10:00:00", "2026-03-05t10:00", "2026-03-05T15:00z", "2026-03-05 15:00:00 UTC", "2026-03-05T16:00+01:00",
			"2026-03-05 16:00:00.123456+01", "2026-03-05T16:00:00+0100", "2026-03-05 13:30:00 -0130", "2026-03-05 15:53:28+00:53:28",
		},
		"2026-03-08T05:00:00Z": {"2026-03-08", "2026-03-08 00:30"},
		"":                     {"", "soon", "2026-02-30", "2026-03-05T", "2026-03-05 25:00", "2026-03-05 10:00+1", "2026-03-05 10:00 CET"},
	} {
		for _, text := range texts {
			f.Add(text)
			got, ok := Parse(text, zone)
			if ok != (want != "") || ok && got.UTC().Format(time.RFC3339) != want {
				f.Errorf("%q: got %v, %t; want %q", text, got, ok, want)
			}
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := Parse(text, zone)
		want, err := time.Parse(time.RFC3339, text)
		if err == nil && len(text) <= maxLength && (!ok || !got.Equal(want)) {
			t.Errorf("%q: got %v, %t; want %v", text, got, ok, want)
		}
	})
}
