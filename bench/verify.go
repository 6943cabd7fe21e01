package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// maxVerifySlowdown is the goal for the p99 latency during verification, relative to that without.
const maxVerifySlowdown = 1.5

// verifyBench implements the verify command.
type verifyBench struct {
	driver
	rounds, entities int
	rate             float64
}

func (v *verifyBench) flags(f *pflag.FlagSet) {
	v.measureFlags(f, 6*time.Second, 500*time.Millisecond, 16)
	f.IntVar(&v.rounds, "rounds", 6, "number of measurements with and without verification")
	f.IntVar(&v.entities, "entities", 50_000, "number of entities in the verified partition")
	f.Float64Var(&v.rate, "rate", 1000, "requests per second, of which half are writes; 0 sends requests back to back")
}

func (v *verifyBench) prepare(context.Context) error {
	return v.validate(atLeast("rounds", v.rounds, 1), checkFlag("connections", v.connections, len(v.connections) == 1, "one number"))
}

func (v *verifyBench) run(ctx context.Context) error {
	set, err := workload.Prepare(ctx, v.application(0), workload.Config{Seed: v.seed, Entities: v.entities, PageSize: 1})
	if err != nil {
		return err
	}
	m := measurement{name: "read and update", plan: v.plan(v.connections[0]), worker: func(i int) load.Worker {
		return set.Worker(v.cluster.Addr(i%v.nodes), []workload.Kind{workload.GetID, workload.Update}[i%2], i)
	}}
	m.plan.Rate = v.rate
	r := &report.Comparison{Head: v.head("against", "no verification", "entities", v.entities, "rate", v.rate)}
	var ratios []float64
	for round := range v.rounds {
		rows, err := rotate(round, []bool{false, true}, func(verifying bool) (report.Row, error) { return v.measureOnce(ctx, m, verifying) })
		if err != nil {
			return err
		}
		r.Add(rows[1], rows[0])
		ratios = append(ratios, rows[1].Latency.P99/rows[0].Latency.P99)
	}
	slices.Sort(ratios)
	median := (ratios[len(ratios)/2] + ratios[(len(ratios)-1)/2]) / 2
	err = v.writeReport(r)
	fmt.Fprintf(v.out, "\np99 during verification: %.2f times that without (median of %.2f)\n", median, ratios)
	if median > maxVerifySlowdown {
		err = errors.Join(err, fmt.Errorf("p99 ratio exceeds the goal of %.1f", maxVerifySlowdown))
	}
	return err
}

// measureOnce runs m, optionally while the cluster is verified continuously.
func (v *verifyBench) measureOnce(ctx context.Context, m measurement, verifying bool) (report.Row, error) {
	if verifying {
		m.label = "verify"
	}
	measuring, stop := context.WithCancel(ctx)
	done := make(chan error)
	go func() {
		var err error
		for verifying && cmp.Or(err, measuring.Err()) == nil {
			err = runTool(ctx, v.binary, v.password, v.cluster.Addr(0), "cluster", "verify")
		}
		done <- err
	}()
	row, _, err := v.measure(ctx, m)
	if stop(); len(row.Errors) > 0 {
		err = errors.Join(err, fmt.Errorf("requests failed: %v", row.Errors))
	}
	return row, errors.Join(err, <-done)
}

// checkNoMismatch returns an error if a verification has ever found different replicas. A later
// comparison would not reveal that, because the cluster replaces such replicas.
func (b *testCluster) checkNoMismatch() error {
	view, err := b.clusterView()
	if client.StatusOf(err) == http.StatusNotFound {
		return nil // The server has no cluster API; see compareReplicas.
	}
	for _, p := range view.Partitions {
		if p.Verification.Mismatches > 0 {
			err = errors.Join(err, fmt.Errorf(`partition %d had %d mismatches; search the logs for "replicas differ"`, p.Partition, p.Verification.Mismatches))
		}
	}
	return err
}
