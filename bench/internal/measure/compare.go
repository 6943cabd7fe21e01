package measure

import (
	"context"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/report"
)

// compareBuilds implements run --against. It measures two builds alternately.
func (r *runner) compareBuilds(ctx context.Context) (err error) {
	if r.set, err = r.fill(ctx, r.TestCluster); err != nil {
		return err
	}
	other, err := r.deploy(ctx, "against", func(b *harness.TestCluster) { b.Binary = r.against })
	if err != nil {
		return err
	}
	if err := errors.Join(r.Cluster.StopAll(), other.Cluster.StopAll()); err != nil {
		return err
	}
	sides := []*deployment{{r.TestCluster, r.set}, other}
	comparison := &report.Comparison{Head: r.head("this", r.Binary, "against", r.against, "rounds", r.rounds, "nodes", r.Nodes, "entities", r.entities)}
	for round := range r.rounds {
		if err := r.compareRound(ctx, sides, round, comparison); err != nil {
			return fmt.Errorf("run round %d: %w", round+1, err)
		}
	}
	return r.writeReport(comparison)
}

// compareRound starts the servers of both builds and measures them alternately, so that background
// load affects both equally. The servers are restarted for every round, because performance varies
// from one start to the next.
func (r *runner) compareRound(ctx context.Context, sides []*deployment, round int, comparison *report.Comparison) (err error) {
	for _, s := range sides {
		if err := s.Start(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, s.ExitError(), s.Cluster.StopAll()) }()
	}
	offset := round
	for _, n := range r.connections {
		for _, kind := range r.kinds {
			rows, err := rotate(offset, sides, func(s *deployment) (report.Row, error) {
				m := measurement{name: string(kind), label: "this", plan: r.plan(n), worker: workers(s.set, kind, s.Cluster.Addrs()...)}
				if s != sides[0] {
					m.label = "against"
				}
				row, err := r.measureNodes(ctx, m, s.TestCluster, s.AllNodes())
				return row.Row, err
			})
			if err != nil {
				return err
			}
			comparison.Add(rows[0], rows[1])
			offset++
		}
	}
	return nil
}
