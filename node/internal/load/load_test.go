package load

import (
	"math"
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestApplyTimeIsAveragedOverAnHour(t *testing.T) {
	var h applyHistory
	s := applySample{at: time.Now(), total: time.Hour}
	h.add(s)
	for _, step := range []struct {
		minutes    int
		busy, want float64
	}{{1, 1, 0.1}, {19, 1, 1}, {20, 0, 0.5}, {30, 0, 1.0 / 6}, {10, 0, 0}} {
		var got float64
		for range step.minutes {
			s = applySample{at: s.at.Add(time.Minute), total: s.total + time.Duration(step.busy*float64(time.Minute))}
			got = h.add(s)
		}
		if math.Abs(got-step.want) > 1e-9 || len(h) > 61 {
			t.Errorf("after %+v: got %v from %d samples", step, got, len(h))
		}
	}
}

func TestTrafficWindow(t *testing.T) {
	var tr traffic
	now := time.Now()
	run := func(minutes, perSample int) {
		for range minutes * samplesPerMinute {
			for range perSample {
				tr.count(16, writeRequests)
			}
			now = now.Add(trafficInterval)
			tr.sample(now)
		}
	}
	check := func(minutes int, want uint64) {
		t.Helper()
		counts, period := tr.recent(now, minutes)
		if counts[16] != (requestCounts{writeRequests: want}) || period != time.Duration(minutes)*time.Minute {
			t.Errorf("last %d minutes: %v in %v, want %d writes", minutes, counts, period, want)
		}
	}
	run(2, 1)
	check(10, 12)
	run(12, 2)
	run(1, 10)
	check(1, 60)
	check(10, 60+9*12)
	run(11, 0)
	if check(10, 0); tr.size.Load() != 0 {
		t.Error("an idle application is still tracked")
	}
}

func TestQuietApplicationsDoNotHideBusyOne(t *testing.T) {
	var tr traffic
	const busy = 2 * maxTrafficApps
	for app := range entity.AppID(busy) {
		tr.count(app, readRequests)
	}
	if tr.size.Load() != maxTrafficApps {
		t.Fatalf("%d applications are tracked, want %d", tr.size.Load(), maxTrafficApps)
	}
	for range 3 {
		tr.sample(time.Now())
		tr.count(busy, readRequests)
		tr.count(busy, readRequests)
	}
	if got := tr.totals(busy).sum(); got != 6 {
		t.Errorf("counted %d requests, want 6", got)
	}
}

func BenchmarkCountRequest(b *testing.B) {
	var t Tracker
	b.ReportAllocs()
	for b.Loop() {
		t.CountRequest(1000, true, false)
	}
}
