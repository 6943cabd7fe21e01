package measure

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// startWithTLS starts a second server with the same data, because a server's port is either
// encrypted or not.
func (r *runner) startWithTLS(ctx context.Context) (*deployment, error) {
	args, err := r.TLSArguments()
	if err != nil {
		return nil, err
	}
	return r.deploy(ctx, "tls", func(c *harness.TestCluster) { c.TLS, c.Args = true, slices.Concat(c.Args, args) })
}

// protocolMeasurements lists the measurements of a built-in workload with each protocol over TLS.
func protocolMeasurements(d *deployment, kind workload.Kind, plan load.Plan) []measurement {
	addr := d.Cluster.Addr(0)
	return []measurement{
		{name: string(kind) + " (TLS, HTTP/1.1)", plan: plan, worker: workers(d.set, kind, addr), usage: d.FirstNodeUsage},
		{name: string(kind) + " (TLS, HTTP/2)", plan: plan, worker: workers(d.set, kind, client.HTTP2Addr(addr)), usage: d.FirstNodeUsage},
	}
}
