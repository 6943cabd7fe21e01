package node_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
)

var (
	idleNodes      = flag.Int("idle-nodes", 4, "number of nodes in TestMessagesPerNode; at least 3")
	idlePartitions = flag.Int("idle-partitions", 4, "number of application partitions in TestMessagesPerNode")
	roundTrip      = flag.Duration("round-trip", 20*time.Millisecond, "network round-trip time in TestNetworkLatency")
)

// startIdle starts a cluster and waits until its replicas and leaders have stopped moving.
func startIdle(t *testing.T, nodes, partitions int, oneWay time.Duration) *cluster {
	c := newCluster(t, nodes, func(_ int, cfg *node.Config) { cfg.Partitions = partitions })
	c.network = simtest.NewNetwork(oneWay)
	var all []int
	for i, m := range c.machines {
		m.host, all = c.network.Host(m.ip), append(all, i)
	}
	c.start(3, all[:3]...)
	c.start(1, all[3:]...)
	waittest.Until(t, "replicas and leaders have stopped moving", func() bool {
		before := c.terms()
		waittest.Pass(11 * time.Second) // A leader stays for ten seconds before it yields.
		return slices.Equal(before, c.terms())
	})
	return c
}

// terms lists all replicas with their terms.
func (c *cluster) terms() (list []string) {
	for _, n := range c.nodes {
		for _, s := range n.Partitions() {
			list = append(list, fmt.Sprintln(s.Partition, s.Server, s.Term))
		}
	}
	return list
}

// messageRates returns the sorted numbers of messages that the nodes send per second, and the sum.
func (c *cluster) messageRates() (rates []int, total int) {
	const seconds = 10
	for _, m := range c.machines {
		rates = append(rates, m.host.Sent())
	}
	waittest.Pass(seconds * time.Second)
	for i, m := range c.machines {
		rates[i] = (m.host.Sent() - rates[i]) / seconds
		total += rates[i]
	}
	slices.Sort(rates)
	return rates, total
}

func TestIdlePartitionsSendFewMessages(t *testing.T) {
	if testing.Short() {
		t.Skip("measures the traffic of two clusters")
	}
	t.Parallel()
	const few, many = 3, 9
	totals := map[int]int{}
	for _, partitions := range []int{few, many} {
		simtest.Run(t, func(t *testing.T) { _, totals[partitions] = startIdle(t, 3, partitions, latency).messageRates() })
	}
	// Without the removal of repeated empty appends, a partition sends more than ten.
	if each := float64(totals[many]-totals[few]) / (many - few); each > 4 {
		t.Errorf("each additional partition sends %.1f messages per second, want at most 4", each)
	}
}

// TestMessagesPerNode measures the traffic of an idle cluster for docs/limits.md.
func TestMessagesPerNode(t *testing.T) {
	if testing.Short() {
		t.Skip("measures the traffic of idle clusters")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startIdle(t, *idleNodes, *idlePartitions, latency)
		rates, total := c.messageRates()
		t.Logf("messages sent per second: median %d, total %d, by node %v", rates[len(rates)/2], total, rates)
		if busiest, limit := slices.Max(rates), 60*(*idleNodes-1)+*idlePartitions; busiest > limit {
			t.Errorf("busiest node sends %d messages per second, want at most %d", busiest, limit)
		}
		app := c.app(0, "acme")
		for i := range c.nodes {
			c.write(i, app, fmt.Sprint("thing", i))
		}
	})
}

func TestStaleReadsKeepAnIdleReplicaFresh(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, nil)
		waittest.Pass(15 * time.Second)
		maxAge := func() (millis int64) {
			for range 40 {
				waittest.Pass(100 * time.Millisecond)
				millis = max(millis, c.replica(0, 1).Fresh)
			}
			return millis
		}
		if age := maxAge(); age < 1000 || age > 2100 {
			t.Errorf("idle replica reached an age of %d ms, want about 2000", age)
		}
		view, _, err := c.nodes[0].StaleView(t.Context(), app)
		if err != nil {
			t.Fatal(err)
		}
		view.Close()
		waittest.Pass(500 * time.Millisecond)
		if age := maxAge(); age > 600 {
			t.Errorf("replica reached an age of %d ms after a stale read, want about 500", age)
		}
	})
}

// TestNetworkLatency measures requests and failovers on a slow network for docs/limits.md.
func TestNetworkLatency(t *testing.T) {
	if testing.Short() {
		t.Skip("measures failovers on slow networks")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startIdle(t, 3, 8, *roundTrip/2)
		app, before := c.app(0, "acme"), c.terms()
		p, err := c.nodes[0].PartitionOf(t.Context(), app)
		if err != nil {
			t.Fatal(err)
		}
		median := func(f func()) time.Duration {
			var times []time.Duration
			for range 9 {
				waittest.Pass(130 * time.Millisecond)
				start := time.Now()
				f()
				times = append(times, time.Since(start))
			}
			slices.Sort(times)
			return times[len(times)/2]
		}
		leader := c.leaderOf(p)
		follower := (leader + 1) % 3
		for role, i := range map[string]int{"leader": leader, "follower": follower} {
			write := median(func() { c.write(i, app, fmt.Sprint("thing", entity.NewID())) })
			read := median(func() { count(t, c.nodes[i], app) })
			t.Logf("%s: write %v, read %v", role, write, read)
			if write > 3**roundTrip || read > 2**roundTrip {
				t.Errorf("requests to the %s take too many round trips", role)
			}
		}
		if after := c.terms(); !slices.Equal(before, after) {
			t.Errorf("terms changed without a failure, from %q to %q", before, after)
		}
		c.network.Cut(simtest.Isolation(c.machines[leader].ip)...)
		defer c.network.Heal()
		start := time.Now()
		c.write(follower, app, "after")
		t.Logf("failover: %v", time.Since(start))
	})
}
