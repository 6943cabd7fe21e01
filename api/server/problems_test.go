package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// healthyView returns a cluster of six partitions, each with a replica on every node.
func healthyView(nodes int) *ClusterView {
	v := &ClusterView{Replicas: 3, ResealPending: "a node has restarted"}
	var replicas []ReplicaView
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		v.Nodes = append(v.Nodes, NodeView{ID: name + "~id", Name: name, State: "active", Alive: true, Ready: true, KeyID: "old"})
		replicas = append(replicas, ReplicaView{Node: name + "~id", Role: "follower"})
	}
	for p := range uint32(6) {
		v.Partitions = append(v.Partitions, PartitionView{Partition: p, Leader: "n1~id", Survives: (nodes - 1) / 2, Replicas: append([]ReplicaView(nil), replicas...)})
	}
	return v
}

func stopNode(v *ClusterView, i int) {
	v.Nodes[i].Alive, v.Nodes[i].Ready = false, false
	v.Missing = append(v.Missing, v.Nodes[i].ID)
	for p := range v.Partitions {
		v.Partitions[p].Survives = 0
		v.Partitions[p].Replicas[i].Role = "missing"
	}
}

func TestDiagnosis(t *testing.T) {
	now := time.Now()
	for _, test := range []struct {
		name   string
		change func(*ClusterView)
		// want has the start of the verdict's line, and then one pattern for each problem. A
		// pattern consists of substrings that are separated by "…".
		want []string
	}{
		{"healthy", func(*ClusterView) {}, []string{"healthy: 3 of 3 nodes ready, 6 of 6 partitions with a leader, can survive 1 node failure"}},
		{"single node", func(v *ClusterView) { *v = *healthyView(1) }, []string{"healthy: 1 of 1", "note too few nodes"}},
		{"not formed", func(v *ClusterView) { v.Partitions = nil }, []string{"unavailable"}},
		{"shrunk", func(v *ClusterView) { v.Nodes[2].State = "removed" }, []string{"degraded: 2 of 2", "warning too few nodes…add nodes"}},
		{"one node down", func(v *ClusterView) {
			stopNode(v, 2)
			v.Nodes[2].DownSince = now.Add(-time.Minute).UnixMilli()
			v.Unreachable = []BrokenLink{{"n1~id", "n3~id"}}
		}, []string{"degraded: 2 of 3 nodes ready, 6 of 6 partitions with a leader, no redundancy", "warning missing nodes…n3 (down for 1m0s)"}},
		{"majority down", func(v *ClusterView) {
			stopNode(v, 1)
			stopNode(v, 2)
			v.Nodes[0].NotReady = "no leader"
			for _, p := range []int{0, 1, 2, 4, 5} {
				v.Partitions[p].Leader = ""
			}
		}, []string{"unavailable", `critical no leader: partitions 0 to 2, 4 and 5 …start the missing nodes…"trellis cluster repair 0"`, "warning missing nodes…n2 and n3"}},
		{"majority removed", func(v *ClusterView) {
			v.Nodes[1].State, v.Nodes[2].State, v.Nodes[2].DiskFault = "removed", "removed", node.RepairedSeparately
			v.Partitions[1].Leader, v.Partitions[2].Leader, v.Partitions[3].Leader = "", "", ""
			v.Partitions[1].Replicas[0].Applied, v.Partitions[3].Replicas[0].Applied = new(uint64(9)), new(uint64(9))
		}, []string{"unavailable", "split cluster…n3", `partitions 1 and 3 …"trellis cluster repair 1 3"`, `"trellis restore --partition 2 `, "too few nodes"}},
		{"short of CPU time", func(v *ClusterView) { v.Partitions[1].Leader, v.Nodes[0].SchedulingDelay = "", 90 },
			[]string{"unavailable", "critical no leader…all nodes with replicas respond", "warning short of CPU time…90 ms on n1"}},
		{"busy", func(v *ClusterView) { v.Nodes[0].SchedulingDelay = 90 }, []string{"healthy", "advice short of CPU time"}},
		{"slow disk", func(v *ClusterView) { v.Nodes[1].SlowDisk, v.Nodes[1].DiskLatency = true, 1000 }, []string{"degraded", "warning slow disk…1000 ms on n2"}},
		{"full disks", func(v *ClusterView) { v.Nodes[0].DiskFull, v.Nodes[1].DiskFull = true, true },
			[]string{"unavailable", "critical writes rejected: partitions 0 to 5 ", "disk full: n1", "disk full: n2"}},
		{"clocks", func(v *ClusterView) {
			v.Nodes[0].ClockOffset = new(int64(-12_000))
			v.Nodes[1].ClockProblem, v.Nodes[1].NotReady = "ahead", "ahead"
		}, []string{"degraded", "warning wrong clock: n2: ahead", "advice clock drift…n1 (-12 s)"}},
		{"broken link", func(v *ClusterView) { v.Unreachable = []BrokenLink{{"n1~id", "n2~id"}} }, []string{"degraded", "broken link: n1 cannot reach n2"}},
		{"rejected disks", func(v *ClusterView) {
			stopNode(v, 2)
			v.Nodes[2].DiskFault, v.Partitions[0].Replicas[1].Rejected = node.RolledBack, true
		}, []string{"degraded", "of n2 is rejected…keep the directory", "of n3 is rejected (it is an old copy)…replace-a-data-directory.md"}},
		{"failed replicas", func(v *ClusterView) {
			v.Partitions[2].Leader = ""
			v.Partitions[2].Replicas[0].Failure = &node.Failure{Cause: "apply", Index: 8}
			v.Partitions[2].Replicas[1].Failure = &node.Failure{Cause: "apply", Index: 8}
		}, []string{"unavailable", `no leader…"trellis cluster repair 2"`, "failed replica: partition 2 on n1 and n2: cause apply, log index 8"}},
		{"replicas differ", func(v *ClusterView) { v.Partitions[3].Verification = &entity.Verification{NoMajority: true} },
			[]string{"degraded", `"trellis cluster repair 3 --keep NODE"`}},
		{"catching up", func(v *ClusterView) { v.Partitions[1].Survives, v.Partitions[2].Survives = 0, 0 }, []string{"degraded", "reduced redundancy: partitions 1 and 2 "}},
		{"zones", func(v *ClusterView) { v.CriticalZones = []string{"east"} }, []string{"degraded", `zones ["east"]`}},
		{"advice and notes", func(v *ClusterView) {
			v.Partitions[1].Bytes, v.Partitions[1].FileBytes = 100, 60
			v.Partitions[2].Bytes, v.Partitions[2].FileBytes = 100, 40
			v.Partitions[3].Saturated, v.Partitions[3].Utilization, v.Partitions[3].Heaviest = true, 0.9, []ApplicationShare{{"a/b", 0.7}, {"c/d", 0.2}}
			v.Partitions[5].Pending, v.Partitions[5].Leader = true, ""
		}, []string{
			"healthy", `advice replicated files: partition 1 …--asset-store s3…"trellis cluster move-files"`,
			"saturated: partition 3 is 90% utilized by a/b (70%), c/d (20%)", "note pending: partition 5 ",
		}},
		{"archive", func(v *ClusterView) {
			v.Partitions[0].Archive = &node.ArchiveStatus{Timeline: "a"}
			v.Partitions[1].Archive = &node.ArchiveStatus{Timeline: "b", Lag: 4000, Error: "store is down"}
			v.Partitions[2].Archive = &node.ArchiveStatus{Error: "store is still down"}
		}, []string{"degraded", "partitions 1 and 2 cannot be archived: store is down", "log archive: 1 of 6 partitions, oldest unarchived write is 4s old"}},
		{"key rotation", func(v *ClusterView) { v.Nodes[2].KeyID = "new" }, []string{"healthy", "note key rotation: resealed: false…key new: n3…key old: n1 and n2"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			v := healthyView(3)
			test.change(v)
			v.diagnose(now, false)
			got := []string{v.Verdict + ": " + v.Summary}
			for _, p := range v.Problems {
				got = append(got, fmt.Sprintf("%s %s: %s; %s", p.Severity, p.Kind, p.Text, p.NextStep))
			}
			matches := len(got) == len(test.want) && strings.HasPrefix(got[0], test.want[0])
			for i := 1; matches && i < len(got); i++ {
				for part := range strings.SplitSeq(test.want[i], "…") {
					matches = matches && strings.Contains(got[i], part)
				}
			}
			if !matches {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(test.want, "\n"))
			}
		})
	}
}
