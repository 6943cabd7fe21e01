package report

import (
	"fmt"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/server"
)

// Cluster holds the results of a multi-node cluster, measured on the same machine as the report's
// single-node rows.
type Cluster struct {
	Nodes int          `json:"nodes"`
	Rows  []ClusterRow `json:"rows"`
}

// Leader and Follower are the possible Raft roles of the node that receives a benchmark's requests.
const (
	Leader   = "leader"
	Follower = "follower"
)

// ClusterRow is a measurement of a multi-node cluster. Its Usage is the sum over all nodes.
type ClusterRow struct {
	Row
	// Through is the Raft role of the node that received the requests. It is empty for a baseline.
	Through string `json:"through,omitempty"`
	// PerNode holds each node's resource usage. The first element is the leader's. If the benchmark
	// sends its requests to a follower, the second element is that follower's.
	PerNode []NodeUsage `json:"perNode,omitempty"`
	// AgainstOne holds the row's throughput and latencies relative to those of the same workload on
	// a single node.
	AgainstOne *Ratios `json:"againstOne,omitempty"`
	// LeaderMoved is true if the partition's leader changed during every attempt to take the
	// measurement.
	LeaderMoved bool `json:"leaderMoved,omitempty"`
}

// NodeUsage is the resource usage of one node during a measurement. Negative values mean unknown.
type NodeUsage struct {
	Node          int     `json:"node"`
	ServerCPU     float64 `json:"serverCPUSecondsPer1000"`
	ResidentBytes int64   `json:"residentBytes"`
	Allocs        float64 `json:"allocationsPerOperation"`
}

// Ratios holds one row's throughput and latencies as multiples of another row's.
type Ratios struct {
	Throughput float64 `json:"throughput"`
	P50        float64 `json:"p50"`
	P99        float64 `json:"p99"`
}

// SetUsage computes the row's resource usage from the client's CPU time and from each node's usage
// before and after the measurement. The slices nodes, before and after are parallel.
func (r *ClusterRow) SetUsage(nodes []int, before, after []server.Usage, clientCPU time.Duration) {
	if r.Attempts == 0 || len(before) != len(nodes) || len(after) != len(nodes) {
		return
	}
	r.PerNode = nil
	sum := Usage{}
	for i, node := range nodes {
		own := Row{Attempts: r.Attempts, Usage: Usage{Allocs: -1}}
		own.SetUsage(before[i], after[i], clientCPU)
		r.PerNode = append(r.PerNode, NodeUsage{Node: node, ServerCPU: own.Usage.ServerCPU, ResidentBytes: own.Usage.ResidentBytes, Allocs: own.Usage.Allocs})
		// Do not sum the client's CPU time over the nodes, because all nodes share one client.
		sum.ClientCPU = own.Usage.ClientCPU
		sum.ServerCPU += own.Usage.ServerCPU
		sum.ResidentBytes += own.Usage.ResidentBytes
		if sum.Allocs >= 0 && own.Usage.Allocs >= 0 {
			sum.Allocs += own.Usage.Allocs
		} else {
			sum.Allocs = -1
		}
	}
	r.Usage = sum
}

// Compare sets the row's throughput and latency ratios relative to a single-node row. It does
// nothing for a fixed-rate (open loop) measurement, whose throughput is configured instead of
// measured.
func (r *ClusterRow) Compare(single Row) {
	isOpenLoop := r.Rate > 0 || single.Rate > 0
	lacksResults := single.Throughput <= 0 || single.Latency.P50 <= 0 || single.Latency.P99 <= 0
	if isOpenLoop || lacksResults || r.Connections != single.Connections {
		return
	}
	r.AgainstOne = &Ratios{Throughput: r.Throughput / single.Throughput, P50: r.Latency.P50 / single.Latency.P50, P99: r.Latency.P99 / single.Latency.P99}
}

// FindClosedLoop returns the closed-loop row of a workload or baseline at the given connection
// count.
func (r *Report) FindClosedLoop(workload string, connections int) (Row, bool) {
	for _, row := range r.Rows {
		if row.Workload == workload && row.Connections == connections && row.Rate == 0 {
			return row, true
		}
	}
	return Row{}, false
}

// markdown writes the cluster section of the report.
func (c *Cluster) markdown(b *strings.Builder) {
	fmt.Fprintf(b, "\n## %d nodes compared with one node\n\n", c.Nodes)
	b.WriteString("| workload | through | connections | ops/s | × single | p50 µs | × single | p99 µs | × single | fraction of limit | server CPU s/1000 | resident MB | allocs/op | client CPU s/1000 | errors |\n")
	b.WriteString("|---|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|---|\n")
	for _, row := range c.Rows {
		role := row.Through
		if role == "" {
			role = "–"
		}
		ratios := [3]string{"–", "–", "–"}
		if a := row.AgainstOne; a != nil {
			ratios = [3]string{formatRatio(a.Throughput), formatRatio(a.P50), formatRatio(a.P99)}
		}
		failed := formatErrors(row.Row)
		if row.LeaderMoved {
			failed += ", leader changed"
		}
		var cpu, resident, allocs []string
		for _, n := range row.PerNode {
			cpu = append(cpu, formatOptional("%.4f", n.ServerCPU))
			resident = append(resident, megabytes(n.ResidentBytes))
			allocs = append(allocs, formatOptional("%.1f", n.Allocs))
		}
		fmt.Fprintf(b, "| %s | %s | %d | %.0f | %s | %.0f | %s | %.0f | %s | %s | %s | %s | %s | %s | %s |\n",
			rowLabel(row.Row), role, row.Connections, row.Throughput, ratios[0], row.Latency.P50, ratios[1], row.Latency.P99, ratios[2], formatLimitRatio(row.Row),
			formatSum(formatOptional("%.4f", row.Usage.ServerCPU), cpu), formatSum(megabytes(row.Usage.ResidentBytes), resident), formatSum(formatOptional("%.1f", row.Usage.Allocs), allocs),
			formatOptional("%.4f", row.Usage.ClientCPU), failed)
	}
	b.WriteString("\n\"Through\" is the role, in the application's partition, of the node that received the requests. \"× single\" is the ratio to the single-node result in the table above " +
		"(get-id-stale is compared with get-id). Usage has the form total = leader + follower + other nodes. All nodes and the client run on the same machine.\n")
}

// formatRatio formats v with two decimals, or three if v is below 0.1.
func formatRatio(v float64) string {
	if v < 0.1 {
		return fmt.Sprintf("%.3f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// formatSum formats a sum and its terms as "sum = a + b".
func formatSum(sum string, parts []string) string {
	if len(parts) == 0 {
		return sum
	}
	return sum + " = " + strings.Join(parts, " + ")
}
