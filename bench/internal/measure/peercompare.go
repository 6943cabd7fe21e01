package measure

import (
	"cmp"
	"context"

	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// compare measures a workload and its baselines alternately, and adds the results to r. With
// --against, the baseline is other, the same workload on the other build.
func (b *peerBench) compare(ctx context.Context, r *report.Peers, name string, w, other peerWorkload) error {
	if b.rounds == 0 {
		return b.waitUntilIdle(ctx)
	}
	sides := append([]peerSide{b.side("Trellis", w, w.trellis)}, w.peers...)
	switch {
	case b.other != nil:
		sides = append(sides, b.other.side("against", other, other.trellis))
	case w.baseline == nil:
	case w.sql == "":
		b.note("baseline of "+name, "Trellis, %s", w.description)
		sides = append(sides, b.side("baseline", w, w.baseline))
	case b.postgres != nil:
		sql := w.sql
		if w.changes.sql != "" {
			sql += ";" + w.changes.sql
		}
		handler, err := b.startSQLHandler(ctx, "PostgreSQL", sql, "")
		if err != nil {
			return err
		}
		defer handler.stop()
		if w.excludesHandler {
			handler.peerServer = b.bareDatabase(handler.addr)
		}
		sides = append(sides, peerSide{handler.peerServer, w.baseline, w.changes.postgres})
	}
	for _, plan := range b.plans(w) {
		for round := range b.rounds + 1 {
			b.Seed++ // Repeated keys would be cached, so each round has its own seed.
			m := measurement{name: name, plan: plan}
			if round == 0 {
				m.plan.Duration = min(plan.Duration, maxWarmingRound)
			}
			rows, err := rotate(round, sides, func(s peerSide) (row report.Row, err error) {
				measure := func() (err error) {
					row, err = b.measureSide(ctx, m, s, w.operations > 0)
					return err
				}
				switch isBaseline := s.label != sides[0].label; {
				case w.around == nil:
					err = measure()
				case isBaseline && b.other != nil:
					err = other.around(ctx, false, measure)
				default:
					err = w.around(ctx, isBaseline, measure)
				}
				return row, err
			})
			if err != nil {
				return err
			}
			if round > 0 {
				r.AddRound(rows)
			}
		}
	}
	return nil
}

// plans returns the load plans with which a workload is measured.
func (b *peerBench) plans(w peerWorkload) (plans []load.Plan) {
	if w.operations > 0 {
		return []load.Plan{{Connections: 1, Operations: min(w.operations, cmp.Or(b.operations, w.operations))}}
	}
	if w.serial {
		return []load.Plan{b.plan(1)}
	}
	for _, connections := range b.connections {
		plan := b.plan(connections)
		plan.Rate = w.rate
		plans = append(plans, plan)
	}
	return plans
}

// side returns a side that sends requests of the workload to Trellis.
func (b *peerBench) side(label string, w peerWorkload, requests peerLoad) peerSide {
	if w.server != nil {
		return peerSide{peerServer{label, w.server.addr, w.server.usage}, requests, w.changes.trellis}
	}
	return peerSide{peerServer{label, b.Apps[0].Addr, b.FirstNodeUsage}, requests, w.changes.trellis}
}

// bareDatabase returns PostgreSQL as a server whose usage omits the handler at addr.
func (b *peerBench) bareDatabase(addr string) peerServer {
	return peerServer{"PostgreSQL without handler", addr, treeUsage(b.postgres.PID())}
}

// measureSide waits until the servers are idle, and then runs a measurement on one side.
func (b *peerBench) measureSide(ctx context.Context, m measurement, s peerSide, isJob bool) (report.Row, error) {
	m.label = s.label
	m.usage = s.usage
	m.worker = s.requests.workers(s.addr, b.Seed)
	if err := b.waitUntilIdle(ctx); err != nil {
		return report.Row{}, err
	}
	if isJob {
		started := false
		m.usage = func() []server.Usage {
			if started {
				_ = b.waitUntilIdle(ctx) // The next measurement reports a cancellation.
			}
			started = true
			return s.usage()
		}
	}
	if b.writes > 0 && s.changes != nil {
		return b.measureWithWrites(ctx, m, s)
	}
	return b.measureStrictly(ctx, m)
}
