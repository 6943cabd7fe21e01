package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// queryBench implements the query command. It measures the performance of various query shapes on
// generated collections of several sizes and on a real-world data set. It also measures the cost
// that indexes add to writes.
type queryBench struct {
	driver
	sizes      []int // sizes of the generated collections other than the largest
	entities   int
	maxCities  int // maximum number of cities to load
	shapes     []string
	explains   int
	writes     int
	idlePeriod time.Duration

	cities  []data.City
	records *data.Records
	querier *workload.Querier
	report  *report.Queries
}

func (q *queryBench) flags(f *pflag.FlagSet) {
	q.measureFlags(f, 3*time.Second, 500*time.Millisecond, 1, 16, 64)
	f.IntVar(&q.entities, "entities", 1_000_000, "number of entities in the largest generated collection")
	f.IntSliceVar(&q.sizes, "sizes", []int{10_000, 100_000}, "sizes of additional generated collections, used to compare first-page cost with the largest")
	f.IntVar(&q.maxCities, "places", -1, "number of cities to load from cities.json; -1 loads all, 0 loads none")
	f.StringSliceVar(&q.shapes, "shapes", nil, "measure only the query shapes whose name contains one of these strings")
	f.IntVar(&q.explains, "explains", 50, "number of requests per query shape to send with explain=true")
	f.IntVar(&q.writes, "writes", 100_000, "number of entities to create in batches to measure the cost of indexes; 0 skips the write measurements")
	f.DurationVar(&q.idlePeriod, "settle", 2*time.Second, "before reads and after writes, wait until the server has not written to disk for this long; 0 disables the wait")
}

const citiesCollection = "places"

// indexBuildTimeout is the maximum time to wait for an index build.
const indexBuildTimeout = 15 * time.Minute

// recordsCollection returns the name of the collection that holds the given number of generated
// records. The name is plural, because the server would otherwise pluralize it.
func recordsCollection(entities int) string { return "first" + strconv.Itoa(entities) + "records" }

func (q *queryBench) prepare(ctx context.Context) (err error) {
	if err := q.validate(atLeast("entities and --sizes", q.collections()[0], 1000), atLeast("explains", q.explains, 1)); err != nil {
		return err
	}
	if q.maxCities != 0 {
		if q.cities, err = data.Cities(ctx, q.maxCities); err != nil {
			return err
		}
	}
	q.records, err = data.NewRecords(q.seed)
	return err
}

func (q *queryBench) run(ctx context.Context) error {
	q.querier = &workload.Querier{Target: q.apps[0], Seed: q.seed}
	q.report = &report.Queries{Head: q.head(
		"entities", fmt.Sprintf("%d with twelve properties each; smaller collections: %v", q.entities, q.sizes),
		"places", len(q.cities), "seed", q.seed)}
	if err := q.fill(ctx); err != nil {
		return err
	}
	if err := q.measureAll(ctx); err != nil {
		return err
	}
	if q.writes > 0 {
		if err := q.measureWrites(ctx); err != nil {
			return err
		}
	}
	q.report.EvaluateGoals(workload.EqualOrdered, []string{workload.FirstHundred, workload.EveryHundred})
	return q.writeReport(q.report)
}

// collections returns the sizes of the generated collections in ascending order.
func (q *queryBench) collections() []int {
	all := append(slices.Clone(q.sizes), q.entities)
	slices.Sort(all)
	return slices.Compact(all)
}

// fill populates every collection that does not already have the expected number of entities.
func (q *queryBench) fill(ctx context.Context) error {
	c := client.NewConn(q.apps[0].Addr, client.Timeout)
	defer c.Close() //nolint:errcheck // there are no pending writes
	counts, err := q.apps[0].Counts(c)
	if err != nil {
		return err
	}
	fill := func(collection string, n int, one func([]byte, uint64) []byte) error {
		if counts[collection] == n {
			return nil
		}
		return q.timed(collection, "filled", n, func() error {
			return workload.Entities{Collection: collection, Append: one}.Fill(ctx, q.application(0), n, fillProgress(collection))
		})
	}
	for _, n := range q.collections() {
		if err := fill(recordsCollection(n), n, q.records.Append); err != nil {
			return err
		}
	}
	return fill(citiesCollection, len(q.cities), cityEntities(q.cities).Append)
}

