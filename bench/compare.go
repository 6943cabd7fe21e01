package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/report"
)

// comparer implements the compare command, which runs the same workloads alternately against two
// builds.
type comparer struct {
	runner
	against string
	rounds  int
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
	return errors.Join(atLeast("rounds", c.rounds, 1), between("nodes", c.nodes, 1, cluster.MaxNodes), c.selectWorkloads())
}

func (c *comparer) run(ctx context.Context) (err error) {
	if c.set, err = c.fill(ctx, c.testCluster); err != nil {
		return err
	}
	other, err := c.deploy(ctx, "against", func(b *testCluster) { b.binary = c.against })
	if err != nil {
		return err
	}
	if err := errors.Join(c.cluster.StopAll(), other.cluster.StopAll()); err != nil {
		return err
	}
	sides := []*deployment{{c.testCluster, c.set}, other}
	r := &report.Comparison{Head: c.head("this", c.binary, "against", c.against, "rounds", c.rounds, "nodes", c.nodes, "entities", c.entities)}
	for round := range c.rounds {
		if err := c.round(ctx, sides, round, r); err != nil {
			return fmt.Errorf("run round %d: %w", round+1, err)
		}
	}
	return c.writeReport(r)
}

// round runs one round of the comparison. It starts the servers of both builds and measures them
// alternately, so that background load affects both equally. The servers are restarted for every
// round, because performance varies from one start to the next.
func (c *comparer) round(ctx context.Context, sides []*deployment, round int, r *report.Comparison) (err error) {
	for _, s := range sides {
		if err := s.start(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, s.exitError(), s.cluster.StopAll()) }()
	}
	offset := round
	for _, n := range c.connections {
		for _, kind := range c.kinds {
			rows, err := rotate(offset, sides, func(s *deployment) (report.Row, error) {
				m := measurement{name: string(kind), label: "this", plan: c.plan(n), worker: workers(s.set, kind, s.cluster.Addrs()...)}
				if s != sides[0] {
					m.label = "against"
				}
				row, err := c.measureNodes(ctx, m, s.testCluster, s.allNodes())
				return row.Row, err
			})
			if err != nil {
				return err
			}
			r.Add(rows[0], rows[1])
			offset++
		}
	}
	return nil
}
