package query

import (
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	slowInterval   = time.Second // minimum interval between slow query log messages
	maxLoggedQuery = 1000        // maximum length of the query and of the plan in a log message, in bytes
	maxSlowQueries = 100         // number of recent slow queries that are retained
	maxKeptPlan    = 16 << 10    // maximum size of a retained plan, in bytes; larger plans are dropped
)

// SlowQuery describes a query that ran longer than [Config.SlowAfter]. The query's literal values
// are redacted, because they may contain secrets.
type SlowQuery struct {
	At          int64           `json:"at"`   // completion time, in Unix milliseconds
	Took        int64           `json:"took"` // duration, in milliseconds
	Application string          `json:"application,omitempty"`
	Collection  string          `json:"collection"`
	Query       string          `json:"query,omitempty"`
	Examined    int             `json:"examined"` // number of keys examined
	Returned    int             `json:"returned"` // number of entities returned
	Plan        json.RawMessage `json:"plan,omitempty"`
	Advice      string          `json:"advice,omitempty"`
}

// slowLog rate-limits slow query log messages and retains the most recent slow queries.
type slowLog struct {
	last    atomic.Int64 // time of the last log message, in Unix nanoseconds
	skipped atomic.Uint64

	mu     sync.Mutex
	recent []SlowQuery // most recent slow queries, oldest first
}

func (l *slowLog) add(q *SlowQuery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.recent) == maxSlowQueries {
		l.recent = slices.Delete(l.recent, 0, 1)
	}
	l.recent = append(l.recent, *q)
}

// SlowQueries returns the most recent slow queries, newest first.
func (e *Engine) SlowQueries() []SlowQuery {
	e.slow.mu.Lock()
	defer e.slow.mu.Unlock()
	recent := append([]SlowQuery{}, e.slow.recent...) // Use a non-nil slice so that an empty result is encoded as a JSON array.
	slices.Reverse(recent)
	return recent
}

// allow reports whether a slow query may be logged now. If so, it also returns the number of
// messages that were suppressed since the previous message.
func (l *slowLog) allow(now time.Time) (skipped uint64, ok bool) {
	last := l.last.Load()
	if now.UnixNano()-last < int64(slowInterval) || !l.last.CompareAndSwap(last, now.UnixNano()) {
		l.skipped.Add(1)
		return 0, false
	}
	return l.skipped.Swap(0), true
}

// slow reports whether the search has run long enough to be logged as slow.
func (s *search) slow() bool {
	return s.cfg.SlowAfter > 0 && s.cfg.Log != nil && time.Since(s.started) >= s.cfg.SlowAfter
}

// logSlow logs a query if it was slow, and adds it to the list of recent slow queries along with
// its plan and tuning advice.
func (e *Engine) logSlow(s *search) {
	if !s.slow() || s.order == nil {
		return
	}
	e.counts.slow.Inc()
	now := time.Now()
	q := SlowQuery{At: now.UnixMilli(), Took: now.Sub(s.started).Milliseconds(), Collection: s.req.From.Name, Examined: s.meter.examined, Returned: len(s.rows)}
	if s.req.Owner != nil {
		q.Application = s.req.Owner.String()
	}
	if s.req.Query != nil {
		q.Query = truncateForLog(s.req.Query.Shape())
	}
	if plan, err := json.Marshal(s.plan); s.plan != nil && err == nil && len(plan) <= maxKeptPlan {
		q.Plan = plan
	}
	if s.examinedMany(len(s.rows)) {
		q.Advice = truncateForLog(s.advice(s.isUnderRule()).Message)
	}
	e.slow.add(&q)
	skipped, ok := e.slow.allow(now)
	if !ok {
		return
	}
	args := []any{"took", now.Sub(s.started).Round(time.Millisecond), "collection", q.Collection, "examined", q.Examined, "returned", q.Returned, "skipped", skipped}
	for _, part := range [][2]string{{"application", q.Application}, {"query", q.Query}, {"plan", truncateForLog(string(q.Plan))}, {"advice", q.Advice}} {
		if part[1] != "" {
			args = append(args, part[0], part[1])
		}
	}
	if s.err != nil && !errors.Is(s.err, errTooCostly) {
		args = append(args, "error", s.err)
	}
	s.cfg.Log.Warn("slow query", args...)
}

// truncateForLog shortens a string to maxLoggedQuery bytes.
func truncateForLog(text string) string {
	if len(text) <= maxLoggedQuery {
		return text
	}
	return text[:maxLoggedQuery] + "…"
}
