package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// measureAll measures all query shapes. Shapes that benefit from a composite index are first
// measured without the index.
func (q *queryBench) measureAll(ctx context.Context) error {
	q.waitForDiskIdle(ctx)
	if err := q.measureBaselines(ctx); err != nil {
		return err
	}
	// Collect the query shapes to measure without and with composite indexes. Each inner slice
	// holds one query shape at every collection size.
	var without, with [][]workload.Shape
	for _, n := range q.collections() {
		collection := recordsCollection(n)
		ids, err := q.querier.IDs(ctx, q.records, collection, n, 1000)
		if err != nil {
			return err
		}
		without = q.groupByName(without, workload.ShapesWithoutComposite(collection, n))
		with = q.groupByName(with, workload.RecordShapes(q.records, collection, n, ids))
	}
	if len(without) > 0 {
		for _, n := range q.collections() {
			if err := q.declareIndexes(ctx, recordsCollection(n), "all", nil); err != nil {
				return err
			}
		}
	}
	if err := q.measureShapes(ctx, without); err != nil {
		return err
	}
	for _, n := range q.collections() {
		collection := recordsCollection(n)
		if err := q.timed(collection, "composite indexes built", n, func() error { return q.declareIndexes(ctx, collection, "all", workload.Composites()) }); err != nil {
			return err
		}
	}
	q.waitForDiskIdle(ctx)
	if len(q.cities) > 0 {
		with = q.groupByName(with, workload.CityShapes(q.cities, citiesCollection))
	}
	return q.measureShapes(ctx, with)
}

// groupByName adds each query shape to the group of shapes with the same name, creating the group
// if necessary, and returns the updated groups. It skips shapes that the --shapes flag does not
// select.
func (q *queryBench) groupByName(all [][]workload.Shape, shapes []workload.Shape) [][]workload.Shape {
	for _, s := range shapes {
		if len(q.shapes) > 0 && !slices.ContainsFunc(q.shapes, func(part string) bool { return strings.Contains(s.Name, part) }) {
			continue
		}
		at := slices.IndexFunc(all, func(of []workload.Shape) bool { return of[0].Name == s.Name })
		if at < 0 {
			all = append(all, []workload.Shape{s})
			continue
		}
		all[at] = append(all[at], s)
	}
	return all
}

// measureShapes measures each query shape at all collection sizes before moving to the next shape,
// so that background load affects all sizes equally. Only the largest collection is measured with
// multiple connections, and full scans always use one connection.
func (q *queryBench) measureShapes(ctx context.Context, all [][]workload.Shape) error {
	const baselineInterval = 5 // number of query shapes after which the baseline HTTP handler is measured again
	for number, shapes := range all {
		if number%baselineInterval == 0 && number > 0 {
			if err := q.measureHandlerBaseline(ctx); err != nil {
				return err
			}
		}
		for i := range shapes {
			s := &shapes[i]
			largest := i == len(shapes)-1
			if s.Pages && !largest {
				continue
			}
			planned, err := q.explain(ctx, s)
			if err != nil {
				return err
			}
			connections := []int{1}
			if largest && s.Name != workload.WithoutIndexes {
				connections = q.connections
			}
			for _, n := range connections {
				if err := q.measureShape(ctx, s, n, planned); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (q *queryBench) explain(ctx context.Context, s *workload.Shape) (report.PlanSummary, error) {
	requests := q.explains
	if s.Name == workload.WithoutIndexes {
		requests = 2
	}
	e, err := q.querier.Explain(ctx, s, requests)
	if err != nil {
		return report.PlanSummary{}, err
	}
	p := report.PlanSummary{Example: e.Example, Plan: e.Plan, Rejection: e.Rejection, KeysPerRow: -1, KeysPerRequest: -1, RowsPerRequest: -1}
	if e.Requests > 0 {
		p.KeysPerRow, p.KeysPerRequest, p.RowsPerRequest = e.KeysPerRow(), e.KeysPerRequest(), float64(e.Rows)/float64(e.Requests)
	}
	return p, nil
}

func (q *queryBench) shapeMeasurement(s *workload.Shape, connections int) measurement {
	return measurement{name: s.Name, plan: q.plan(connections), worker: func(i int) load.Worker { return q.querier.Worker(s, i) }}
}

// measureShape measures one query shape with the given number of connections.
func (q *queryBench) measureShape(ctx context.Context, s *workload.Shape, connections int, planned report.PlanSummary) error {
	var rows uint64
	m := q.shapeMeasurement(s, connections)
	m.label = report.FormatCount(s.Entities)
	m.baseline, _ = q.report.LatestBareHandler(connections)
	m.usage = func() []server.Usage {
		// This callback runs once before and once after the measurement. Rows returns the number of
		// rows received since its previous call, so the second call yields the rows of the
		// measurement, excluding the warm-up.
		rows = q.querier.Rows()
		return q.firstNodeUsage()
	}
	row, _, err := q.measure(ctx, m)
	if err != nil {
		return err
	}
	q.report.Rows = append(q.report.Rows, report.QueryRow{Row: row, Collection: s.Collection, Entities: s.Entities, Indexed: s.Indexed,
		First: s.First, Paged: s.Pages, RowsRate: float64(rows) / row.Seconds, Plan: planned})
	return nil
}

// measureBaselines measures the bare HTTP handler and the server's cheapest endpoint.
func (q *queryBench) measureBaselines(ctx context.Context) error {
	if err := q.measureHandlerBaseline(ctx); err != nil {
		return err
	}
	hello := workload.Hello()
	for _, n := range q.connections {
		for _, limit := range []int{10, 100} {
			path := fmt.Sprintf("%s?limit=%d", q.apps[0].Path(recordsCollection(q.entities)), limit)
			row, err := q.measureBareHandler(ctx, n, fmt.Sprintf("bare page of %d", limit), path)
			if err != nil {
				return err
			}
			q.addBaseline(row)
		}
		row, _, err := q.measure(ctx, q.shapeMeasurement(&hello, n))
		if err != nil {
			return err
		}
		q.addBaseline(row)
	}
	return nil
}

// measureHandlerBaseline measures a minimal HTTP handler at every connection count, as a baseline
// for the queries. It is called repeatedly during a run, because the machine's background load
// varies.
func (q *queryBench) measureHandlerBaseline(ctx context.Context) error {
	for _, n := range q.connections {
		row, err := q.measureBareHandler(ctx, n, report.BareHandler, q.apps[0].Path(recordsCollection(q.entities), q.records.Name(0)))
		if err != nil {
			return err
		}
		q.addBaseline(row)
	}
	return nil
}

// addBaseline adds a baseline row to the report.
func (q *queryBench) addBaseline(row report.Row) {
	if bare, ok := q.report.LatestBareHandler(row.Connections); ok && !report.IsBareHandler(row) {
		row.CompareWithLimit(bare)
	}
	q.report.Bare = append(q.report.Bare, row)
}
