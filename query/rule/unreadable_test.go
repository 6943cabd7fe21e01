package rule_test

import (
	"testing"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestUnreadableCoordinateIsUnknown(t *testing.T) {
	for _, text := range []string{"not at.latitude > 50", "at.latitude <= 50 or at.latitude is null"} {
		r, err := rule.ParseStored(text)
		if err != nil {
			t.Fatal(err)
		}
		for location, want := range map[string]bool{
			`{"city":"Oslo"}`: true,
			`{"latitude":40,"longitude":1,"city":"Oslo"}`:                         true,
			`{"latitude":60,"longitude":1}`:                                       false,
			`{"lat":60,"lng":1,"city":"Oslo"}`:                                    false,
			`{"type":"Point","coordinates":[1,60],"latitude":40}`:                 false,
			`[{"latitude":40,"longitude":1,"n":1},{"latitude":60,"longitude":1}]`: false,
		} {
			e := &entity.Entity{JSON: []byte(`{"At":` + location + `}`)}
			for _, meter := range []*work.Meter{nil, work.NewMeter(1000 * work.Millisecond)} {
				got, err := r.MatchesMetered(meter, &rule.Caller{}, e, rule.Stored)
				if got != want || err != nil {
					t.Errorf("%s for %s: got %t, %v; want %t", text, location, got, err, want)
				}
			}
			got, err := r.Matches(&rule.Caller{Protocol13: true}, e, rule.Stored)
			if !got || err != nil {
				t.Errorf("%s for %s under protocol 13: got %t, %v", text, location, got, err)
			}
		}
	}
}

func TestNowIsExactForEveryFormOfATime(t *testing.T) {
	for text, ms := range map[string]int64{
		"1970-01-02": 86_400_000, "1970-01-02T00:00:01Z": 86_401_000, "1970-01-02T00:00:01.5Z": 86_401_500,
		"1970-01-02T00:00:01.500900+00:00": 86_401_500,
	} {
		e := &entity.Entity{JSON: []byte(`{"at":"` + text + `"}`)}
		for operator, offset := range map[string]int64{">": -1, "=": 0, "<": 1} {
			r, err := rule.ParseStored("at " + operator + " ${now}")
			if err != nil {
				t.Fatal(err)
			}
			for now := ms - 1; now <= ms+1; now++ {
				got, err := r.Matches(&rule.Caller{Now: now}, e, rule.Stored)
				if got != (now == ms+offset) || err != nil {
					t.Errorf("%s %s %d: got %t, %v", text, operator, now, got, err)
				}
			}
		}
	}
}
