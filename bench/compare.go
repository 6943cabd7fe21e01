package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// comparer implements the compare command, which runs the same workloads alternately against two
// builds.
type comparer struct {
	runner
	against string
	rounds  int
	other   testCluster
}

func (c *comparer) flags(f *pflag.FlagSet) {
	c.measureFlags(f, time.Second, 300*time.Millisecond, 1, 16)
	f.StringVar(&c.against, "against", "", "server binary to compare against")
	f.IntVar(&c.rounds, "rounds", 8, "number of times both builds are started and measured; a confidence interval requires at least 6")
	f.StringSliceVar(&c.workloads, "workloads", nil, "workloads to run (default: all)")
	f.IntVar(&c.entities, "entities", 20000, "number of entities in the collection that is read and updated")
	f.IntVar(&c.pageSize, "page", 100, "page size of the list workload")
	f.IntVar(&c.nodes, "nodes", 1, fmt.Sprintf("number of nodes per cluster, at most %d; clients are distributed across them", cluster.MaxNodes))
}

func (c *comparer) prepare(context.Context) error {
	if c.against == "" {
		return errors.New("missing --against, the server binary to compare against")
	}
	switch {
	case c.rounds < 1:
		return fmt.Errorf("--rounds must be at least 1 (got %d)", c.rounds)
	case c.nodes < 1 || c.nodes > cluster.MaxNodes:
		return fmt.Errorf("--nodes must be between 1 and %d (got %d)", cluster.MaxNodes, c.nodes)
	}
	return c.selectWorkloads()
}

// side holds the cluster and data set of one of the two builds being compared.
type side struct {
	*testCluster
	set *workload.Set
}

func (c *comparer) run(ctx context.Context) (err error) {
	c.other = *c.testCluster
	c.other.binary, c.other.cluster, c.other.dataDir = c.against, nil, filepath.Join(c.scratch, "against")
	defer func() { err = errors.Join(err, c.other.close(err != nil)) }()
	if err := errors.Join(c.other.createScratchDir(), c.other.recreateCluster(ctx)); err != nil {
		return err
	}
	sides := [2]side{{testCluster: c.testCluster}, {testCluster: &c.other}}
	for i := range sides {
		if sides[i].set, err = c.fill(ctx, sides[i].testCluster); err != nil {
			return err
		}
		if err := sides[i].cluster.StopAll(); err != nil {
			return err
		}
	}
	r := &report.Comparison{Head: c.head("this", c.binary, "against", c.against, "rounds", strconv.Itoa(c.rounds), "nodes", strconv.Itoa(c.nodes),
		"entities", strconv.Itoa(c.entities))}
	for round := range c.rounds {
		if err := c.round(ctx, &sides, round, r); err != nil {
			return fmt.Errorf("run round %d: %w", round+1, err)
		}
	}
	return c.writeReport(r)
}

// round runs one round of the comparison. It starts the servers of both builds and measures them
// alternately, so that background load affects both equally. The servers are restarted for every
// round, because performance varies from one start to the next.
func (c *comparer) round(ctx context.Context, sides *[2]side, round int, r *report.Comparison) (err error) {
	for i := range sides {
		s := &sides[i]
		if err := s.start(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, s.exitError(), s.cluster.StopAll()) }()
	}
	offset := round
	for _, n := range c.connections {
		for _, kind := range c.kinds {
			var rows [2]report.Row
			for i := range sides {
				which := (i + offset) % len(sides)
				if rows[which], err = c.measureSide(ctx, &sides[which], kind, n); err != nil {
					return err
				}
			}
			r.Add(rows[0], rows[1])
			offset++
		}
	}
	return nil
}

// measure runs a workload through all nodes of the cluster. The reported resource usage is the sum
// over those nodes.
func (s *side) measure(ctx context.Context, name string, kind workload.Kind, plan load.Plan) (report.Row, error) {
	nodes := make([]int, s.nodes)
	for i := range nodes {
		nodes[i] = i
	}
	row := report.ClusterRow{}
	var spent usageSpan
	var err error
	row.Row, spent, err = measure(ctx, name, plan, func() []server.Usage { return s.usage(nodes...) },
		func(i int) (load.Worker, error) { return s.set.Worker(s.cluster.Addr(i%s.nodes), kind, i), nil })
	row.SetUsage(nodes, spent.before, spent.after, spent.client)
	return row.Row, err
}

// measureSide measures a workload on one build and prints a summary.
func (c *comparer) measureSide(ctx context.Context, s *side, kind workload.Kind, connections int) (report.Row, error) {
	row, err := s.measure(ctx, string(kind), kind, c.plan(connections))
	label := "this"
	if s.testCluster != c.testCluster {
		label = "against"
	}
	printProgress(row, label)
	return row, err
}
