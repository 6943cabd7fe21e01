package cluster

import (
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// statusTimeout is the timeout for a status request. It is generous because the first request after
// a node starts requires hashing the superuser's password, which is slow on a busy machine.
const statusTimeout = 5 * time.Second

const leader = "leader"

// Replica is the state of one of a node's replicas, as reported in status.node.partitions by GET
// /status.
type Replica struct {
	Partition int    `json:"partition"`
	Role      string `json:"role"`
	Term      uint64 `json:"term"`
	Applied   uint64 `json:"applied"`
}

// parseReplicas extracts the replicas from a GET /status response. It returns nil if the response
// lists none or is malformed.
func parseReplicas(body []byte) []Replica {
	var envelope struct {
		Status struct {
			Node struct {
				Partitions []Replica `json:"partitions"`
			} `json:"node"`
		} `json:"status"`
	}
	if json.Unmarshal(body, &envelope) != nil {
		return nil
	}
	return envelope.Status.Node.Partitions
}

// Replicas queries all nodes and returns their replicas, indexed by node. The entry is nil for a
// node that does not respond in time or reports no replicas.
func (c *Cluster) Replicas() [][]Replica {
	all := make([][]Replica, len(c.nodes))
	var done sync.WaitGroup
	for i, n := range c.nodes {
		if n.process == nil || n.paused {
			continue
		}
		done.Go(func() {
			conn := client.NewConn(c.Addr(i), statusTimeout)
			defer conn.Close() //nolint:errcheck // there are no pending writes
			if _, body, err := conn.Do(client.AppendRequest(nil, "GET", "/status", c.Addr(i), "", nil, client.Basic(c.cfg.Superuser, c.cfg.Password))); err == nil {
				all[i] = parseReplicas(body)
			}
		})
	}
	done.Wait()
	return all
}

// AnyPartition is a partition number that matches all partitions.
const AnyPartition = -1

// FindLeader returns the node that reports itself as the leader of a partition. If several nodes
// do, the highest term wins. For AnyPartition, it returns the node that leads the most partitions.
func FindLeader(replicas [][]Replica, partition int) (node int, known bool) {
	leaderCounts := make([]int, len(replicas))
	newest := make(map[int]Replica)
	leaderOf := make(map[int]int)
	for i, own := range replicas {
		for _, r := range own {
			if r.Role != leader || (partition != AnyPartition && r.Partition != partition) {
				continue
			}
			if other, taken := newest[r.Partition]; !taken || r.Term > other.Term {
				newest[r.Partition], leaderOf[r.Partition] = r, i
			}
		}
	}
	if len(newest) == 0 {
		return 0, false
	}
	for _, i := range leaderOf {
		leaderCounts[i]++
	}
	return slices.Index(leaderCounts, slices.Max(leaderCounts)), true
}

// BusiestPartition returns the application partition whose applied index grew the most between two
// results of [Cluster.Replicas]. It returns false if no growth was reported. The system partition,
// number 0, is ignored.
func BusiestPartition(before, after [][]Replica) (partition int, known bool) {
	highest := func(replicas [][]Replica) map[int]uint64 {
		applied := make(map[int]uint64)
		for _, own := range replicas {
			for _, r := range own {
				applied[r.Partition] = max(applied[r.Partition], r.Applied)
			}
		}
		return applied
	}
	old := highest(before)
	maxGrowth := uint64(0)
	for p, applied := range highest(after) {
		if p == 0 || applied <= old[p] {
			continue
		}
		if grown := applied - old[p]; grown > maxGrowth || (grown == maxGrowth && p < partition) {
			partition = p
			maxGrowth = grown
			known = true
		}
	}
	return partition, known
}
