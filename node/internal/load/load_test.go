package node

import (
	"math"
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/internal/placement"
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

func TestPlannerInputFromReports(t *testing.T) {
	n := &Node{movedForWeight: map[entity.Partition]time.Time{1: time.Now(), 2: time.Now().Add(-2 * placement.MoveInterval)}}
	reports := []Report{
		{Node: "a", Loads: Loads{1: {Bytes: 300}, 2: {Bytes: 50}}, Space: &DiskSpace{Free: 700, Reserve: 500}},
		{Node: "b", Loads: Loads{1: {Bytes: 1}, 2: {Bytes: 100}}, Space: &DiskSpace{Free: 400, Reserve: 500}},
	}
	input := func(reports []Report) placement.Cluster {
		in := placement.Cluster{
			Nodes:      []placement.Node{{Member: entity.Member{ID: "a"}}, {Member: entity.Member{ID: "b"}}, {Member: entity.Member{ID: "c"}, Dead: true}},
			Placements: []entity.Placement{{Partition: 1}, {Partition: 2}},
		}
		n.addLoads(&in, reports)
		return in
	}
	in := input(reports)
	if in.Incomplete || in.Weights[1].Float() != 0.75 || in.Bytes[2] != 100 || !in.RecentlyMoved[1] || in.RecentlyMoved[2] {
		t.Errorf("with all reports: %+v", in)
	}
	if a, b := *in.Nodes[0].SpareBytes, *in.Nodes[1].SpareBytes; a != 200 || b != 0 {
		t.Errorf("spare space is %d and %d, want 200 and 0", a, b)
	}
	if !input(reports[:1]).Incomplete || !input([]Report{{Node: "a"}, {Node: "b"}}).Incomplete {
		t.Error("the input is complete without a report or without measurements")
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
	var n Node
	b.ReportAllocs()
	for b.Loop() {
		n.CountRequest(1000, true, false)
	}
}
