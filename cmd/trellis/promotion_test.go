package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestLostDiskThenLostLeader wipes a node's disk while clients write, and restarts the node. As
// soon as the cluster reports that a partition can tolerate another failure, the test kills that
// partition's leader. The two remaining nodes must continue to serve requests. The environment
// variable TEST_ROUNDS multiplies the number of repetitions.
func TestLostDiskThenLostLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	rounds := testscale.Pick(1, 2)
	if more, err := strconv.Atoi(os.Getenv("TEST_ROUNDS")); err == nil {
		rounds *= more
	}
	nodes := startThree(t)
	gossip := []string{nodes[0].gossip, nodes[1].gossip, nodes[2].gossip}
	var mu sync.Mutex // guards the nodes slice
	s := newTestApp(t, nodes[0].url, 10)
	forceLogTruncation(t, nodes)

	stop := make(chan struct{})
	var load sync.WaitGroup
	quiet := sync.OnceFunc(func() {
		close(stop)
		load.Wait()
	})
	defer quiet()
	for w := range 4 {
		load.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				mu.Lock()
				url := nodes[(w+i)%3].url
				mu.Unlock()
				if !s.add(url, fmt.Sprintf("during-%d-%d", w, i)) {
					// Avoid a busy loop, because requests to a stopped node fail immediately.
					time.Sleep(10 * time.Millisecond)
				}
			}
		})
	}
	restart := func(i int, dir string) {
		m := join(t, dir, nodes[i].name, gossip[i], 3, gossip...)
		mu.Lock()
		defer mu.Unlock()
		nodes[i] = m
	}
	for round := range rounds {
		startTime := time.Now()
		lost := rand.IntN(3)
		_ = nodes[lost].stop(syscall.SIGKILL)
		if err := os.RemoveAll(nodes[lost].dir); err != nil {
			t.Fatal(err)
		}
		restart(lost, filepath.Join(t.TempDir(), "d"))
		observer := nodes[(lost+1)%3]

		var v server.ClusterView
		var busiest server.PartitionView
		waittest.Until(t, "the busiest partition can tolerate a node failure", func() bool {
			var err error
			if v, err = observer.cluster(); err != nil || len(v.Partitions) == 0 {
				return false
			}
			busiest = slices.MaxFunc(v.Partitions, func(a, b server.PartitionView) int { return int(maxAppliedIndex(&a)) - int(maxAppliedIndex(&b)) })
			return busiest.Survives > 0 && busiest.Leader != ""
		})
		victim := slices.IndexFunc(nodes, func(m *member) bool { return strings.HasPrefix(busiest.Leader, m.name+"~") })
		if victim < 0 {
			t.Fatalf("partition %d is led by %q", busiest.Partition, busiest.Leader)
		}
		_ = nodes[victim].stop(syscall.SIGKILL)
		died := time.Now()
		for _, p := range v.Partitions {
			if p.Survives == 0 {
				continue
			}
			waittest.Until(t, fmt.Sprintf("partition %d has another leader than %s, round %d", p.Partition, busiest.Leader, round+1), func() bool {
				now, err := nodes[(victim+1)%3].cluster()
				return err == nil && slices.ContainsFunc(now.Partitions, func(q server.PartitionView) bool {
					return q.Partition == p.Partition && q.Leader != "" && q.Leader != busiest.Leader
				})
			})
		}
		t.Logf("round %d: n%d lost its disk, n%d died %v later, others led after %v", round+1, lost+1, victim+1,
			died.Sub(startTime).Round(time.Millisecond), time.Since(died).Round(time.Millisecond))
		if !strings.Contains(nodes[lost].out.String(), "partition restored") {
			t.Errorf("n%d caught up from the log, want a snapshot transfer", lost+1)
		}
		if out := mustRun(t, "cluster", "status", "--url", nodes[(victim+1)%3].url); !strings.Contains(out, "no redundancy") {
			t.Errorf("one of three nodes is dead, and the status is\n%s", out)
		}
		restart(victim, nodes[victim].dir)
		waittest.Until(t, "every partition can tolerate a node failure", func() bool {
			v, err := nodes[lost].cluster()
			return err == nil && len(v.Partitions) > 0 && !slices.ContainsFunc(v.Partitions, func(p server.PartitionView) bool { return p.Survives == 0 })
		})
	}
	quiet()
	for _, m := range nodes {
		m.awaitServing()
	}
	waittest.Until(t, "cluster status reports that a node failure can be tolerated", func() bool {
		return strings.Contains(mustRun(t, "cluster", "status", "--url", nodes[0].url), "can survive 1 node failure")
	})
	s.verify(t, nodes[0].url, s.acknowledged())
}

// maxAppliedIndex returns the highest applied index among the replicas of a partition.
func maxAppliedIndex(v *server.PartitionView) (highest uint64) {
	for _, r := range v.Replicas {
		if r.Applied != nil {
			highest = max(highest, *r.Applied)
		}
	}
	return highest
}

// forceLogTruncation writes enough data for every node to truncate its log, so that a new replica
// must be initialized from a snapshot.
func forceLogTruncation(t *testing.T, nodes []*member) {
	t.Helper()
	text := strings.Repeat("x", 500<<10)
	for i := range 80 {
		status, _, _, err := call(http.DefaultClient, "POST", nodes[0].url+"/acme/sandbox/ballast", fmt.Sprintf(`{"name":"b%d","text":%q}`, i, text))
		if err != nil || status != 200 {
			t.Fatalf("fill: %d %v", status, err)
		}
	}
	marker := regexp.MustCompile(`(?m)^trellis_partition_marker_index.* ([0-9.e+]+)$`)
	for _, m := range nodes {
		waittest.Until(t, m.name+" has truncated a log", func() bool {
			_, text, err := httpGet(m.url+"/metrics", testPassword)
			return err == nil && slices.ContainsFunc(marker.FindAllStringSubmatch(text, -1), func(found []string) bool {
				index, err := strconv.ParseFloat(found[1], 64)
				// The log retains fewer than 70 entries before a checkpoint, so a checkpoint at a
				// higher index implies that the log has been truncated.
				return err == nil && index > 70
			})
		})
	}
}
