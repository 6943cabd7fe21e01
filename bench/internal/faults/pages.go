package faults

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"sync/atomic"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

const citiesCollection = "places"

// pagesWork paginates through a data set of cities while other clients insert and delete entities.
// Every city that is not deleted must be returned exactly once and unmodified.
type pagesWork struct {
	client.Application
	testCluster *harness.TestCluster
	cities      []data.City
}

// deleteInterval determines how many cities are deleted while the scans run: one out of every
// deleteInterval.
const deleteInterval = 500

func isMarkedForDeletion(index int) bool { return index%deleteInterval == deleteInterval/2 }

func (w *pagesWork) prepare(ctx context.Context) error {
	return cityEntities(w.cities).Fill(ctx, w.Application, len(w.cities), nil)
}

func (w *pagesWork) run(ctx context.Context) error {
	const scans, others = 3, 8
	var scansDone atomic.Bool // whether all scans have finished
	return w.Each(ctx, 1+others, func(ctx context.Context, q *client.Caller, i int) error {
		if i > 0 {
			return w.churn(ctx, q, i, others, &scansDone)
		}
		defer scansDone.Store(true)
		for range scans {
			if _, err := w.scan(ctx, q, true); err != nil {
				return fmt.Errorf("scan collection during concurrent writes: %w", err)
			}
		}
		return nil
	})
}

// churn modifies the collection while the scans run. It inserts and deletes temporary entities, and
// it deletes the cities that are marked for deletion. When the scans have finished, it deletes the
// remaining temporary entities and marked cities.
func (w *pagesWork) churn(ctx context.Context, q *client.Caller, number, others int, scansDone *atomic.Bool) error {
	remove := func(name string) error {
		return q.Call(ctx, "DELETE", w.Path(citiesCollection, name), nil, "remove-"+name, nil)
	}
	next := deleteInterval/2 + (number-1)*deleteInterval // index of the next city to delete
	var inserted []string
	for n := 0; ctx.Err() == nil && (!scansDone.Load() || len(inserted) > 0 || next < len(w.cities)); n++ {
		if !scansDone.Load() {
			name := fmt.Sprintf("stranger-%d-%d", number, n)
			if err := q.Call(ctx, "POST", w.Path(citiesCollection), map[string]any{"name": name, "number": -1}, name, nil); err != nil {
				return err
			}
			inserted = append(inserted, name)
		}
		if len(inserted) > 50 || (scansDone.Load() && len(inserted) > 0) {
			if err := remove(inserted[0]); err != nil {
				return err
			}
			inserted = inserted[1:]
		}
		if (n%20 == 0 || scansDone.Load()) && next < len(w.cities) {
			if err := remove(w.cities[next].Name); err != nil {
				return err
			}
			next += others * deleteInterval
		}
	}
	return ctx.Err()
}

func (w *pagesWork) verify(ctx context.Context) error {
	before, err := w.scan(ctx, w.Caller(0), false)
	if err != nil {
		return err
	}
	for _, end := range []func() error{w.testCluster.Cluster.StopAll, w.testCluster.Cluster.KillAll} {
		if err := errors.Join(end(), w.testCluster.Start(ctx)); err != nil {
			return err
		}
		after, err := w.scan(ctx, w.Caller(0), false)
		if err != nil {
			return fmt.Errorf("scan collection after a restart: %w", err)
		}
		if after != before {
			return errors.New("scan collection after a restart: page contents changed")
		}
	}
	return nil
}

// scan checks that pagination returns every city exactly once and unmodified, and returns a hash of
// all entities in order. While other clients are writing, the results may also include temporary
// entities and cities that are marked for deletion.
func (w *pagesWork) scan(ctx context.Context, q *client.Caller, others bool) (sum [sha256.Size]byte, err error) {
	s := scanState{cities: w.cities, seen: make([]bool, len(w.cities)), ids: make(map[string]bool, len(w.cities)), sum: sha256.New()}
	if err := q.Walk(ctx, citiesCollection, 1000, s.visit); err != nil {
		return sum, err
	}
	missing, left := 0, 0
	for i, seen := range s.seen {
		switch {
		case isMarkedForDeletion(i) && seen:
			left++
		case !isMarkedForDeletion(i) && !seen:
			missing++
		}
	}
	if missing > 0 {
		return sum, fmt.Errorf("%d of %d cities are missing", missing, len(w.cities))
	}
	s.sum.Sum(sum[:0])
	if others {
		return sum, nil
	}
	if left+s.extras > 0 {
		return sum, fmt.Errorf("scan returned deleted entities: %d cities and %d temporary entities", left, s.extras)
	}
	return sum, checkCount(w.Target, citiesCollection, len(s.ids), len(s.ids))
}

// scanState tracks the entities that a scan has returned so far.
type scanState struct {
	cities []data.City
	seen   []bool
	ids    map[string]bool
	extras int
	sum    hash.Hash
}

// visit checks one entity of a page.
func (s *scanState) visit(raw json.RawMessage) error {
	s.sum.Write(raw)
	var e struct {
		UUID string `json:"uuid"`
		data.City
	}
	if err := json.Unmarshal(raw, &e); err != nil {
		return fmt.Errorf("decode %.200q: %w", raw, err)
	}
	switch {
	case e.UUID == "":
		return fmt.Errorf("entity %s has no UUID", e.Name)
	case s.ids[e.UUID]:
		return fmt.Errorf("UUID %q of entity %s was returned twice", e.UUID, e.Name)
	}
	s.ids[e.UUID] = true
	if e.Number < 0 {
		s.extras++
		return nil
	}
	if e.Number >= len(s.cities) || e.City != s.cities[e.Number] {
		return fmt.Errorf("city %d differs from the stored entity: %.300q", e.Number, raw)
	}
	if s.seen[e.Number] {
		return fmt.Errorf("city %d was returned twice", e.Number)
	}
	s.seen[e.Number] = true
	return nil
}

// cityEntities returns a generator of one entity per city.
func cityEntities(cities []data.City) workload.Entities {
	return workload.Entities{Collection: citiesCollection, Append: func(dst []byte, n uint64) []byte { return cities[n].Append(dst) }}
}