// cityEntities returns a generator of one entity per city.
func cityEntities(cities []data.City) workload.Entities {
	return workload.Entities{Collection: citiesCollection, Append: func(dst []byte, n uint64) []byte { return cities[n].Append(dst) }}
}

// fillProgress returns a callback that prints a line for every 100,000 entities stored in a
// collection.
func fillProgress(collection string) func(stored int) {
	const interval = 100_000
	var lastReported atomic.Int64
	return func(stored int) {
		if now := int64(stored / interval); now > lastReported.Load() {
			lastReported.Store(now)
			fmt.Fprintf(os.Stderr, "%s: %d stored\n", collection, stored)
		}
	}
}

// timed runs an operation on a collection and adds its duration and the bytes written to the
// report.
func (q *queryBench) timed(collection, what string, n int, do func() error) error {
	startTime, before := time.Now(), q.writtenBytes()
	if err := do(); err != nil {
		return err
	}
	f := report.Fill{Collection: collection, What: what, Entities: n, Seconds: time.Since(startTime).Seconds(), WrittenBytes: -1}
	if after := q.writtenBytes(); before >= 0 && after >= 0 {
		f.WrittenBytes = after - before
	}
	q.report.Fills = append(q.report.Fills, f)
	fmt.Fprintf(os.Stderr, "%s %s: %d entities in %.1f s\n", collection, what, n, f.Seconds)
	return nil
}

// writtenBytes returns the number of bytes that the server has written to block devices, or -1 if
// it is unknown.
func (q *queryBench) writtenBytes() int64 {
	if used := q.firstNodeUsage(); len(used) > 0 {
		return used[0].WrittenBytes
	}
	return -1
}

// declareIndexes configures the indexes of a collection and waits until they are built.
func (d *driver) declareIndexes(ctx context.Context, collection, fields string, composites [][]string) error {
	c := client.NewConn(d.apps[0].Addr, client.Timeout)
	defer c.Close() //nolint:errcheck // there are no pending writes
	path := d.apps[0].Path(collection, "_settings")
	if composites == nil {
		composites = [][]string{}
	}
	if err := d.apps[0].Call(c, http.MethodPost, path, map[string]any{"fields": fields, "indexes": composites}, nil); err != nil {
		return fmt.Errorf("declare indexes of %s: %w", collection, err)
	}
	return client.Retry(ctx, indexBuildTimeout, func() error {
		var settings struct {
			Data struct {
				Indexes []struct{ State string }
			}
		}
		if err := d.apps[0].Call(c, http.MethodGet, path, nil, &settings); err != nil {
			return err
		}
		ready := 0
		for _, index := range settings.Data.Indexes {
			if index.State == "ready" {
				ready++
			}
		}
		if ready != len(composites) {
			return fmt.Errorf("only %d of %d composite indexes of %s are ready", ready, len(composites), collection)
		}
		return nil
	})
}

// waitForDiskIdle waits until the server has not written to disk for q.idlePeriod, so that
// compactions do not distort read measurements. It waits at most 30 times that period.
func (q *queryBench) waitForDiskIdle(ctx context.Context) {
	const pollsPerPeriod, maxPeriods = 4, 30
	idlePolls := 0
	last := q.writtenBytes()
	for range pollsPerPeriod * maxPeriods {
		if q.idlePeriod <= 0 || last < 0 || idlePolls >= pollsPerPeriod || client.Sleep(ctx, q.idlePeriod/pollsPerPeriod) != nil {
			return
		}
		now := q.writtenBytes()
		if idlePolls++; now != last {
			idlePolls = 0
		}
		last = now
	}
}
