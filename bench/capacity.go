package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// capacityBench implements the capacity command.
type capacityBench struct {
	driver
	partitions int
	cores      float64
	profile    string
}

func (c *capacityBench) flags(f *pflag.FlagSet) {
	c.measureFlags(f, 20*time.Second, 15*time.Second, 768)
	f.IntVar(&c.numApps, "apps", 24, "number of applications")
	f.IntVar(&c.partitions, "partitions", 12, "number of application partitions")
	f.Float64Var(&c.cores, "cpu", 0.25, "CPU limit of each node, in cores (requires root and cgroups); 0 for none")
	f.StringVar(&c.profile, "profile", "", "repeat the last measurement of each cluster, and write the busiest node's CPU profile to PREFIX3.pprof and PREFIX6.pprof")
}

func (c *capacityBench) prepare(context.Context) error {
	c.args, c.profiling = append([]string{fmt.Sprint("--partitions=", c.partitions)}, c.args...), c.profile != ""
	return c.validate(atLeast("apps", c.numApps, 1), checkFlag("cpu", c.cores, c.cores == 0 || c.cores >= 0.05, "0 or at least 0.05"))
}

func (c *capacityBench) run(ctx context.Context) error {
	c.table.Head = c.head("applications", c.numApps, "partitions", c.partitions, "CPU limit", c.cores)
	three, err := c.measureCluster(ctx)
	if err != nil {
		return err
	}
	c.nodes *= 2
	if err := c.recreateCluster(ctx); err != nil {
		return err
	}
	six, err := c.measureCluster(ctx)
	for i, row := range six {
		c.note(fmt.Sprintf("ratio, %d connections", row.Connections), "%.2f by throughput, %.2f by the busiest node's CPU time (goal: at least 1.5)",
			row.Throughput/three[i].Throughput, busiestNode(three[i]).ServerCPU/busiestNode(row).ServerCPU)
	}
	return errors.Join(err, c.writeReport(&c.table))
}

// measureCluster measures the current cluster with each connection count.
func (c *capacityBench) measureCluster(ctx context.Context) (rows []report.ClusterRow, err error) {
	if err = client.Retry(ctx, plannedStepTimeout, c.checkBalanced); err == nil && c.cores > 0 {
		err = c.cluster.LimitCPU(c.cores)
	}
	if err != nil {
		return nil, err
	}
	m := measurement{name: fmt.Sprintf("create, %d nodes", c.nodes), worker: func(connection int) load.Worker {
		addr := c.cluster.Addr(connection % c.nodes)
		return workload.NewWorker(addr, func() []byte {
			app := c.apps[rand.IntN(len(c.apps))].At(addr)
			return app.Request(http.MethodPost, app.Path("orders"), data.AppendEntity(nil, "order", c.seed, rand.Uint64()))
		}, func([]byte) error { return nil })
	}}
	for _, connections := range c.connections {
		m.plan = c.plan(connections)
		row, err := c.measureNodes(ctx, m, c.testCluster, c.allNodes())
		if err == nil && len(row.PerNode) == 0 {
			err = errors.New("resource usage of the nodes is unavailable")
		}
		if err != nil {
			return rows, err
		}
		var cores []float64
		for _, n := range row.PerNode {
			cores = append(cores, n.ServerCPU*float64(row.Attempts)/1000/row.Seconds)
		}
		c.note(fmt.Sprintf("%d nodes, %d connections", c.nodes, connections), "%.0f µs per request on the busiest node; cores used: %.2f", busiestNode(row).ServerCPU*1000, cores)
		rows, c.table.Rows = append(rows, row), append(c.table.Rows, row.Row)
	}
	if !c.profiling {
		return rows, nil
	}
	saved := make(chan error)
	go func() {
		saved <- c.cluster.SaveCPUProfile(busiestNode(rows[len(rows)-1]).Node, c.duration, fmt.Sprintf("%s%d.pprof", c.profile, c.nodes))
	}()
	m.label, m.plan.WarmUp = "profile", 0
	_, _, err = c.measure(ctx, m)
	return rows, errors.Join(err, <-saved)
}

// checkBalanced returns an error unless each node has its share of the replicas and the leaders.
func (c *capacityBench) checkBalanced() error {
	view, err := c.clusterView()
	for node := 0; node < c.nodes && err == nil; node++ {
		count := map[string]int{}
		for _, role := range view.roles(node) {
			count[role]++
		}
		if leads := count["leader"]; leads < c.partitions/c.nodes || leads+count["follower"] < 3*c.partitions/c.nodes {
			err = fmt.Errorf("node %d has less than its share of %d partitions (got the roles %v)", node, c.partitions, count)
		}
	}
	return err
}

func busiestNode(row report.ClusterRow) report.NodeUsage {
	return slices.MaxFunc(row.PerNode, func(a, b report.NodeUsage) int { return cmp.Compare(a.ServerCPU, b.ServerCPU) })
}
