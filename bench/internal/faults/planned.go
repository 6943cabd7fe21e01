package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	// healthCheckInterval is the time between two requests for a node's /status.
	healthCheckInterval = 200 * time.Millisecond
	// plannedStepTimeout limits each wait for the cluster. It is generous because the machine may
	// be busy.
	plannedStepTimeout = 3 * time.Minute
	// maxReportedFailures is the maximum number of failures to print.
	maxReportedFailures = 20
)

// plannedChanges implements the planned command. It changes the membership of a cluster under load.
// Like a load balancer, the clients send requests only to nodes whose /status check succeeds. They
// never retry.
type plannedChanges struct {
	*harness.TestCluster
	clients int
	delay   time.Duration

	members []int                         // current cluster members; accessed only by the goroutine that runs changeCluster
	healthy [cluster.MaxNodes]atomic.Bool // result of each node's last health check
	// whether each node is being restarted or removed, and may therefore fail its health check
	retiring [cluster.MaxNodes]atomic.Bool
	requests atomic.Int64
	mu       struct {
		sync.Mutex
		failures []string
	}
}

func (p *plannedChanges) Flags(f *pflag.FlagSet) {
	f.IntVar(&p.clients, "clients", 6, "number of concurrent clients")
	f.DurationVar(&p.delay, "shutdown-delay", 3*time.Second, "shutdown delay of the nodes")
}

func (p *plannedChanges) Prepare(context.Context) error {
	if p.clients < 1 {
		return fmt.Errorf("--clients must be at least 1 (got %d)", p.clients)
	}
	p.Args = append([]string{"--partitions=3", "--cache-mb=16", "--shutdown-delay=" + p.delay.String()}, p.Args...)
	return nil
}

func (p *plannedChanges) Run(ctx context.Context) error {
	p.members = []int{0}
	p.healthy[0].Store(true)
	traffic, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	for node, addr := range p.Cluster.Addrs() {
		running.Go(func() { p.checkHealth(traffic, node, addr) })
	}
	for i := range p.clients {
		running.Go(func() { p.sendRequests(traffic, i) })
	}
	err := p.changeCluster(ctx)
	stop()
	running.Wait()
	if failures := p.failures(); len(failures) > 0 {
		reported := failures[:min(len(failures), maxReportedFailures)]
		err = errors.Join(err, fmt.Errorf("%d of %d requests failed:\n%s", len(failures), p.requests.Load(), strings.Join(reported, "\n")))
	}
	return err
}

// changeCluster grows, shrinks and restarts the cluster, and prints a summary line after each step.
func (p *plannedChanges) changeCluster(ctx context.Context) error {
	for _, step := range []struct {
		name                 string
		add, remove, restart []int
	}{
		{name: "grow from 1 to 3 nodes", add: []int{1, 2}},
		{name: "grow from 3 to 5 nodes", add: []int{3, 4}},
		{name: "shrink from 5 to 3 nodes", remove: []int{0, 1}},
		{name: "replace a node", add: []int{1}, remove: []int{2}},
		{name: "restart each node", restart: []int{1, 3, 4}},
	} {
		start := time.Now()
		requests := p.requests.Load()
		failures := len(p.failures())
		err := p.add(ctx, step.add)
		if err == nil {
			err = p.remove(ctx, step.remove)
		}
		if err == nil {
			err = p.restart(ctx, step.restart)
		}
		if err != nil {
			return fmt.Errorf("run step %q: %w", step.name, err)
		}
		fmt.Fprintf(p.Out, "%s: %s, %d requests, %d failed\n",
			step.name, time.Since(start).Round(time.Second), p.requests.Load()-requests, len(p.failures())-failures)
	}
	return nil
}

// add starts new nodes and waits until the replicas are rebalanced across all members.
func (p *plannedChanges) add(ctx context.Context, nodes []int) error {
	for _, node := range nodes {
		p.retiring[node].Store(false)
		if err := errors.Join(p.Cluster.Wipe(node), p.Cluster.Start(node)); err != nil {
			return err
		}
	}
	p.members = append(p.members, nodes...)
	return p.waitBalanced(ctx)
}

// remove drains nodes, removes them, and waits until they have exited with status 0.
func (p *plannedChanges) remove(ctx context.Context, nodes []int) error {
	p.members = slices.DeleteFunc(p.members, func(node int) bool { return slices.Contains(nodes, node) })
	for _, node := range nodes {
		if err := p.clusterRequest(http.MethodPut, fmt.Sprintf("/nodes/node%d/drain", node), nil); err != nil {
			return err
		}
	}
	if err := p.waitBalanced(ctx); err != nil {
		return err
	}
	for _, node := range nodes {
		p.retiring[node].Store(true)
		if err := p.clusterRequest(http.MethodDelete, fmt.Sprintf("/nodes/node%d", node), nil); err != nil {
			return err
		}
	}
	for _, node := range nodes {
		if err := waitForExit(ctx, p.TestCluster, node); err != nil {
			return err
		}
	}
	return p.waitBalanced(ctx)
}

