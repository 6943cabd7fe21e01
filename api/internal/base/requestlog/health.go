package requestlog

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxApplications is the number of applications whose history a node keeps. Each takes at most
	// 32 KiB.
	maxApplications = 1000
	// maxFailures is the number of client errors, and of server errors, in a history.
	maxFailures = 10
	// A latency histogram has two buckets per doubling, from minLatency to about 16 seconds.
	latencyBuckets = 32
	minLatency     = 250 * time.Microsecond
)

// Indexes into [interval.Counts].
const (
	allRequests = iota
	clientErrors
	serverErrors
	firstLatency
	numCounts = firstLatency + latencyBuckets
)

// Period is a time span that ends now, and is divided into intervals.
type Period struct {
	Width     int64 `json:"width"` // of each interval, in milliseconds
	Intervals int   `json:"intervals"`
}

// Periods lists the periods for which statistics are kept, by name. It is constant.
var Periods = map[string]Period{"hour": {60_000, 60}, "day": {30 * 60_000, 48}}

// interval counts the requests to an application that a node has completed in one interval.
type interval struct {
	Start  int64             `json:"start"` // in Unix milliseconds
	Counts [numCounts]uint32 `json:"counts"`
}

// history holds the statistics and the last failures of one application. Failures are kept here in
// addition to the ring buffers, because other tenants could evict them from those.
type history struct {
	updated                    int64 // in Unix milliseconds
	series                     []series
	clientErrors, serverErrors []Record
}

// series holds the intervals of a period that had requests, oldest first.
type series struct {
	period    Period
	intervals []interval
}

// histories holds the histories of the most recently used applications.
type histories struct {
	mu   sync.Mutex
	apps map[entity.AppID]*history
}

func (hs *histories) add(r *Record) {
	bucket := int(2 * math.Log2(float64(max(r.took, minLatency))/float64(minLatency)))
	// A long poll is slow by design, and the client determines the duration of a resumable upload.
	isTimed := !strings.HasSuffix(r.route, schema.ChangesWord) && r.method != "PATCH"
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h := hs.open(r.app)
	h.updated = time.Now().UnixMilli()
	for i := range h.series {
		counts := &h.series[i].at(h.updated).Counts
		counts[allRequests]++
		if isTimed {
			counts[firstLatency+min(bucket, latencyBuckets-1)]++
		}
		if r.status >= 500 {
			counts[serverErrors]++
		} else if r.status >= 400 {
			counts[clientErrors]++
		}
	}
	if r.status >= 500 {
		h.serverErrors = appendBounded(h.serverErrors, *r, maxFailures)
	} else if r.status >= 400 {
		h.clientErrors = appendBounded(h.clientErrors, *r, maxFailures)
	}
}

// open returns the history of an application, and creates it if necessary. The caller must hold
// hs.mu.
func (hs *histories) open(app entity.AppID) *history {
	if h := hs.apps[app]; h != nil {
		return h
	}
	if hs.apps == nil {
		hs.apps = make(map[entity.AppID]*history)
	}
	if len(hs.apps) == maxApplications {
		delete(hs.apps, slices.MinFunc(slices.Collect(maps.Keys(hs.apps)), func(a, b entity.AppID) int {
			return cmp.Compare(hs.apps[a].updated, hs.apps[b].updated)
		}))
	}
	h := new(history)
	for _, period := range Periods {
		h.series = append(h.series, series{period: period})
	}
	hs.apps[app] = h
	return h
}

// at returns the interval that contains the current time, and appends it if necessary.
func (s *series) at(now int64) *interval {
	start := now - now%s.period.Width
	if n := len(s.intervals); n == 0 || s.intervals[n-1].Start != start {
		s.intervals = appendBounded(s.intervals, interval{Start: start}, s.period.Intervals)
	}
	return &s.intervals[len(s.intervals)-1]
}

// appendBounded appends an element, and removes the first one if the list would exceed limit.
func appendBounded[T any](list []T, element T, limit int) []T {
	if len(list) == limit {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, element)
}

// Report is one node's contribution to a [Health]. Nodes send it to each other.
type Report struct {
	Intervals []interval `json:"intervals"`
	Failures  []Entry    `json:"failures"`
}

// Report returns the history of an application. node is the name of this node.
func (l *Log) Report(node string, app entity.AppID, period Period) (report Report) {
	l.histories.mu.Lock()
	defer l.histories.mu.Unlock()
	h := l.histories.apps[app]
	if h == nil {
		return report
	}
	for _, s := range h.series {
		if s.period == period {
			report.Intervals = slices.Clone(s.intervals)
		}
	}
	for _, r := range slices.Concat(h.clientErrors, h.serverErrors) {
		report.Failures = append(report.Failures, r.entry(node))
	}
	return report
}

// Health summarizes the requests to an application in a period.
type Health struct {
	Total     Statistics   `json:"total"`
	Intervals []Statistics `json:"intervals" doc:"oldest first; the last one is incomplete"`
	Failures  []Entry      `json:"failures" doc:"the last 10 client errors and 10 server errors of each node, newest first"`
}

// Statistics summarizes the requests in a time span.
type Statistics struct {
	Start        int64   `json:"start" doc:"Unix milliseconds"`
	Requests     int64   `json:"requests"`
	ClientErrors int64   `json:"clientErrors" doc:"responses with a 4xx status"`
	ServerErrors int64   `json:"serverErrors" doc:"responses with a 5xx status, including those of functions"`
	P50          float64 `json:"p50,omitempty" doc:"estimated median latency, in milliseconds"`
	P95          float64 `json:"p95,omitempty" doc:"estimated 95th percentile of the latency, in milliseconds"`
}

// Summarize combines the reports of all nodes for the period that ends now.
func Summarize(reports []Report, period Period) Health {
	now := time.Now().UnixMilli()
	start := now - now%period.Width - int64(period.Intervals-1)*period.Width
	var total countSums
	sums := make([]countSums, period.Intervals)
	failures := []Entry{}
	for _, report := range reports {
		for _, in := range report.Intervals {
			if in.Start >= start {
				// Another node's clock may be ahead.
				sums[min(int((in.Start-start)/period.Width), len(sums)-1)].add(&in)
				total.add(&in)
			}
		}
		failures = append(failures, report.Failures...)
	}
	failures = slices.DeleteFunc(failures, func(e Entry) bool { return e.At < start })
	health := Health{Total: total.statistics(start), Failures: Newest(failures, len(failures))}
	for i := range sums {
		health.Intervals = append(health.Intervals, sums[i].statistics(start+int64(i)*period.Width))
	}
	return health
}

// countSums holds the sums of the counts of several intervals.
type countSums [numCounts]int64

func (s *countSums) add(in *interval) {
	for i, n := range in.Counts {
		s[i] += int64(n)
	}
}

func (s *countSums) statistics(start int64) Statistics {
	return Statistics{
		Start: start, Requests: s[allRequests], ClientErrors: s[clientErrors], ServerErrors: s[serverErrors],
		P50: s.latency(0.5), P95: s.latency(0.95),
	}
}

// latency estimates a quantile in milliseconds. It returns 0 if no request was timed.
func (s *countSums) latency(quantile float64) float64 {
	var timed int64
	for _, n := range s[firstLatency:] {
		timed += n
	}
	rank := quantile * float64(timed)
	for bucket, n := range s[firstLatency:] {
		if n > 0 && rank <= float64(n) {
			doublings := (float64(bucket) + rank/float64(n)) / 2
			return math.Round(float64(minLatency.Microseconds())*math.Exp2(doublings)) / 1000
		}
		rank -= float64(n)
	}
	return 0
}
