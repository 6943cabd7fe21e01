package query

import (
	"cmp"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file keeps the shapes of the queries that examine many keys per result; see
// docs/design/queries.md#index-advice.

const (
	// A query is inefficient if it examines more than freeKeys, plus keysPerResult for each result.
	freeKeys      = 1000
	keysPerResult = 10

	maxAppShapes  = 50   // per application on each node
	maxShapes     = 1000 // on each node
	maxNeedsBytes = 1024 // A shape with a larger [indexNeeds] gets only general advice.
	shapeLifetime = 24 * time.Hour
)

// Shape identifies the queries that differ only in their values.
type Shape struct {
	Collection string `json:"collection" doc:"empty for a query over connections"`
	Query      string `json:"query" doc:"the query, with a question mark in place of each value"`
	UnderRule  bool   `json:"underRule" doc:"whether the callers were subject to the read rule"`
}

// ShapeStats holds totals for the inefficient runs of a [Shape].
type ShapeStats struct {
	Runs     int64 `json:"runs" doc:"number of runs that examined many keys per result"`
	Examined int64 `json:"examined" doc:"total number of keys that these runs examined"`
	Returned int64 `json:"returned" doc:"total number of entities or rows that these runs returned"`
	LastRun  int64 `json:"lastRun" doc:"time of the last of these runs, in Unix milliseconds"`
}

func (s *ShapeStats) add(o ShapeStats) {
	*s = ShapeStats{s.Runs + o.Runs, s.Examined + o.Examined, s.Returned + o.Returned, max(s.LastRun, o.LastRun)}
}

// ShapeRecord is one node's record of an inefficient query. Nodes exchange it as JSON.
type ShapeRecord struct {
	Shape
	ShapeStats
	CollectionID entity.CollectionID `json:"collectionId"`
	// Generation identifies the index plan under which the queries ran. It is 0 if an index for the
	// query was being built.
	Generation uint32 `json:"generation"`
	// Needs is the encoded [indexNeeds] of the last run. Unlike that struct, it does not keep the text
	// of the query in memory.
	Needs json.RawMessage `json:"needs"`
}

// InefficientQuery is an element of the result of [Advise].
type InefficientQuery struct {
	Shape
	ShapeStats
	Advice Advice `json:"advice"`
}

// shapeEntry is a record together with the client that first ran the query.
type shapeEntry struct {
	ShapeRecord
	org    string
	app    entity.AppID
	viewer Viewer
}

// shapeList holds the inefficient queries of all applications on a node.
type shapeList struct {
	mu      sync.Mutex
	entries []*shapeEntry // least recently run first
}

// add merges e into the list. If the list is full, the client with the most entries loses one.
func (l *shapeList) add(e *shapeEntry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire(e.LastRun)
	if i := slices.IndexFunc(l.entries, func(o *shapeEntry) bool { return o.app == e.app && o.Shape == e.Shape }); i >= 0 {
		old := l.entries[i]
		if old.CollectionID == e.CollectionID && old.Generation == e.Generation {
			e.add(old.ShapeStats)
		}
		e.viewer = old.viewer // Otherwise a client could take over entries in order to evict them.
		l.entries = append(slices.Delete(l.entries, i, i+1), e)
		return
	}
	l.entries = append(l.entries, e)
	candidates := slices.DeleteFunc(slices.Clone(l.entries), func(o *shapeEntry) bool { return o.app != e.app })
	if len(candidates) <= maxAppShapes {
		if len(l.entries) <= maxShapes {
			return
		}
		candidates = largestGroups(slices.Clone(l.entries), func(o *shapeEntry) string { return o.org })
		candidates = largestGroups(candidates, func(o *shapeEntry) entity.AppID { return o.app })
	}
	candidates = largestGroups(candidates, func(o *shapeEntry) [2]bool { // administrators, guests or users
		return [2]bool{o.viewer.unrestricted, o.viewer.Anonymous || o.viewer.User.IsZero()}
	})
	evicted := largestGroups(candidates, func(o *shapeEntry) entity.ID { return o.viewer.User })[0]
	l.entries = slices.DeleteFunc(l.entries, func(o *shapeEntry) bool { return o == evicted })
}

// largestGroups filters entries in place, keeping those whose key is among the most frequent.
func largestGroups[K comparable](entries []*shapeEntry, key func(*shapeEntry) K) []*shapeEntry {
	counts, most := map[K]int{}, 0
	for _, e := range entries {
		counts[key(e)]++
		most = max(most, counts[key(e)])
	}
	return slices.DeleteFunc(entries, func(e *shapeEntry) bool { return counts[key(e)] < most })
}

// expire removes the entries that are older than shapeLifetime. The caller must hold l.mu.
func (l *shapeList) expire(now int64) {
	l.entries = slices.DeleteFunc(l.entries, func(e *shapeEntry) bool { return now-e.LastRun > shapeLifetime.Milliseconds() })
}

// examinedMany reports whether the search has examined many keys for the given number of results.
func (s *search) examinedMany(results int) bool {
	excess := s.meter.examined - freeKeys - keysPerResult*results
	// With a fixed threshold, a caller could pad a query so that the key of one hidden entity
	// decides whether the query is recorded, and could measure the delay.
	return excess > 0 && (!s.meter.restricted || excess > rand.IntN(freeKeys/2))
}

// matchCount returns the number of entities that the search has returned or aggregated.
func (s *search) matchCount() int {
	if s.aggregation != nil {
		return int(s.aggregation.matches)
	}
	return len(s.rows)
}

// recordInefficient records a finished or failed search if it examined many keys per result.
func (e *Engine) recordInefficient(s *search) {
	results := len(s.rows)
	if s.aggregation != nil {
		results = len(s.aggregation.groups)
	}
	if !s.examinedMany(results) || s.order == nil || s.req.App == entity.Management {
		return
	}
	settings, err := storage.ReadSettings(s.view, s.req.App, s.req.From.ID)
	if err != nil {
		return
	}
	needs := s.indexNeeds()
	advice := needs.advise(&settings, s.isUnderRule())
	// Even with the best index, an aggregate reads a key for each match.
	if !advice.lacksIndex && !s.examinedMany(s.matchCount()) && !errors.Is(s.err, errTooCostly) {
		return
	}
	entry := &shapeEntry{app: s.req.App, viewer: s.req.For}
	if s.req.Owner != nil {
		entry.org, _, _ = strings.Cut(s.req.Owner.String(), "/")
	}
	q := *cmp.Or(s.req.Query, &ql.Query{})
	q.Columns, q.Labeled = nil, false
	entry.Query, entry.UnderRule = truncateForLog(q.Shape()), s.isUnderRule()
	entry.ShapeStats = ShapeStats{1, int64(s.meter.examined), int64(results), time.Now().UnixMilli()}
	if s.req.Edges == nil {
		entry.Collection = strings.Clone(s.req.From.Name)
		entry.CollectionID = s.req.From.ID
	}
	if !advice.Building {
		entry.Generation = settings.Plan.Generation
	}
	entry.Needs, err = json.Marshal(needs)
	if err != nil || len(entry.Needs) > maxNeedsBytes {
		entry.Needs = []byte("{}")
	}
	e.counts.inefficient.Inc()
	e.shapes.add(entry)
}

// ShapeRecords returns this node's records of the inefficient queries of an application.
func (e *Engine) ShapeRecords(app entity.AppID) (records []ShapeRecord) {
	e.shapes.mu.Lock()
	defer e.shapes.mu.Unlock()
	e.shapes.expire(time.Now().UnixMilli())
	for _, entry := range e.shapes.entries {
		if entry.app == app {
			records = append(records, entry.ShapeRecord)
		}
	}
	return records
}

// Advise merges the records of several nodes, adds advice for the settings in v, and sorts the
// result by decreasing number of examined keys. It omits the queries that have gained their indexes
// since they ran. Only the application's administrators may see the result.
func Advise(v *storage.View, app entity.AppID, records []ShapeRecord) ([]InefficientQuery, error) {
	list := []InefficientQuery{}
	for _, r := range records {
		settings, err := storage.ReadSettings(v, app, r.CollectionID)
		if err != nil {
			return nil, err
		}
		var needs indexNeeds
		if err := json.Unmarshal(r.Needs, &needs); err != nil {
			return nil, err
		}
		mayBeFixed := r.Generation != settings.Plan.Generation || len(needs.Inner) > 0
		needs.Inner = stillNeeded(rule.ViewSource(v, app), needs.Inner)
		advice := needs.advise(&settings, r.UnderRule)
		if r.Collection != "" {
			c, exists, err := storage.ReadCollection(v, app, r.Collection)
			if err != nil {
				return nil, err
			}
			isDeleted := !exists || c.Dropped || c.ID != r.CollectionID
			isFixed := mayBeFixed && !advice.lacksIndex
			if isDeleted || isFixed {
				continue
			}
		}
		if i := slices.IndexFunc(list, func(q InefficientQuery) bool { return q.Shape == r.Shape }); i >= 0 {
			list[i].add(r.ShapeStats)
		} else {
			list = append(list, InefficientQuery{r.Shape, r.ShapeStats, advice})
		}
	}
	slices.SortStableFunc(list, func(a, b InefficientQuery) int { return cmp.Compare(b.Examined, a.Examined) })
	return list, nil
}