// restart restarts nodes one at a time.
func (p *plannedChanges) restart(ctx context.Context, nodes []int) error {
	for _, node := range nodes {
		p.retiring[node].Store(true)
		if err := p.Cluster.Stop(node); err != nil {
			return err
		}
		p.retiring[node].Store(false)
		if err := errors.Join(p.Cluster.Start(node), p.waitBalanced(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// clusterRequest sends a request to a path under /system/cluster as the superuser.
func (p *plannedChanges) clusterRequest(method, path string, out any) error {
	return p.SuperuserRequest(p.Cluster.Addr(p.members[0]), method, "/system/cluster"+path, out)
}

// waitBalanced waits until all members receive traffic, every partition tolerates a failure, and
// the application replicas are spread evenly over the members. Once the load has given partitions
// a weight, the cluster no longer balances replica counts, so they are not checked.
func (p *plannedChanges) waitBalanced(ctx context.Context) error {
	return client.Retry(ctx, plannedStepTimeout, func() error {
		var view struct {
			Data struct {
				Partitions []struct {
					Partition, Survives int
					Weight              float64
					Replicas            []struct {
						Node, Role string
						Wanted     bool
					}
				}
			}
		}
		if err := p.clusterRequest(http.MethodGet, "", &view); err != nil {
			return err
		}
		replicas := map[string]int{}
		total := 0
		weighted := false
		for _, partition := range view.Data.Partitions {
			weighted = weighted || partition.Weight > 0
			if partition.Survives == 0 || (partition.Partition > 0 && len(partition.Replicas) != 3) {
				return fmt.Errorf("partition %d is not yet fully replicated: %+v", partition.Partition, partition)
			}
			for _, r := range partition.Replicas {
				if partition.Partition > 0 {
					name, _, _ := strings.Cut(r.Node, "~")
					replicas[name]++
					total++
				}
			}
		}
		perNode := total / len(p.members)
		for _, node := range p.members {
			n := replicas[fmt.Sprintf("node%d", node)]
			total -= n
			switch {
			case !weighted && (n < perNode || n > perNode+1):
				return fmt.Errorf("replicas are unbalanced: node %d has %d, want %d or %d (all nodes: %v)", node, n, perNode, perNode+1, replicas)
			case !p.healthy[node].Load():
				return fmt.Errorf("node %d is not ready", node)
			}
		}
		if total > 0 {
			return fmt.Errorf("drained nodes still have replicas: %v", replicas)
		}
		return nil
	})
}

// checkHealth polls a node's /status until ctx is canceled. A node that was ready must stay ready
// until it is stopped or removed.
func (p *plannedChanges) checkHealth(ctx context.Context, node int, addr string) {
	conn := client.NewConn(addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	for client.Sleep(ctx, healthCheckInterval) == nil {
		err := client.Target{Addr: addr}.Call(conn, http.MethodGet, "/status", nil, nil)
		if p.healthy[node].Swap(err == nil) && err != nil && !p.retiring[node].Load() {
			p.fail(node, err)
		}
	}
}

// sendRequests creates, reads, updates, connects, queries and deletes entities until ctx is
// canceled. Each request goes to the next healthy node.
func (p *plannedChanges) sendRequests(ctx context.Context, number int) {
	app, addrs := p.Apps[number%len(p.Apps)], p.Cluster.Addrs()
	conns := make([]*client.Conn, len(addrs))
	for node, addr := range addrs {
		conns[node] = client.NewConn(addr, client.Timeout)
		defer conns[node].Close() //nolint:errcheck // no request is in flight
	}
	node := 0
	for i := 0; ; i++ {
		name := fmt.Sprintf("c%d-%d", number, i)
		for _, r := range []struct {
			method, path string
			body         any
		}{
			{http.MethodPost, app.Path("items"), map[string]string{"name": name}},
			{http.MethodGet, app.Path("items", name), nil},
			{http.MethodPut, app.Path("items", name), map[string]int{"n": i}},
			{http.MethodPost, app.Path("items", name, "has", "parts"), map[string]int{"n": i}},
			{http.MethodGet, app.Path("items") + "?ql=" + url.QueryEscape(fmt.Sprintf("n = %d", i)), nil},
			{http.MethodDelete, app.Path("items", name), nil},
		} {
			if client.Sleep(ctx, 10*time.Millisecond) != nil {
				return
			}
			for range addrs {
				node = (node + 1) % len(addrs)
				if p.healthy[node].Load() {
					break
				}
				_ = conns[node].Close() // A load balancer drops its connections to an unhealthy node.
			}
			p.requests.Add(1)
			if err := app.At(addrs[node]).Call(conns[node], r.method, r.path, r.body, nil); err != nil {
				p.fail(node, err)
				break // Skip the rest of the sequence, which depends on the request that failed.
			}
		}
	}
}

func (p *plannedChanges) fail(node int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.failures = append(p.mu.failures, fmt.Sprintf("%s node %d: %v", time.Now().Format("15:04:05.000"), node, err))
}

func (p *plannedChanges) failures() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.mu.failures)
}
